"""A binding counts on every node at each step of an upgrade from the previous release."""
import itertools

import pytest

from injection import slow_syncs
from waiting import wait_until
from warren import LEVEL, PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")


def bind_and_publish_elsewhere(cluster, step):
    for here, there in itertools.permutations(NODES, 2):
        with cluster.connect(here) as binder, cluster.connect(there) as publisher:
            channel = publisher.channel()
            channel.confirm_delivery()
            key = f"{step}-{here}-{there}"
            with slow_syncs(cluster, [there], 0.1):
                channel.basic_publish("amq.direct", key, b"takes a lease")
                binder.channel().queue_bind("q", "amq.direct", key)
                channel.basic_publish("amq.direct", key, b"m", mandatory=True)  # A return would raise.


def test_no_node_misses_a_binding_during_a_rolling_upgrade():
    with Cluster(3, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as cluster:
        cluster.declare("n1", "q")
        cluster.env["WARREN_BUILD"] = build
        for node in NODES:
            for action in ("stop", "start", "await"):
                cluster.do(action, node)
            bind_and_publish_elsewhere(cluster, node)
        wait_until(lambda: cluster.json("n1", "cluster_status")["cluster_level"] == LEVEL, "the new level")
        bind_and_publish_elsewhere(cluster, "raised")
        assert cluster.queue_row("n1", "q", "messages")["messages"] == 24
