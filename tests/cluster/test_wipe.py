"""Lost disks (law 2, CL-02, CL-05): a node whose data is gone comes back by itself, as a new one, and is filled again; a majority of
lost disks founds nothing, confirms nothing, and waits.

ROUNDS=30 wipes more often.
"""
import json, random, threading, time

import pytest

from sizes import size
from waiting import wait_until
from warren import QUORUM, Cluster, Consumer, Publisher, check_deliveries

pytestmark = [pytest.mark.long, pytest.mark.has_long_form]
ROUNDS = size("ROUNDS", 3, long=30)
NODES = ("n1", "n2", "n3")


def members(c, asked, queue):
    """Node -> row of quorum_status."""
    p = c.ctl(asked, "quorum_status", queue, "--formatter", "json", check=False)
    return {r["Node Name"].split("@")[0]: r for r in json.loads(p.stdout)} if p.returncode == 0 else {}


def is_whole(c, asked, queue, nodes=NODES):
    """Exactly these nodes have a replica, each votes, and all are level."""
    rows = members(c, asked, queue)
    return (set(rows) == set(nodes) and all(r["Membership"] == "voter" and r["Raft State"] in ("leader", "follower") for r in rows.values())
            and len({r["Last Applied"] for r in rows.values()}) == 1)


@pytest.fixture(scope="module")
def cluster():
    """Held messages that return only by this timeout come too late."""
    with Cluster(3, conf="consumer_disconnected_timeout = 3600000\n") as c:
        yield c


@pytest.fixture
def four():
    with Cluster(4) as c:
        yield c


def test_a_wiped_node_comes_back_by_itself_under_load(cluster):
    """Each node in turn, with publishers and a consumer at work; between the wipes only what makes the queue whole again is waited for."""
    rng = random.Random(11)
    cluster.declare("n1", "wiped")
    for i in range(20):
        cluster.declare(NODES[i % 3], f"idle-{i}")
    p = Publisher(cluster, "n1", "wiped", rate=300, size=500)
    p.start()
    p.await_ready()
    at = "n1"
    for i in range(ROUNDS):
        node = rng.choice(["n2", "n3"])
        if i % 2 == 0:
            cluster.lead("wiped", node)  # The leader's disk, every other time.
        done = len(p.confirmed)
        wait_until(lambda: len(p.confirmed) > done + 100)
        began = time.monotonic()
        cluster.do("wipe", node)
        cluster.do("start", node)
        cluster.do("await", node)
        up = time.monotonic() - began
        p.paused = True  # Else nothing is ever level.
        wait_until(lambda: is_whole(cluster, at, "wiped"), details=lambda: f"round {i}: {node} was wiped, and the queue is {members(cluster, at, 'wiped')}")
        whole = time.monotonic() - began
        for q in (f"idle-{k}" for k in range(20)):
            wait_until(lambda: is_whole(cluster, at, q), f"{q} to be whole", details=lambda: members(cluster, at, q))
        p.paused = False
        print(f"# {node} wiped: up after {up:.2f} s, the queue in use whole after {whole:.2f} s, 20 others after {time.monotonic() - began:.2f} s; "
              f"no confirm for {p.longest_gap(began):.2f} s at most")
    assert p.drain() and not p.error and not p.nacked, f"publisher: {p.error}, {len(p.by_tag)} not confirmed, {len(p.nacked)} refused"
    p.stop()
    # The node wiped last has all of it: with it and one other everything is there.
    other = next(n for n in NODES if n not in (at, node))
    cluster.do("kill", other)
    consumer = Consumer(cluster, node, "wiped")
    consumer.start()
    consumer.wait_for(p.confirmed)
    assert not check_deliveries(consumer.got, p.confirmed, p.next)
    consumer.stop()
    cluster.do("start", other)
    cluster.do("await", other)


def test_a_wiped_node_and_one_that_lags_make_no_majority(cluster):
    """CL-02. Confirmed on two nodes, of which one loses its disk while the third lags behind: the two that are left of them cannot decide."""
    cluster.declare("n1", "cl02")
    cluster.lead("cl02", "n1")
    wait_until(lambda: is_whole(cluster, "n1", "cl02"))
    cluster.do("kill", "n2")
    p = Publisher(cluster, "n1", "cl02", limit=200)
    p.start()
    wait_until(lambda: len(p.confirmed) == 200)
    p.stop()
    cluster.do("wipe", "n3")
    cluster.do("kill", "n1")
    cluster.do("start", "n2")
    cluster.do("start", "n3")
    wait_until(lambda: "majority" in cluster.waiting_for("n3") or "reached" in cluster.waiting_for("n3"), details=lambda: f"n3 does not say what it waits for: {cluster.waiting_for('n3')}")
    time.sleep(1)
    for n in ("n2", "n3"):
        assert not cluster.takes_clients(n), f"{n} takes clients although the one node that knows what was confirmed is away"
    cluster.do("start", "n1")
    for n in NODES:
        cluster.do("await", n)
    wait_until(lambda: is_whole(cluster, "n3", "cl02"), details=lambda: f"the queue is not whole again: {members(cluster, 'n3', 'cl02')}")
    consumer = Consumer(cluster, "n3", "cl02")
    consumer.start()
    consumer.wait_for(p.confirmed)
    assert not check_deliveries(consumer.got, p.confirmed, p.next)
    consumer.stop()


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_what_a_lost_nodes_consumers_held_returns_when_it_is_replaced_or_forgotten(cluster, is_forgotten):
    """Decisions 7 and 8. No process that is running saw the node die: that its id was given up is all they know."""
    queue = f"held-{is_forgotten}"
    cluster.declare("n1", queue)
    holder = Consumer(cluster, "n3", queue, ack=False)
    p = Publisher(cluster, "n1", queue, limit=20)
    for s in (holder, p): s.start()
    wait_until(lambda: len(holder.got) == 20 and is_whole(cluster, "n1", queue))
    p.stop()
    for n in ("n1", "n2"): cluster.do("kill", n)
    cluster.do("wipe", "n3")
    for verb in ("start", "await"):
        for n in ("n1", "n2"): cluster.do(verb, n)
    consumer = Consumer(cluster, "n1", queue)
    consumer.start()
    consumer.await_ready()
    time.sleep(0.3)
    assert not consumer.got, "they came back while the node may only be cut off"
    if is_forgotten: cluster.ctl("n1", "forget_cluster_node", "n3@localhost")
    else: cluster.do("start", "n3"); cluster.do("await", "n3")
    consumer.wait_for(range(20))
    consumer.stop()
    assert not check_deliveries(holder.got + consumer.got, range(20), 20)


