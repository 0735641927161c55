"""Restarts: all orders (CR-17), crashes while booting (CR-08), rolling without waiting (CL-17), foreign files (CR-11), a second
process on one directory (CR-20). ROUNDS=n (5 rounds of crashes and rolls; the cases ask for 200 and 20),
GAP_S=n (0.2 s until the second node is started; the case asks for 60 and 600 too)."""
import itertools, os, random, re, shutil, subprocess, time

import pytest

import sandbox
from sizes import size
from waiting import LIMIT_S, wait_until
from warren import QUORUM, Consumer, Publisher, build, check_deliveries

pytestmark = [pytest.mark.long, pytest.mark.has_long_form]
ROUNDS = size("ROUNDS", 5, long=50)
GAP_S = size("GAP_S", 0.2, long=60)
NODES = ("n1", "n2", "n3")
rng = random.Random(7)
written = {"count": 0}


@pytest.fixture(autouse=True)
def nothing_is_written_yet():
    written["count"] = 0


def write(c, n=20, node="n1"):
    c.declare(node, "restart")
    p = Publisher(c, node, "restart", start=written["count"], limit=written["count"] + n, size=300); p.start()
    wait_until(lambda: len(p.confirmed) == n, details=lambda: f"{len(p.confirmed)} of {n} confirmed")
    p.stop()
    written["count"] += n


def await_all(c, node="n1"):
    def rows(): return c.json(node, "list_queues", "name", "messages")
    wait_until(lambda: {"name": "restart", "messages": written["count"]} in rows(), f"{written['count']} messages", details=rows)


def test_crashes_while_a_cluster_is_founded_leave_one_cluster(cluster):
    """Nodes killed at any moment while the cluster is being founded: one cluster comes of it, never two."""
    for round in range(ROUNDS * 2):
        for n in NODES: cluster.do("wipe", n)
        for n in NODES: cluster.do("start", n)
        end = time.monotonic() + 0.6
        while time.monotonic() < end:
            n = rng.choice(NODES)
            time.sleep(rng.random() * 0.15)
            cluster.do("kill", n); cluster.do("start", n)
        for n in NODES: cluster.do("await", n)
        for n in NODES: cluster.ctl(n, "-q", "await_online_nodes", "3")
        views = {tuple(cluster.json(n, "cluster_status")["disk_nodes"]) for n in NODES}
        assert len(views) == 1, f"round {round}: {views}"
        cluster.declare("n2", f"round-{round}")


def test_nodes_start_in_any_order_and_two_are_enough(cluster):
    for how in ("stop", "kill"):
        for order in itertools.permutations(NODES):
            write(cluster)
            for n in NODES: cluster.do(how, n)
            cluster.do("start", order[0])
            time.sleep(GAP_S)
            wait_until(lambda: cluster.ctl(order[0], "status", check=False).returncode == 0)
            assert cluster.json(order[0], "status")["waiting_for"], f"{order[0]} alone says it is up"
            wait_until(lambda: all(f"{n}@localhost" in cluster.json(order[0], "status")["waiting_for"] for n in order[1:]), details=lambda: f"{order[0]} alone does not say for whom it waits: {cluster.json(order[0], 'status')['waiting_for']}")
            cluster.do("start", order[1])
            cluster.do("await", order[0]); cluster.do("await", order[1])
            await_all(cluster, order[1])
            cluster.do("start", order[2]); cluster.do("await", order[2])
            cluster.ctl("n1", "-q", "await_online_nodes", "3")


def test_crashes_while_booting_lose_nothing(cluster):
    write(cluster)
    for i in range(ROUNDS):
        cluster.do("kill", "n2"); cluster.do("start", "n2")
        time.sleep(rng.random() * [0.02, 0.3, 1.0][i % 3])
    cluster.do("kill", "n2"); cluster.do("start", "n2"); cluster.do("await", "n2")
    cluster.ctl("n2", "-q", "await_online_nodes", "3")
    cluster.do("kill", "n1")  # n2 is needed now.
    await_all(cluster, "n2")
    cluster.do("start", "n1"); cluster.do("await", "n1")


