"""One node of three alive: no false success, lists still answer, work goes on within 2 s of a second node; wiped nodes
found no second cluster (decisions 6, 16, 18; cases CL-02, CL-08)."""
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from pika.exceptions import ConnectionClosedByBroker

from waiting import wait_until
from warren import QUORUM, Consumer, Publisher, check_deliveries, report_time

pytestmark = pytest.mark.long


def refused(fn, target_s=12):
    """Runs fn, which must end with connection error 541."""
    start = time.monotonic()
    with pytest.raises(ConnectionClosedByBroker) as closed:
        fn()
    assert closed.value.reply_code == 541, closed.value
    report_time("refused", time.monotonic() - start, target_s)


def test_one_node_of_three_gives_no_false_success_and_a_second_is_enough(cluster):
    cluster.declare("n1", "left")
    k = cluster.connect("n1"); ch = k.channel(); ch.confirm_delivery()
    for i in range(5): ch.basic_publish("", "left", b"p:%d:" % i)
    standing = cluster.connect("n1")  # A connection that is there when the majority goes.
    cluster.do("kill", "n2"); cluster.do("kill", "n3")
    start = time.monotonic()
    p = Publisher(cluster, "n1", "left", limit=10, start=5)
    p.start()
    p.await_ready()  # A new connection opens in a minority.
    refused(lambda: cluster.connect("n1").channel().queue_declare("never", durable=True, arguments=QUORUM))
    refused(lambda: standing.channel().queue_bind("left", "amq.direct", "k"))
    assert not p.confirmed, f"{len(p.confirmed)} confirmed without a majority"
    begin = time.monotonic()
    rows = cluster.json("n1", "list_queues", "name", "messages")
    assert [r["name"] for r in rows] == ["left"], f"list_queues: {rows}"
    report_time("list_queues", time.monotonic() - begin, 5)
    r = cluster.ctl("n1", "add_user", "u", "p", check=False)
    assert r.returncode == 75, f"add_user: exit {r.returncode}: {r.stderr.strip()}"
    if time.monotonic() - start < 3: time.sleep(1)
    assert not p.confirmed, f"{len(p.confirmed)} confirmed without a majority"
    cluster.do("start", "n2"); cluster.do("await", "n2")
    back = time.monotonic()
    wait_until(lambda: len(p.confirmed) == 5, details=lambda: f"after a second node is back {len(p.confirmed)} of 5 are confirmed")
    took = time.monotonic() - back
    report_time("work goes on after the second node is back", took, 2)
    names = [r["name"] for r in cluster.json("n2", "list_queues", "name")]
    assert names == ["left"], f"after the minority there is {names}"
    p.stop()
    cluster.do("start", "n3"); cluster.do("await", "n3")
    consumer = Consumer(cluster, "n3", "left"); consumer.start()
    consumer.wait_for(range(10))
    assert not check_deliveries(consumer.got, range(10), 10)
    consumer.stop()


def test_what_is_asked_of_a_queue_without_a_majority_is_refused(cluster):
    """What clients ask of a queue without a majority is refused within 10 s, a cancel is answered at once; nothing is lost by it."""
    cluster.declare("n1", "asked")
    cluster.lead("asked", "n1")
    ch = cluster.connect("n1").channel(); ch.confirm_delivery()
    for i in range(5): ch.basic_publish("", "asked", b"p:%d:" % i)
    get, purge, consume, known = (cluster.connect("n1").channel() for _ in range(4))
    known.basic_qos(prefetch_count=1)
    tag = known.basic_consume("asked", lambda *_: None)
    wait_until(lambda: {"name": "asked", "messages_unacknowledged": 1} in cluster.json("n1", "list_queues", "name", "messages_unacknowledged"))
    cluster.do("kill", "n2"); cluster.do("kill", "n3")
    begin = time.monotonic()
    asked = {"get": lambda: get.basic_get("asked"), "purge": lambda: purge.queue_purge("asked"),
             "consume": lambda: consume.basic_consume("asked", lambda *_: None)}
    with ThreadPoolExecutor() as pool:
        refusals = [pool.submit(refused, fn, 10.5) for fn in asked.values()]
        known.basic_cancel(tag)
        report_time("cancel-ok", time.monotonic() - begin, 2)
        assert not any(refusal.done() for refusal in refusals), "the cancel has waited as long as what needs a majority"
        for refusal in refusals: refusal.result()
    refused(lambda: cluster.connect("n1").channel().basic_get("asked"), 10.5)
    for n in ("n2", "n3"): cluster.do("start", n); cluster.do("await", n)
    known.connection.close()
    # The leader's log had the purge when it was refused: it may have taken place, but not for what a consumer held.
    def is_back():
        row = next(r for r in cluster.json("n1", "list_queues", "name", "messages_ready", "messages_unacknowledged") if r["name"] == "asked")
        return row["messages_unacknowledged"] == 0 and row["messages_ready"] >= 1
    wait_until(is_back, details="what a consumer held is not back")