@pytest.mark.parametrize("first, second, left", [("n1", "n2", "n3"), ("n3", "n1", "n2")])
def test_two_wiped_nodes_of_three_found_nothing_and_confirm_nothing(own_cluster, first, second, left):
    """No cluster comes out of it, nobody confirms, and what is left stays as it is."""
    own_cluster.declare(left, "two")
    p = Publisher(own_cluster, left, "two", limit=50)
    p.start()
    wait_until(lambda: len(p.confirmed) == 50)
    p.stop()
    own_cluster.do("wipe", first)
    own_cluster.do("wipe", second)
    q = Publisher(own_cluster, left, "two", start=50, limit=60)
    q.start()
    own_cluster.do("start", first)
    own_cluster.do("start", second)
    for n in (first, second):
        wait_until(lambda n=n: "majority" in own_cluster.waiting_for(n), details=lambda: f"{n} does not say what it waits for: {own_cluster.waiting_for(n)}")
    time.sleep(1)
    assert not q.confirmed, f"{first}, {second} wiped: {len(q.confirmed)} publishes confirmed"
    for n in (first, second):
        assert not own_cluster.takes_clients(n), f"{n} was wiped and takes clients"
        assert "founding a new cluster" not in own_cluster.do("logs", n).stdout.split("starting node")[-1], f"{n} founded a cluster"
    q.stopping = True
    q.stop()


@pytest.mark.smoke
def test_a_lost_node_is_forgotten_under_load_by_two_members_at_once(four):
    """CL-05. A node is lost for good: forgotten from two members at once and again, while another takes its replicas and clients work."""
    for i in range(10):
        four.declare("n1", f"busy-{i}", dict(QUORUM, **{"x-quorum-initial-group-size": 4}))
    for i in range(10):
        wait_until(lambda i=i: is_whole(four, "n1", f"busy-{i}", ("n1", "n2", "n3", "n4")))
    four.lead("busy-0", "n4")  # The leader is lost with it.
    p = Publisher(four, "n1", "busy-0", rate=300)
    p.start()
    p.await_ready()
    wait_until(lambda: len(p.confirmed) > 100)
    assert four.ctl("n1", "forget_cluster_node", "n4@localhost", check=False).returncode == 69, "a running node is forgotten"
    four.do("wipe", "n4")
    wait_until(lambda: all("n4@localhost" not in four.json(n, "cluster_status")["running_nodes"] for n in ("n1", "n2")))
    codes = []
    asks = [threading.Thread(target=lambda n=n: codes.append((n, four.ctl(n, "forget_cluster_node", "n4@localhost", check=False)))) for n in ("n1", "n2", "n1", "n2")]
    for a in asks: a.start()
    for a in asks: a.join()
    assert not [f"{n}: exit {r.returncode}: {r.stderr.strip()}" for n, r in codes if r.returncode not in (0, 69) or (r.returncode == 69 and "not a node of" not in r.stderr)]
    assert any(r.returncode == 0 for _, r in codes), "nobody says that it was forgotten"
    p.paused = True
    for i in range(10):
        wait_until(lambda i=i: is_whole(four, "n2", f"busy-{i}"), details=lambda: f"busy-{i} has {members(four, 'n2', f'busy-{i}')}")
    p.paused = False
    # It comes back as a new one, and the places that it left are for it.
    four.do("start", "n4")
    four.do("await", "n4")
    wait_until(lambda: len(p.confirmed) > 200)
    p.paused = True
    for i in range(10):
        wait_until(lambda i=i: is_whole(four, "n2", f"busy-{i}", ("n1", "n2", "n3", "n4")), details=lambda: f"with n4 back busy-{i} has {members(four, 'n2', f'busy-{i}')}")
    p.paused = False
    assert p.drain() and not p.error and not p.nacked, f"publisher: {p.error}, {len(p.by_tag)} not confirmed, {len(p.nacked)} refused"
    p.stop()
    consumer = Consumer(four, "n4", "busy-0")
    consumer.start()
    consumer.wait_for(p.confirmed)
    assert not check_deliveries(consumer.got, p.confirmed, p.next)
    consumer.stop()
