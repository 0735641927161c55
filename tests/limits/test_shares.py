"""A flooded queue that gives way to a quiet one still takes every message once and in order."""
import pytest
from flood import Flooder, assert_all_in_order, flood, take
from waiting import wait_until
from warren import Cluster, Publisher

COUNT, SIZE = 1000, 8000


@pytest.mark.long
def test_a_flood_beside_a_quiet_queue_loses_nothing():
    with Cluster(3, "warren.workers = 2") as cluster:
        cluster.declare("n2", "quiet")
        quiet = Publisher(cluster, "n2", "quiet", rate=100, window=1)
        quiet.start()
        wait_until(lambda: quiet.confirmed, "the quiet queue's first confirm")
        # Four publishers have more under way than a leader holds for them.
        for kind, nodes in [("quorum", ["n1", "n3"]), ("classic", ["n1", "n2", "n3", "n3"])]:
            cluster.declare("n1", kind, {"x-queue-type": kind})
            flood([Flooder(cluster.port(node), i, "", COUNT, SIZE, kind) for i, node in enumerate(nodes)])
            assert_all_in_order(take(cluster.port("n1"), kind, len(nodes) * COUNT), len(nodes), COUNT)
        quiet.stop()
        assert not quiet.nacked