def test_a_replica_that_sleeps_gives_no_count_when_it_is_alone(cluster):
    """A replica that nobody needed since its node's start has not read its state yet: without its leader the queue has no count, not a false one."""
    cluster.declare("n2", "asleep")
    cluster.lead("asleep", "n2")
    ch = cluster.connect("n2").channel()
    ch.confirm_delivery()
    for i in range(7): ch.basic_publish("", "asleep", b"%d" % i)
    wait_until(lambda: len({r["Last Written"] for r in cluster.json("n2", "quorum_status", "asleep")}) == 1,
               "n1 to have every message, since one that it had missed would wake its replica")
    cluster.do("stop", "n1"); cluster.do("start", "n1"); cluster.do("await", "n1")
    cluster.ctl("n1", "-q", "await_online_nodes", "3")
    assert cluster.json("n1", "status")["warren"]["asleep"] > 0, "nothing sleeps on n1, so this shows nothing"
    for n in ("n2", "n3"): cluster.do("pause", n)  # The leader is known for a while yet, and does not answer.
    rows = {r["name"]: r["messages"] for r in cluster.json("n1", "list_queues", "name", "messages")}
    assert rows.get("asleep") == "", f"list_queues: {rows}"
    for n in ("n2", "n3"): cluster.do("resume", n)
    cluster.ctl("n1", "-q", "await_online_nodes", "3")
    wait_until(lambda: {"name": "asleep", "messages": 7} in cluster.json("n1", "list_queues", "name", "messages"), details="no count afterwards")


def test_two_wiped_nodes_found_no_second_cluster(cluster):
    """Two of three wiped and started: the third keeps the data; no second cluster is founded; the wiped are refused."""
    cluster.declare("n1", "kept")
    k = cluster.connect("n1"); ch = k.channel(); ch.confirm_delivery()
    for i in range(10): ch.basic_publish("", "kept", b"p:%d:" % i)
    k.close()
    cluster.do("wipe", "n2"); cluster.do("wipe", "n3")
    cluster.do("start", "n2"); cluster.do("start", "n3")
    for n in ("n2", "n3"): wait_until(lambda: cluster.waiting_for(n), f"{n} to say what it waits for")
    time.sleep(3)
    for n in ("n2", "n3"):
        s = cluster.json(n, "status")
        assert s["waiting_for"], f"{n} is up: it founded or joined something"
        print(f"# {n} says: {s['waiting_for']}")
        log = cluster.do("logs", n).stdout
        assert "founding a new cluster" not in log.split("starting node")[-1], f"{n} founded a cluster"


def test_a_lagging_node_and_a_wiped_one_make_no_majority(own_cluster):
    """CL-02: confirmed data is on n1 and n3 only; n3 is wiped, n1 cut off: n2 and the empty n3 must not go on without n1."""
    own_cluster.declare("n1", "cl02")
    wait_until(lambda: own_cluster.leader("n2", "cl02"))
    own_cluster.do("pause", "n2")
    p = Publisher(own_cluster, "n1", "cl02", limit=50); p.start()
    wait_until(lambda: len(p.confirmed) == 50, details="n1 and n3 do not confirm by themselves")
    p.stop()
    own_cluster.do("wipe", "n3")
    own_cluster.do("pause", "n1")
    own_cluster.do("resume", "n2")
    own_cluster.do("start", "n3")
    time.sleep(4)
    r = own_cluster.ctl("n2", "quorum_status", "cl02", "--formatter", "json", check=False)
    assert '"leader"' not in r.stdout, f"a leader without the confirmed data: {r.stdout}"
    own_cluster.do("resume", "n1")
    consumer = Consumer(own_cluster, "n1", "cl02"); consumer.start()
    consumer.wait_for(range(50))
    assert not check_deliveries(consumer.got, range(50), 50)
    consumer.stop()
