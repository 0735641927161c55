"""What must not disturb a cluster: thousands of clients that vanish at once (CL-20), a wall clock that jumps (CL-23); and what two
nodes can and cannot do (CL-26).

MASS=20000 runs the first at the size of the case.
"""
import mmap, os, struct, subprocess, time

import pytest

from load import Load
from sizes import size
from waiting import wait_until
from warren import Cluster, Consumer, Publisher, assert_no_confirm, check_deliveries, compile_injector, publish_one, report_time

pytestmark = [pytest.mark.long, pytest.mark.has_long_form]
MASS = size("MASS", 2000, long=20000)
NODES = ("n1", "n2", "n3")


def elections(c, nodes=NODES):
    return {n: c.json(n, "status")["warren"]["elections"] for n in nodes}


def verdicts(c, nodes=NODES):
    """Lines in which a node says that another is not well."""
    return [l for n in nodes for l in c.do("logs", n).stdout.splitlines() if " is suspect (" in l or " is dead (" in l]


def row(c, node, queue):
    return next((q for q in c.json(node, "list_queues", "name", "messages_ready", "messages_unacknowledged", "consumers") if q["name"] == queue), {})


class Heartbeats:
    """A cluster whose clients ask for heartbeats every 2 s."""

    def __init__(self, cluster):
        self.cluster = cluster

    def parameters(self, node):
        return self.cluster.parameters(node, heartbeat=2)


@pytest.fixture
def pair():
    with Cluster(2) as c:
        yield c


