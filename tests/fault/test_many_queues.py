#!/usr/bin/python3
"""Many idle quorum queues on three nodes: declaring them over 50 connections, what one costs when nothing happens, listings, the
restart of a node, queues that hold messages and sleep after it, the death of a node that leads a third of them. MANY_QUEUES=n (3,000; 100000 for the acceptance run, which
prints every figure beside its target and fails on those that are not met; it wants a quiet machine)."""
import os, signal, sys, time
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
from load import *
from warren import *

N = int(os.environ.get("MANY_QUEUES", "3000"))
NODES = ("n1", "n2", "n3")
IS_FULL = N >= 100000
CONNECTIONS = 50
SETTLE_S = 12 if IS_FULL else 0  # After ten seconds without a write a node gives its memtable back.
t = Tap()


def figure(what, value, unit, target, is_met, loose=True):
    """The target binds in the full form under `make bench-faults`; else only `loose` does, which a busy two-core machine keeps."""
    print(f"# {what}: {value:.4g} {unit} (target: {target})", flush=True)
    return [] if (is_met if IS_FULL and IS_BENCH else loose) else [f"{what}: {value:.4g} {unit}, {target} wanted"]


def status(c, node):
    p = c.ctl(node, "status", "--formatter", "json", check=False)
    return json.loads(p.stdout)["warren"] if p.returncode == 0 else {"leaders": 0, "groups": 0}


def all_led(c, nodes, limit_s, since):
    """Seconds until the nodes together lead every queue and the metadata group; None: not within the limit."""
    while True:
        if sum(status(c, n)["leaders"] for n in nodes) >= N + 1:
            return time.monotonic() - since
        if time.monotonic() - since > limit_s:
            return None
        time.sleep(0.05)


def cpu_s(pid):
    with open(f"/proc/{pid}/stat") as f:
        fields = f.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def descriptors(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))


def mapped(pid):
    """Resident bytes of LMDB's map."""
    size, is_ours = 0, False
    with open(f"/proc/{pid}/smaps") as f:
        for line in f:
            first = line.split(None, 1)[0]
            if not first.endswith(":"):
                is_ours = "data.mdb" in line
            elif first == "Rss:" and is_ours:
                size += int(line.split()[1]) * 1024
    return size


def declares(c):
    r = Load(queue="q", publish_port=",".join(str(c.port(n)) for n in NODES), producers=CONNECTIONS, declare=N, window=1).result()
    wrong = [] if r["confirmed"] == N and not r["failed"] else [f"{r['confirmed']} of {N} declared: {r['error']}"]
    wrong += figure("declared", r["confirm_per_s"], "queues/s", ">= 5000", r["confirm_per_s"] >= 5000)
    print(f"# declare to declare-ok: p50 {r['confirm_ms']['p50']} ms, p99 {r['confirm_ms']['p99']} ms")
    led = all_led(c, NODES, 10, time.monotonic())
    return wrong + ([] if led is not None else ["not every queue is led ten seconds later"])


def costs(c, idle, fds):
    time.sleep(SETTLE_S)
    pids = {n: c.pid(n) for n in NODES}
    before, begun = {n: cpu_s(pids[n]) for n in NODES}, time.monotonic()
    time.sleep(5 if IS_FULL else 2)
    cpu = max((cpu_s(pids[n]) - before[n]) / (time.monotonic() - begun) * 100 for n in NODES)
    memory = max((memory_of(pids[n]) - idle[n]) / N for n in NODES)
    lmdb = max(mapped(pids[n]) / N for n in NODES)
    more = max(descriptors(pids[n]) - fds[n] for n in NODES)
    sane = "WARREN_SANITIZED" in os.environ
    return (figure("anonymous memory of an idle queue", memory, "bytes per node", "<= 1200", memory <= 1200, sane or memory <= 4000) +
            figure("LMDB's map", lmdb, "bytes per queue and node", "<= 1000", lmdb <= 1000, lmdb <= 2000) +
            figure("CPU of an idle node", cpu, "% of a core", "< 2", cpu < 2, sane or cpu < 20) +
            figure("more descriptors", more, "", "0", more <= 0, more <= 5))


def lists(c):
    """Counts come from the leaders, wherever they are."""
    load = Load(queue="q-7", consumers=0, count=25, size=100, no_declare=True, drain=10).result()
    begun = time.monotonic()
    rows = c.json("n2", "list_queues", "name", "messages", "leader")
    print(f"# listed in {time.monotonic() - begun:.2f} s")
    messages = {q["name"]: q["messages"] for q in rows}
    wrong = [] if load["confirmed"] == 25 else [f"{load['confirmed']} of 25 confirmed"]
    wrong += [] if len(rows) == N and set(messages) == {f"q-{i}" for i in range(N)} else [f"{len(rows)} queues are listed"]
    wrong += [f"{q['name']} has no leader" for q in rows if not q["leader"]][:5]
    wrong += [f"{name}: {m} messages" for name, m in messages.items() if m != (25 if name == "q-7" else 0)][:5]
    return wrong


