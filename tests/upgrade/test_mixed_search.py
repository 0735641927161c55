"""Commands find and delete messages by a filter, although the other release leads the queue."""
import pytest
from flood import login
from http_api import Api
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long


def test_a_filter_passes_between_the_releases():
    new = {"WARREN_BUILD": build}
    with Cluster(3, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as cluster:
        def ctl(*words):
            return cluster.do("ctl", *words, env=new)

        cluster.do("stop", "n2")
        cluster.do("start", "n2", env=new)
        cluster.do("await", "n2")
        for node, queue in ("n1", "old"), ("n2", "new"):
            client = login(cluster.port(node))
            client.call(1, "queue.declare", queue=queue, durable=True, arguments={"x-queue-type": "classic"})
            client.fill(queue, b"a", b"b")
        assert len(ctl("n2", "-s", "find_messages", "--body", "a").stdout.splitlines()) == 2
        for node, queue in ("n1", "new"), ("n2", "old"):
            assert ctl(node, "browse", queue).stdout.count("ready") == 2
            assert "Deleted 1 " in ctl(node, "delete_messages", queue, "--body", "a").stdout
            assert [message["payload"] for message in Api(cluster, node).take(queue)] == ["b"]
