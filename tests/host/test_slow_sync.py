"""Slow syncs, injected with strace: a confirm waits for a majority of the disks and for no more, and elections go on."""
import statistics, time

import pytest

from injection import needs_strace, slow_syncs
from waiting import wait_until
from warren import Publisher, publish_one, report_time

pytestmark = [pytest.mark.long, needs_strace]


def confirm_times(cluster, queue, count):
    """Publishes one message at a time through n1. Returns how long each confirm took."""
    took = []
    with cluster.connect("n1") as k:
        ch = k.channel(); ch.confirm_delivery()
        for i in range(count):
            start = time.monotonic()
            ch.basic_publish("", queue, b"m")
            took.append(time.monotonic() - start)
    return took


@pytest.mark.smoke
def test_with_two_slow_disks_of_three_no_confirm_comes_in_less_than_their_delay(cluster):
    cluster.declare("n1", "slow"); cluster.lead("slow", "n1")
    with slow_syncs(cluster, ("n2", "n3"), 0.15):
        assert min(confirm_times(cluster, "slow", 20)) >= 0.15


def test_one_slow_disk_of_three_holds_up_no_confirm(cluster):
    """No sync of n3 ends while the test runs, so a single confirm that waited for one would never come."""
    cluster.declare("n1", "one-slow"); cluster.lead("one-slow", "n1")
    with slow_syncs(cluster, ["n3"], 3600):
        p = Publisher(cluster, "n1", "one-slow", window=1, limit=50)
        p.start()
        wait_until(lambda: len(p.confirmed) == 50, "every confirm", details=lambda: f"{len(p.confirmed)} came")
        p.stop()
    report_time("median confirm", statistics.median(b - a for a, b in zip(p.times, p.times[1:])), 0.1)


def test_disks_slower_than_a_retry_of_an_election_still_elect(cluster):
    """A vote passes through two disks; one that takes longer than a retry of the election still counts."""
    queues = [f"elect-{i}" for i in range(4)]
    for q in queues: cluster.declare("n1", q); cluster.lead(q, "n1")
    with slow_syncs(cluster, ("n2", "n3"), 0.25):
        cluster.do("kill", "n1")
        start = time.monotonic()
        for q in queues: publish_one(cluster, "n2", q)
        report_time("confirms after the leaders' node was killed", time.monotonic() - start, 15)
