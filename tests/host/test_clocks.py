"""One wrong wall clock makes nothing expire early or late (docs/internals/time.md). It is always n1's."""
import itertools
import time

import pytest

from dead_letters import declare, publish, ready
from doctor import await_finding, findings
from mqtt_raw import Mqtt
from stream_client import Code
from stream_files import content_of, files, read_from, start
from stream_testing import NODES, connect, new_stream
from waiting import wait_until
from wall_clock import YEAR_MS, WallClock
from warren import Cluster

HOUR_S = 3600
SMALL_SEGMENTS = {"stream-max-segment-size-bytes": "5000"}
WITH_MQTT = {"WARREN_PROTOCOLS": "mqtt"}
names = (f"item-{i}" for i in itertools.count())


class Site:
    def __init__(self, cluster, directory):
        self.cluster, self.clock = cluster, WallClock(directory)
        self.nodes = NODES[:cluster.nodes]

    def restart(self, ahead_ms):
        self.cluster.do("stop", "n1")
        self.clock.shift(ahead_ms)
        self.cluster.do("start", "n1", env=self.clock.env)
        self.cluster.do("await", "n1")


@pytest.fixture(scope="module", params=[1, 3], ids=["alone", "three"])
def shared_site(request, tmp_path_factory):
    with Cluster(request.param, env=WITH_MQTT) as cluster:
        site = Site(cluster, tmp_path_factory.mktemp("clock"))
        site.restart(0)
        yield site


@pytest.fixture
def site(shared_site):
    yield shared_site
    shared_site.clock.shift(0)


@pytest.fixture
def own_site(tmp_path):
    with Cluster(3, env=WITH_MQTT) as cluster:
        yield Site(cluster, tmp_path)


def write_history(cluster, node, max_age="7D"):
    with connect(cluster, node) as client:
        stream = new_stream(client, {"max-age": max_age, **SMALL_SEGMENTS})
        for i in range(20):
            client.write(0, i, [f"{stream}/{i}/".encode().ljust(1000)])
    return stream


def holds(cluster, node, stream, offset):
    return any(f"{stream}/{offset}/".encode() in content_of(path) for path in files(cluster, node))


class Items:
    """One of everything that can expire. Each is stored through `node`, which leads its queue."""

    def __init__(self, site, node, life_s):
        self.site, self.cluster, self.name = site, site.cluster, next(names)
        with self.cluster.connect(node) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for kind in ("classic", "quorum"):
                declare(channel, f"{self.name}-{kind}", kind, message_ttl=life_s * 1000)
                publish(channel, f"{self.name}-{kind}", b"m")
        self.stream = write_history(self.cluster, node, f"{life_s}s")
        with Mqtt(self.cluster.port(node, "mqtt"), self.name, clean=False, session_expiry=life_s) as device:
            device.publish(self.name, b"m", retain=True, expiry=life_s)
            device.disconnect()
        self.all = {"classic", "quorum", "session", "retained", *(f"stream on {n}" for n in site.nodes)}

    def left(self):
        cluster = self.cluster
        with cluster.connect("n1") as connection:
            channel = connection.channel()
            found = {kind for kind in ("classic", "quorum") if ready(channel, f"{self.name}-{kind}")}
        if any(row["client_id"] == self.name for row in cluster.json("n1", "list_mqtt_sessions")):
            found.add("session")
        with Mqtt(cluster.port("n1", "mqtt")) as reader:
            reader.subscribe(self.name, 1)
            reader.publish(self.name, b"end")
            if reader.receive_until(b"end"):
                found.add("retained")
        return found | {f"stream on {n}" for n in self.site.nodes if holds(cluster, n, self.stream, 0)}


def store_lasting(site):
    stored = [Items(site, node, HOUR_S) for node in site.nodes[:2]]
    wait_until(lambda: all(items.left() == items.all for items in stored), "all items on all nodes")
    return stored


def await_expiry(*stored):
    wait_until(lambda: not any(items.left() for items in stored), "the items to expire", step_s=0.2)


def assert_kept(stored):
    assert [items.all - items.left() for items in stored] == [set()] * len(stored)


