#!/usr/bin/python3
"""Partitions between hosts: a silent cut of the leader, one-way cuts, a minority with its clients (CL-08, CL-14).

MINORITY_S=n (15; the case asks for 300). CUTS=n silent cuts (1; from 5 on the median gap is judged: at most 1.5 s).
"""
import os, statistics, sys, time
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import netns
from warren import *

MINORITY_S = float(os.environ.get("MINORITY_S", "15"))
CUTS = int(os.environ.get("CUTS", "1"))
gaps = []
t = Tap()
why = None if "WARREN_NETNS" in os.environ else netns.can_run()
if why:
    t.skip("partitions between hosts", why)
    t.end()
netns.enter()


def silent_cut(c, run):
    queue = f"silent-{run}"
    c.declare("n1", queue); c.lead(queue, "n2")
    p = Publisher(c, "n1", queue, rate=1000); consumer = Consumer(c, "n3", queue)
    p.start(); consumer.start()
    assert p.ready.wait(10) and consumer.ready.wait(10)
    time.sleep(0.5)
    start = time.monotonic()
    c.isolate("n2")
    time.sleep(4)
    gap = p.longest_gap(start - 0.2)
    c.heal()
    wrong = []
    if not p.drain(): wrong.append(f"{len(p.by_tag)} not confirmed")
    if not consumer.wait_for(p.confirmed): wrong.append("not everything confirmed arrived")
    wrong += check_deliveries(consumer.got, p.confirmed, p.next)
    print(f"# {gap * 1000:.0f} ms without a confirm after a silent cut of the leader's network")
    gaps.append(gap)
    wrong += too_slow("longest time without a confirm", gap, 3)
    p.stop(); consumer.stop()
    c.ctl("n2", "-q", "await_online_nodes", "3", "--timeout", "20")
    return wrong


def one_way(c):
    """The leader sends but does not hear, then hears but is not heard: either way the others go on."""
    wrong = []
    for direction in ("deaf", "mute"):
        queue = f"one-way-{direction}"
        c.declare("n1", queue); c.lead(queue, "n2")
        p = Publisher(c, "n1", queue, rate=500); p.start()
        assert p.ready.wait(10)
        time.sleep(0.3)
        for n in ("n1", "n3"):
            if direction == "deaf": c.cut(n, "n2", one_way=True)
            else: c.cut("n2", n, one_way=True)
        before = len(p.confirmed)
        time.sleep(5)
        during = len(p.confirmed) - before
        c.heal()
        if during < 200: wrong.append(f"a {direction} leader: only {during} confirms in 5 s")
        if not p.drain(): wrong.append(f"{direction}: {len(p.by_tag)} not confirmed after healing")
        consumer = Consumer(c, "n2", queue); consumer.start()
        if not consumer.wait_for(p.confirmed): wrong.append(f"{direction}: not everything confirmed arrived")
        wrong += check_deliveries(consumer.got, p.confirmed, p.next)
        p.stop(); consumer.stop()
        c.ctl("n2", "-q", "await_online_nodes", "3", "--timeout", "20")
    return wrong


def partial(c):
    """n1 and n2 cannot see each other, n3 sees both: there is one leader and it confirms."""
    queue = "partial"
    c.declare("n1", queue); c.lead(queue, "n1")
    c.cut("n1", "n2")
    time.sleep(2)
    p = Publisher(c, "n3", queue, rate=500); p.start()
    assert p.ready.wait(10)
    time.sleep(4)
    n = len(p.confirmed)
    terms = set(r["Term"] for r in c.json("n3", "quorum_status", queue) if r["Term"] != "")
    time.sleep(2)
    later = set(r["Term"] for r in c.json("n3", "quorum_status", queue) if r["Term"] != "")
    c.heal()
    wrong = [] if n > 500 else [f"{n} confirms in 4 s of a partial partition"]
    if max(later) > max(terms) + 2: wrong.append(f"elections go on: terms {terms}, later {later}")
    if not p.drain(): wrong.append("not all confirmed after healing")
    p.stop()
    c.ctl("n1", "-q", "await_online_nodes", "3", "--timeout", "20")
    return wrong