def test_rolling_restarts_without_waiting_lose_nothing(cluster):
    """One node after the other, 1 s apart, whether the one before is whole again or not; who published at the last one loses its connection."""
    publishers = []
    write(cluster)
    cluster.declare("n1", "rolling")

    def publisher(node):
        cluster.do("await", node)
        p = Publisher(cluster, node, "rolling", rate=500, name=f"r{len(publishers)}"); p.start()
        p.await_ready()
        publishers.append(p)
        return p

    for i in range(ROUNDS):
        before = publisher("n1")
        for n in ("n3", "n2"):
            cluster.do("kill", n); cluster.do("start", n); time.sleep(1)
        assert not before.error, f"round {i}: {before.error}"
        after = publisher("n3")
        cluster.do("kill", "n1"); cluster.do("start", "n1"); time.sleep(1)
        wait_until(lambda: after.confirmed, details=lambda: repr(after.error))
        assert after.drain(), f"round {i}: {len(after.by_tag)} not confirmed"
        assert not after.error and after.confirmed, f"round {i}: {len(after.confirmed)} confirmed, {after.error}"
        before.stop(); after.stop()
    for n in NODES: cluster.do("await", n)
    k = Consumer(cluster, "n2", "rolling"); k.start()
    for p in publishers:
        k.wait_for(p.confirmed, name=p.name_tag)
        assert not check_deliveries(k.got, p.confirmed, p.next, p.name_tag)
    k.stop()
    await_all(cluster)
    print(f"# {sum(len(p.confirmed) for p in publishers)} confirmed in {ROUNDS} rounds, {len(k.got)} delivered", flush=True)


def test_queues_deleted_while_a_node_was_away_are_gone_when_it_is_back(cluster):
    """A node whose store and records still have queues that were deleted meanwhile comes up without them."""
    write(cluster)
    names = [f"away-{i}" for i in range(40)]
    k = cluster.connect("n1"); ch = k.channel(); ch.confirm_delivery()
    for q in names:
        ch.queue_declare(q, durable=True, arguments=QUORUM)
        ch.basic_publish("", q, b"m")
    wait_until(lambda: set(names) <= {q["name"] for q in cluster.json("n3", "list_queues", "name")})
    time.sleep(0.2)  # The metadata is written every 50 ms: n3 has the records on its disk.
    cluster.do("kill", "n3")
    for q in names: ch.queue_delete(q)
    k.close()
    cluster.do("start", "n3"); cluster.do("await", "n3")
    cluster.ctl("n3", "-q", "await_online_nodes", "3")
    assert not [f"n3 lists {q['name']}" for q in cluster.json("n3", "list_queues", "name") if q["name"] in names]
    await_all(cluster, "n3")


def test_foreign_files_in_the_data_directory_are_ignored(cluster):
    write(cluster)
    cluster.do("stop", "n3")
    d = os.path.join(cluster.root, "n3")
    for sub in [path for path, _, _ in os.walk(d)]:
        for name in (".DS_Store", ".nfs000", "00000.segment.bak", "seg-x", "wal-"):
            with open(os.path.join(sub, name), "wb") as f: f.write(b"not ours")
        os.makedirs(os.path.join(sub, "lost+found"), exist_ok=True)
        if not os.path.exists(os.path.join(sub, "pipe")): os.mkfifo(os.path.join(sub, "pipe"))
    cluster.do("start", "n3"); cluster.do("await", "n3")
    await_all(cluster, "n3")


def test_a_second_process_on_a_directory_or_its_copy_is_refused(cluster):
    write(cluster)
    p = subprocess.run([os.path.join(build, "warren"), "--config", os.path.join(cluster.root, "n1.conf")], capture_output=True, text=True, timeout=LIMIT_S)
    assert p.returncode == 69 and "in use by another process" in p.stderr, f"exit {p.returncode}: {p.stderr[-300:]}"
    # A copy of the directory under the same name: the first stays, the copy is refused.
    copy = os.path.join(cluster.root, "copy")
    cluster.do("pause", "n3")  # So that no file is renamed or removed meanwhile.
    shutil.copytree(os.path.join(cluster.root, "n3"), copy, ignore=lambda d, names: [n for n in names if n in ("control.sock", "pipe")])
    cluster.do("resume", "n3")
    with open(os.path.join(cluster.root, "n3.conf")) as f: conf = f.read()
    conf = conf.replace(f"{cluster.root}/n3", copy)
    for kind in sandbox.KINDS:  # The first mention of a port is its listener.
        conf = re.sub(rf"\b{cluster.port('n3', kind)}$", str(cluster.sandbox.spare_port()), conf, count=1, flags=re.M)
    path = os.path.join(cluster.root, "copy.conf")
    with open(path, "w") as f: f.write(conf)
    q = subprocess.Popen([os.path.join(build, "warren"), "--config", path], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    time.sleep(3)
    s = subprocess.run([os.path.join(build, "warrenctl"), "--socket", os.path.join(copy, "control.sock"), "status", "--formatter", "json"], capture_output=True, text=True)
    has_ended = q.poll() is not None
    q.kill()
    assert has_ended or '"waiting_for":""' not in s.stdout, "a copy of a running node's directory came up"
    out = q.communicate()[0]
    print("# the copy says: " + (out.splitlines() or [""])[-1][:200])
    write(cluster)
    await_all(cluster)


@pytest.mark.smoke
def test_a_node_alone_comes_back_with_its_data(single):
    for how in ("kill", "stop"):
        write(single)
        single.do(how, "n1"); single.do("start", "n1"); single.do("await", "n1")
        await_all(single)