@pytest.mark.parametrize("ahead_ms", [YEAR_MS, pytest.param(-YEAR_MS, marks=pytest.mark.long)],
                         ids=["ahead", "behind"])
def test_a_clock_that_is_set_and_corrected_changes_no_age(site, ahead_ms):
    lasting, brief = store_lasting(site), Items(site, "n1", 2)
    site.clock.shift(ahead_ms)
    await_expiry(brief)
    assert_kept(lasting)
    lasting += store_lasting(site)
    brief = Items(site, "n1", 2)
    site.clock.shift(0)
    await_expiry(brief)
    assert_kept(lasting)


def test_doctor_names_a_clock_that_is_ten_minutes_off(site):
    def skews():
        return [f for f in findings(site.cluster, site.nodes[-1]) if f["check"] == "clock_skew"]

    wait_until(lambda: not skews(), "agreeing clocks")
    site.clock.shift(-600_000)
    finding = await_finding(site.cluster, "clock_skew", site.nodes[-1])
    assert "n1@localhost is 600 s behind" in str(finding)
    assert len(skews()) == 1
    site.clock.shift(0)
    wait_until(lambda: not skews(), "agreeing clocks")


def test_messages_after_one_from_the_future_have_their_own_age(site):
    cluster = site.cluster
    site.restart(YEAR_MS)
    with connect(cluster) as client:
        stream = new_stream(client)
        client.write(0, 0, [f"{stream}/0/".encode()])
    site.restart(0)
    with connect(cluster) as client:
        assert client.declare_publisher(0, stream) == Code.OK
        client.write(0, 1, [b"second"])
        assert client.subscribe(0, stream, 1) == Code.OK
        second_ms = client.next_chunk().timestamp
        assert abs(second_ms / 1000 - time.time()) < HOUR_S
        wait_until(lambda: time.time() * 1000 > second_ms + 1000)
        client.write(0, 2, [f"{stream}/2/".encode()])
        third_ms = client.next_chunk().timestamp
    assert read_from(cluster, "n1", stream, 1, ("timestamp", third_ms))[0][0] == 2
    cluster.ctl("n1", "set_policy", stream, f"^{stream}$", '{"max-age": "1s"}')
    wait_until(lambda: not any(holds(cluster, node, stream, i) for node in site.nodes for i in (0, 2)),
               "all messages to expire")


@pytest.mark.long
@pytest.mark.parametrize("ahead_ms", [YEAR_MS, -YEAR_MS], ids=["ahead", "behind"])
def test_a_member_that_starts_with_a_wrong_clock_takes_its_peers_time(own_site, ahead_ms):
    cluster, site = own_site.cluster, own_site
    lasting, brief = store_lasting(site), Items(site, "n1", 3)
    site.restart(ahead_ms)
    cluster.lead(f"{lasting[1].name}-quorum", "n1")
    await_expiry(brief)
    assert_kept(lasting)

    # Now it is the first of the cluster to start, and has nobody to ask.
    lasting += store_lasting(site)
    for node in NODES:
        cluster.do("kill", node)
    cluster.do("start", "n1", env=site.clock.env)
    wait_until(lambda: "not here" in cluster.waiting_for("n1"), "n1 to miss its peers")
    start(cluster, "n2", "n3")
    cluster.do("await", "n1")
    await_expiry(Items(site, "n1", 1))
    assert_kept(lasting)


@pytest.mark.long
@pytest.mark.parametrize("ahead_ms", [YEAR_MS, -YEAR_MS], ids=["ahead", "behind"])
def test_two_nodes_that_start_and_disagree_serve_by_the_right_clock(own_site, ahead_ms):
    cluster = own_site.cluster
    lasting = store_lasting(own_site)
    for node in NODES:
        cluster.do("kill", node)
    own_site.clock.shift(ahead_ms)
    cluster.do("start", "n1", env=own_site.clock.env)
    start(cluster, "n2")
    cluster.do("await", "n1")
    await_expiry(Items(own_site, "n1", 1))
    assert_kept(lasting)
    meanwhile = Items(own_site, "n1", HOUR_S)
    meanwhile.all.remove("stream on n3")
    start(cluster, "n3")
    own_site.restart(0)
    await_expiry(Items(own_site, "n1", 1))
    assert_kept([*lasting, meanwhile])