def restarts(c):
    c.do("stop", "n2")
    begun = time.monotonic()
    led = all_led(c, ("n1", "n3"), 30, begun)
    wrong = [] if led is not None else ["the others do not lead every queue 30 s after an orderly stop"]
    begun = time.monotonic()
    c.do("start", "n2")
    c.do("await", "n2")
    awaited = time.monotonic() - begun
    while status(c, "n2")["groups"] < N + 1 and time.monotonic() - begun < 60:
        time.sleep(0.05)
    led = all_led(c, NODES, 60, begun)
    wrong += figure("restart until it takes connections", awaited, "s", "< 15", awaited < 15)
    return wrong + figure("restart until its queues are back and all are led", led or 999, "s", "< 15", led is not None and led < 15, led is not None)


def listed(c, node, held, limit_s=30):
    """What differs from `held` (messages by queue) once every leader says how many it has."""
    until = time.monotonic() + limit_s
    while True:
        rows = c.json(node, "list_queues", "name", "messages")
        wrong = [f"{q['name']}: {q['messages']} messages" for q in rows if q["messages"] != held.get(q["name"], 0)]
        if not wrong or time.monotonic() > until:
            return wrong[:5]
        time.sleep(0.1)


def sleeps(c):
    """Queues that hold messages: a node that was restarted restores none of them before somebody needs it, and loses nothing."""
    con = c.connect("n1")
    ch = con.channel()
    ch.confirm_delivery()
    held = {f"q-{i}": 3 for i in range(min(N, 200))}
    for q in held:
        for k in range(3):
            ch.basic_publish("", q, f"{q} {k}".encode(), pika.BasicProperties(delivery_mode=2))
    con.close()
    held["q-7"] += 25  # Of the listing.
    c.do("stop", "n2"); c.do("start", "n2"); c.do("await", "n2")
    if all_led(c, NODES, 60, time.monotonic()) is None:
        return ["not every queue is led 60 s after the restart"]
    s = status(c, "n2")
    print(f"# n2: {s['groups']} groups, {s['leaders']} led, {s['asleep']} asleep")
    wrong = [] if s["groups"] == N + 1 and s["asleep"] >= 0.9 * (N - s["leaders"]) else [f"asleep: {s['asleep']} of {s['groups']}"]
    wrong += listed(c, "n2", held)
    dead = max(("n1", "n3"), key=lambda n: status(c, n)["leaders"])
    c.do("kill", dead)
    if all_led(c, [n for n in NODES if n != dead], 60, time.monotonic()) is None:
        return wrong + ["not every queue is led 60 s after a node died"]
    wrong += listed(c, "n2", held)
    s = status(c, "n2")
    print(f"# n2: {s['leaders']} led, {s['asleep']} asleep")
    wrong += [] if s["leaders"] > 0 and s["asleep"] <= N + 1 - s["leaders"] else ["what n2 leads is asleep"]
    con = c.connect("n2")
    ch = con.channel()
    for q in held:
        got = [ch.basic_get(q, auto_ack=True)[2] for _ in range(held[q])][-3:]
        wrong += [] if got == [f"{q} {k}".encode() for k in range(3)] else [f"{q}: {got}"]
    con.close()
    c.do("start", dead); c.do("await", dead)
    all_led(c, NODES, 60, time.monotonic())
    return wrong[:10]


def fails_over(c):
    dead = max(NODES, key=lambda n: status(c, n)["leaders"])
    rest = [n for n in NODES if n != dead]
    print(f"# {dead} leads {status(c, dead)['leaders']} of {N + 1} groups")
    begun = time.monotonic()
    os.kill(c.pid(dead), signal.SIGKILL)
    led = all_led(c, rest, 60, begun)
    wrong = figure("kill -9 until all are led", led or 999, "s", "< 5", led is not None and led < 5, led is not None)
    # Every leader answers for its queue's counts.
    looked = Load(queue="q", publish_port=c.port(rest[0]), producers=CONNECTIONS, declare=N, passive=True, window=1).result()
    wrong += [] if looked["confirmed"] == N else [f"{looked['confirmed']} of {N} queues found: {looked['error']}"]
    c.do("kill", dead); c.do("start", dead); c.do("await", dead)
    return wrong


with Cluster(3) as c:
    idle = idle_of(c)
    fds = {n: descriptors(c.pid(n)) for n in NODES}
    t.run(f"{N} quorum queues are declared over {CONNECTIONS} connections and are all led", declares, c)
    t.run("an idle queue costs memory, and neither descriptors nor CPU", costs, c, idle, fds)
    t.run("a listing has every queue, with its leader and its messages", lists, c)
    t.run("a node restarts with its queues", restarts, c)
    t.run("queues that hold messages sleep after a restart, and nothing is lost", sleeps, c)
    t.run("after kill -9 of a node all queues are led by the others", fails_over, c)
t.end()
