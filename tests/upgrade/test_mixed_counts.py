"""A declaration counts its channel's publishes between this version and the previous release, both ways."""
import pytest
from flood import login
from injection import needs_strace, slow_syncs
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long

HOUR_S = 3600
both_ways = pytest.mark.parametrize(("home", "far"), [("n1", "n2"), ("n2", "n1")],
                                    ids=["old-leader", "new-leader"])


@pytest.fixture(scope="module")
def mixed():
    old = {"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}
    with Cluster(3, "queue_leader_locator = client-local", old) as cluster:
        cluster.do("stop", "n2")
        cluster.do("start", "n2", env={"WARREN_BUILD": build})
        cluster.do("await", "n2")
        yield cluster


class Client:
    """Its queue lives on `home`, and it is connected to `far`."""

    def __init__(self, cluster, home, far, name, arguments):
        self.name, self.arguments = f"{name}-{home}", {"x-queue-type": "classic", **arguments}
        self.connection = login(cluster.port(home))
        self.count()
        self.connection = login(cluster.port(far))

    def count(self, passive=False):
        return self.connection.call(1, "queue.declare", queue=self.name, durable=True, passive=passive,
                                    arguments=self.arguments).message_count

    def publish(self, body=b"m", **properties):
        self.connection.publish("", self.name, body, {"delivery_mode": 2, **properties})


@both_ways
@pytest.mark.parametrize(("name", "arguments", "message", "most"), [
    ("quorum", {"x-queue-type": "quorum"}, {}, 20),
    ("limit", {"x-max-length": 5}, {}, 5),
    ("rate", {"x-delivery-rate": 10}, {}, 20),
    ("expired", {}, {"expiration": "0"}, 0),
    ("large", {}, {"body": bytes(500_000)}, 20),
])
def test_each_count_is_right(mixed, home, far, name, arguments, message, most):
    client = Client(mixed, home, far, name, arguments)
    for published in range(1, 21):
        client.publish(**message)
        assert client.count() == min(published, most)


@needs_strace
@both_ways
def test_a_count_waits_for_no_sync(mixed, home, far):
    client = Client(mixed, home, far, "plain", {})
    client.publish()
    assert client.count(passive=True) == 1
    with slow_syncs(mixed, [home], HOUR_S):
        for published in range(2, 6):
            client.publish()
            assert client.count() == published