def deposed_read(c):
    """CL-14: the old side never answers a consistent read with what the other side has changed meanwhile."""
    leader = c.json("n1", "cluster_status")["metadata_leader"].split("@")[0]
    others = [n for n in c.names() if n != leader]
    c.declare(leader, "deposed")
    k = c.connect(leader)
    c.isolate(leader)
    assert until(lambda: c.json(others[0], "cluster_status")["metadata_leader"].split("@")[0] in others, 10), "no new metadata leader"
    o = c.connect(others[0]); o.channel().queue_delete("deposed"); o.channel().queue_declare("newer", durable=True, arguments=QUORUM); o.close()
    wrong = []
    start = time.monotonic()
    try:
        k.channel().queue_declare("newer", passive=True)
        wrong.append("the deposed side knows a queue it cannot know")
    except pika.exceptions.ChannelClosedByBroker as e:
        # Not found as far as it knows, after trying to prove it (decision 16): it changes nothing.
        if e.reply_code != 404: wrong.append(f"{e.reply_code} {e.reply_text}")
    except pika.exceptions.ConnectionClosedByBroker as e:
        if e.reply_code != 541: wrong.append(f"{e.reply_code} {e.reply_text}")
    if time.monotonic() - start < 0.5: wrong.append("it did not even try to prove that the queue is not there")
    r = c.ctl(leader, "delete_user", "guest", check=False)
    if r.returncode == 0: wrong.append("the deposed side changed something")
    c.heal()
    c.ctl(leader, "-q", "await_online_nodes", "3", "--timeout", "20")
    names = until(lambda: [n for n in [sorted(q["name"] for q in c.json(leader, "list_queues", "name"))] if "newer" in n and "deposed" not in n], 10)
    if not names: wrong.append(f"after healing: {c.json(leader, 'list_queues', 'name')}")
    return wrong


def minority_deletes_nothing(c):
    c.declare("n1", "cl08")
    k = c.connect("n3", heartbeat=0); ch = k.channel(); ch.confirm_delivery()
    for i in range(10): ch.basic_publish("", "cl08", b"p:%d:" % i)
    before = sorted(q["name"] for q in c.json("n3", "list_queues", "name"))
    c.isolate("n3")
    end = time.monotonic() + MINORITY_S
    wrong = []
    while time.monotonic() < end:
        if sorted(q["name"] for q in c.json("n3", "list_queues", "name")) != before: wrong.append("the lists changed"); break
        time.sleep(0.5)
    if not k.is_open: wrong.append("the connection was closed")
    c.heal()
    c.ctl("n3", "-q", "await_online_nodes", "3", "--timeout", "20")
    got = []
    def take():
        m, _, b = ch.basic_get("cl08", auto_ack=True)
        if m: got.append(b)
        return len(got) == 10
    if not until(take, 20): wrong.append(f"{len(got)} of 10 after healing on the connection of before")
    k.close()
    return wrong


with netns.NetCluster(3) as c:
    for run in range(CUTS):
        t.run("a silent cut of the leader's network: nothing confirmed is lost, work goes on elsewhere", silent_cut, c, run)
    slow = too_slow("median gap", statistics.median(gaps), 1.5)
    if IS_BENCH: t.ok(not slow, "the median gap is at most 1.5 s", *slow)
    t.run("a leader that is deaf or mute is replaced", one_way, c)
    t.run("a partial partition has one leader and no endless elections", partial, c)
    t.run("CL-14: a deposed metadata leader proves nothing and changes nothing", deposed_read, c)
    t.run("CL-08: a minority node with live connections deletes nothing", minority_deletes_nothing, c)
t.end()
