"""Real nodes on narrow links, and on one that loses large packets. test_narrow_link.c has the deadlines."""
import re

import pytest

from doctor import await_finding
from flood import IS_SANITIZED, PeakMemory
from narrow import LARGEST, MB, NarrowCluster
from netns import PREFIX, sh
from priority import raise_priority
from waiting import wait_until
from warren import log_phrase

pytestmark = pytest.mark.long
WATERMARK = 400 * MB


def terms(cluster, queues):
    return {q: next(row["Term"] for row in cluster.json("n1", "quorum_status", q)
                    if row["Raft State"] == "leader")
            for q in queues}


def test_floods_the_largest_message_and_a_catch_up_share_25_mbit_with_20_ms():
    with NarrowCluster(20, f"vm_memory_high_watermark.absolute = {WATERMARK}\n") as cluster:
        quorum = ["missed", "largest", "large", "small"]
        for queue in quorum:
            cluster.declare_on("n1", queue)
        cluster.declare_on("n2", "stream", "stream")
        cluster.declare_on("n1", "classic", "classic")
        before = terms(cluster, quorum)
        cluster.let_third_miss("missed", 1, LARGEST)
        cluster.narrow(25)
        cluster.start("n3")
        # Under a sanitizer, a starved node can need a second for the largest message, and lose the lead.
        if IS_SANITIZED:
            for node in cluster.names():
                raise_priority(cluster.pid(node))
        with PeakMemory(cluster) as memory:
            publishers = [cluster.publisher("n1", "large", size=MB, window=8),
                          cluster.publisher("n2", "small", size=20_000, window=200),
                          cluster.publisher("n1", "stream", size=20_000, window=200),
                          cluster.publisher("n2", "classic", size=MB, window=4),
                          cluster.publisher("n2", "largest", size=LARGEST, limit=1)]
            await_finding(cluster, "replica_catching_up")
            wait_until(lambda: all(p.confirmed or p.nacked or p.error for p in publishers),
                       "an answer for each publisher", 400)
            assert cluster.await_third("missed", 200)
            for publisher in publishers:
                publisher.paused = True
            for publisher in publishers:
                assert publisher.drain(200) and not publisher.nacked and not publisher.error
                publisher.stop()
        assert IS_SANITIZED or max(memory.peaks.values()) < WATERMARK
        assert terms(cluster, quorum) == before
        assert cluster.leader("n1", "stream") == "n2"
        for node in cluster.names():
            assert not re.search(log_phrase("the lane is reopened"), cluster.do("logs", node).stdout)


def test_a_link_that_loses_large_packets_is_bridged_and_reported():
    with NarrowCluster() as cluster:
        cluster.declare_on("n1", "q", "classic")
        for a, b in (("n1", "n2"), ("n2", "n1")):
            sh(f"ip netns exec {PREFIX}{a} iptables -w -A INPUT -i to{b} -m length --length 1401: -j DROP")
        publisher = cluster.publisher("n2", "q", size=4000, limit=10)
        wait_until(lambda: len(publisher.confirmed) == 10, "the confirms")
        publisher.stop()
        wait_until(lambda: await_finding(cluster, "cluster_link").get("cause") == "large_packets",
                   "the cause")
        cluster.heal()
        wait_until(lambda: not cluster.json("n1", "cluster_status")["impaired_links"], "a direct link")
