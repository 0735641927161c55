"""Backlogs beyond a consumer's window pass both ways between this version and the previous release."""
import pytest
from flood import login, take
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long


def test_deliveries_cross_between_an_old_node_and_a_new_one():
    old = {"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}
    with Cluster(3, "queue_leader_locator = client-local", old) as cluster:
        cluster.do("stop", "n2")
        cluster.do("start", "n2", env={"WARREN_BUILD": build})
        cluster.do("await", "n2")
        bodies = [bytes([number]) * (2_000_000 if number % 50 == 0 else 30_000) for number in range(200)]
        for home, far in ("n1", "n2"), ("n2", "n1"):
            publisher = login(cluster.port(home))
            publisher.call(1, "queue.declare", queue=home, durable=True,
                           arguments={"x-queue-type": "classic"})
            publisher.fill(home, *bodies)
            assert take(cluster.port(far), home, len(bodies)) == bodies

            log = f"{home}-log"
            publisher.call(1, "queue.declare", queue=log, durable=True,
                           arguments={"x-queue-type": "stream", "x-initial-cluster-size": 1})
            publisher.fill(log, bytes(5_000_000))
            reader = login(cluster.port(far))
            reader.call(1, "basic.qos", prefetch_count=1)
            reader.call(1, "basic.consume", queue=log, arguments={"x-stream-offset": "first"})
            assert reader.until("basic.deliver").body == bytes(5_000_000)