def test_consumers_that_vanish_at_once_cause_no_election(cluster):
    cluster.declare("n1", "mass")
    cluster.declare("n1", "steady")
    cluster.lead("mass", "n1")
    cluster.lead("steady", "n2")
    total = MASS * 5
    Load(queue="mass", no_declare=True, publish_port=cluster.port("n1"), producers=4, consumers=0, count=total // 4, size=100).result()
    loads = [Load(queue="mass", no_declare=True, consume_port=f"{cluster.port('n2')},{cluster.port('n3')}", producers=0, consumers=250, prefetch=5, hold=5,
                  seconds=300) for _ in range(MASS // 250)]
    wait_until(lambda: row(cluster, "n1", "mass").get("consumers") == MASS and row(cluster, "n1", "mass")["messages_unacknowledged"] == total, step_s=0.1, details=lambda: f"not all consumers came: {row(cluster, 'n1', 'mass')}")
    p = Publisher(cluster, "n2", "steady", rate=300)
    p.start()
    p.await_ready()
    before, heard = elections(cluster), verdicts(cluster)
    wait_until(lambda: len(p.times) > 50)
    at = time.monotonic()
    for load in loads:
        load.process.kill()
    for load in loads:
        load.process.wait()
    wait_until(lambda: row(cluster, "n1", "mass") == {"name": "mass", "messages_ready": total, "messages_unacknowledged": 0, "consumers": 0}, step_s=0.1, details=lambda: f"the queue has {row(cluster, 'n1', 'mass')}, not {total} ready messages and nobody else")
    took = time.monotonic() - at
    assert elections(cluster) == before, f"there were elections: {before} before, {elections(cluster)} after"
    assert verdicts(cluster) == heard
    assert p.drain() and not p.error, f"the publisher beside it: {p.error}, {len(p.by_tag)} not confirmed"
    print(f"# {MASS} connections gone, all they held is back after {took:.1f} s; a publisher beside them waited {p.longest_gap(at) * 1000:.0f} ms at most")
    p.stop()


def test_a_wall_clock_that_jumps_disturbs_nobody(cluster, tmp_path):
    cluster.declare("n2", "idle")  # A queue without traffic must have no election either.
    shim, path = compile_injector("clockjump", tmp_path), str(tmp_path / "clockjump")
    with open(path, "wb") as f:
        f.write(struct.pack("<q", 0))
    with open(path, "r+b") as f:
        offset = mmap.mmap(f.fileno(), 8)

        def step(seconds):
            offset[:] = struct.pack("<q", int(seconds * 1000))

        env = dict(os.environ, LD_PRELOAD=shim, CLOCKJUMP_FILE=path)
        step(86400)
        told = int(subprocess.run(["date", "+%s"], env=env, capture_output=True, text=True).stdout)
        assert abs(told - time.time() - 86400) <= 600, "the library does not change what a process sees"
        step(0)
        cluster.do("stop", "n1")
        cluster.do("start", "n1", env={"WARREN_WRAP": f"env LD_PRELOAD={shim} CLOCKJUMP_FILE={path}"})
        cluster.do("await", "n1")
        cluster.ctl("n1", "-q", "await_online_nodes", "3")
        assert "clockjump" in open(f"/proc/{cluster.pid('n1')}/maps").read(), "n1 runs without the library"
        clients = []
        for queue, leader in (("clock-leads", "n1"), ("clock-follows", "n2")):
            cluster.declare("n1", queue)
            cluster.lead(queue, leader)
            consumer = Consumer(cluster, "n1", queue)  # With heartbeats of 2 s, as the publisher.
            publisher = Publisher(cluster, "n1", queue, rate=200)
            for s in (consumer, publisher):
                s.cluster = Heartbeats(cluster)
                s.start()
                s.await_ready()
            clients.append((queue, publisher, consumer))
        before, heard = elections(cluster), verdicts(cluster)
        for seconds in (3600, -3600, 86400, -86400, 0, *(0.3 * i for i in range(1, 8)), *(-0.3 * i for i in range(1, 8)), 0):
            step(seconds)
            time.sleep(0.8 if abs(seconds) >= 3600 else 0.15)  # Long enough for beats, heartbeats and timers to see it.
        assert elections(cluster) == before, f"there were elections: {before} before, {elections(cluster)} after"
        assert verdicts(cluster) == heard
        for queue, publisher, consumer in clients:
            assert publisher.drain() and not publisher.error and not consumer.error, f"{queue}: publisher {publisher.error}, consumer {consumer.error}, {len(publisher.by_tag)} not confirmed"
            consumer.wait_for(publisher.confirmed)
            assert not [f"{queue}: {w}" for w in check_deliveries(consumer.got, publisher.confirmed, publisher.next)]
            report_time(f"{queue}: longest time without a confirm", publisher.longest_gap(), 1)
            publisher.stop()
            consumer.stop()


def test_of_two_nodes_either_is_needed(pair):
    pair.declare("n1", "two")
    publish_one(pair, "n2", "two")
    p = pair.ctl("n1", "check_if_node_is_quorum_critical", check=False)
    assert p.returncode == 69 and "two in virtual host" in p.stderr and "metadata store" in p.stderr, f"the health check of a node whose stop ends the majority does not warn: exit {p.returncode}, {p.stderr}"
    for other, alone in (("n2", "n1"), ("n1", "n2")):
        pair.do("stop", other)
        assert_no_confirm(pair, alone, "two", 2)
        p = pair.ctl(alone, "add_user", "by-one", "x", check=False) if alone == "n1" else None  # Takes 10 s to say no.
        assert not p or p.returncode == 75, f"{alone} alone: add_user ends with {p.returncode}, not with 75 (no majority): {p.stderr}"
        pair.do("start", other)
        pair.do("await", other)
        publish_one(pair, other, "two")
    # One process after the other, nobody ever alone in charge.
    for n in ("n1", "n2"):
        pair.do("kill", n)
    pair.do("start", "n2")
    wait_until(lambda: pair.waiting_for("n2"), "n2 to say what it waits for")
    assert not pair.takes_clients("n2"), "n2 alone takes clients after a start without the other"
    pair.do("start", "n1")
    for n in ("n1", "n2"):
        pair.do("await", n)
    publish_one(pair, "n1", "two")
    # A wiped half cannot come back by itself, nor does it take over: one of two is no majority (law 2).
    pair.do("wipe", "n2")
    pair.do("start", "n2")
    wait_until(lambda: "majority" in pair.waiting_for("n2"), "the wiped node to say what it waits for", details=lambda: pair.waiting_for("n2"))
    assert_no_confirm(pair, "n1", "two", 2)
