"""The leader's node is killed in mid-load: nothing confirmed is lost, nothing invented, order kept, short gap.

RUNS=n says how often (3). Prints the gaps; `make bench-faults` judges their median: at most 100 ms.
"""
import statistics, time

import pytest

from sizes import size
from waiting import wait_until
from warren import Cluster, Consumer, Publisher, check_deliveries, report_time

pytestmark = [pytest.mark.long, pytest.mark.has_long_form]
RUNS = size("RUNS", 3, long=10)
gaps = []


@pytest.fixture(scope="module")
def cluster():
    """Held messages that return only by this timeout come too late."""
    with Cluster(3, conf="consumer_disconnected_timeout = 3600000\n") as c:
        yield c


@pytest.mark.parametrize("run", range(RUNS))
def test_nothing_confirmed_is_lost_when_the_leaders_node_is_killed(cluster, run):
    queue = f"kill-{run}"
    cluster.declare("n1", queue)
    cluster.lead(queue, "n2")
    consumer = Consumer(cluster, "n3", queue)
    consumer.start()
    publisher = Publisher(cluster, "n1", queue, rate=2000)
    publisher.start()
    consumer.await_ready(); publisher.await_ready()
    wait_until(lambda: len(publisher.confirmed) >= 2000)
    before = time.monotonic()
    cluster.do("kill", "n2")
    goal = publisher.next + 2000
    wait_until(lambda: len(publisher.confirmed) >= goal, "confirms after the kill", details=lambda: repr(publisher.error))
    assert publisher.drain()
    gap = publisher.longest_gap(before - 0.2)
    gaps.append(gap)
    consumer.wait_for(publisher.confirmed)
    assert not check_deliveries(consumer.got, publisher.confirmed, publisher.next)
    assert not publisher.error and not consumer.error, f"a client was disturbed: {publisher.error} {consumer.error}"
    assert publisher.times[0] < before < publisher.times[-1], "confirms did not come both before and after the kill"
    report_time("longest time without a confirm", gap, 1.0)
    publisher.stop(); consumer.stop()
    cluster.do("start", "n2"); cluster.do("await", "n2")
    cluster.ctl("n2", "-q", "await_online_nodes", "3")
    if len(gaps) == RUNS: report_time("median gap", statistics.median(gaps), 0.100)


@pytest.mark.smoke
def test_what_a_dead_nodes_consumers_held_is_back_flagged_and_in_order(cluster):
    """What a dead node's consumers held comes back at once, without waiting for the timeout."""
    cluster.declare("n1", "held")
    cluster.lead("held", "n1")
    holder = Consumer(cluster, "n3", "held", prefetch=10, ack=False)
    holder.start()
    publisher = Publisher(cluster, "n1", "held", limit=10)
    publisher.start()
    wait_until(lambda: len(holder.got) == 10)
    cluster.do("kill", "n3")
    killed = time.monotonic()
    taker = Consumer(cluster, "n2", "held")
    taker.start()
    taker.wait_for(range(10))
    report_time("held messages return", time.monotonic() - killed, 2)
    assert not [f"{n} came back without the redelivered flag" for _, n, r in taker.got if not r]
    order = [n for _, n, _ in taker.got]
    assert order == sorted(order), f"not in delivery order: {order}"
    publisher.stop(); taker.stop()
    cluster.do("start", "n3"); cluster.do("await", "n3")
