"""The MQTT sessions and retained messages that release 0.3.0 has stored open whole."""
import pytest

from mqtt_raw import NO_LOCAL, PUBCOMP, PUBLISH, PUBREC, PUBREL, RETAIN_AS_PUBLISHED, Mqtt
from waiting import wait_until
from warren import LEVEL, Cluster, build, release_build

pytestmark = pytest.mark.long

NODES = ["n1", "n2", "n3"]
PERSISTENT = {"clean": False, "session_expiry": 3600}
PROPERTIES = {"format": 1, "content_type": "text/plain", "response_topic": "re/ply", "correlation": b"\0\xff",
              "user": [("k", "2"), ("k", "1")]}
RETAINED = {"plain": b"1", "v1.0/dot": b"2", "//": b"3", "ünï": b"4", "x" * 3000: b"5",
            "large": b"6" * 900_000, **{f"many/{i}": b"%d" % i for i in range(40)}}


class State:
    """Every kind of state, in a vhost of its own. Checking it uses it up."""

    def __init__(self, cluster, node, vhost):
        self.cluster, self.node, self.vhost = cluster, node, vhost
        cluster.ctl(node, "add_vhost", vhost)
        cluster.ctl(node, "set_permissions", "-p", vhost, "guest", ".*", ".*", ".*")
        self.store_retained()
        self.store_subscriptions()
        self.store_exchanges_under_way()

    def connect(self, client_id="", **more):
        return Mqtt(self.cluster.port(self.node, "mqtt"), client_id, user=f"{self.vhost}:guest", **more)

    def resume(self, client_id, **more):
        client = self.connect(client_id, **PERSISTENT, **more)
        assert (client.connack.reason, client.connack.present) == (0, True), client_id
        return client

    def check(self, node):
        self.node = node
        self.check_retained()
        self.check_subscriptions()
        self.check_exchanges_under_way()

    def store_retained(self):
        with self.connect() as client:
            for topic, payload in RETAINED.items():
                client.publish(f"r/{topic}", payload, retain=True)
            client.publish("r/properties", b"p", 2, retain=True, expiry=3000, **PROPERTIES)
            client.publish("r/cleared", b"c", retain=True)
            client.publish("r/cleared", b"", retain=True)

    def check_retained(self):
        with self.connect() as client:
            client.subscribe("r/#", 1)
            got = {m.topic[2:]: m for m in (client.receive() for _ in range(len(RETAINED) + 1))}
            client.publish("r/end", b"end")
            assert client.receive_until(b"end") == [] and all(m.retain for m in got.values())
            properties = got.pop("properties").properties
            assert 2000 < properties.pop("expiry") <= 3000 and properties == PROPERTIES
            assert {topic: m.payload for topic, m in got.items()} == RETAINED
            client.subscribe("r/properties", 2)
            assert client.receive().qos == 2

    def store_subscriptions(self):
        with self.connect("new", **PERSISTENT) as client:
            client.subscribe("s/0", 0)
            client.subscribe("s/1/+", 1 | NO_LOCAL, subscription_id=11)
            client.subscribe("s/2.0/#", 2 | RETAIN_AS_PUBLISHED, subscription_id=22)
            client.subscribe("s/gone", 1)
            client.unsubscribe("s/gone")
            client.disconnect()
        for client_id, version, topic_filter in ("old", 4, "s/1/#"), ("member", 5, "$share/g/s/1/+"):
            with self.connect(client_id, version=version, **PERSISTENT) as client:
                client.subscribe(topic_filter, 1)
                client.disconnect()
        will = {"topic": "will", "payload": b"late", "retain": True, "will_delay": 3000}
        self.connect("testator", will=will, **PERSISTENT).disconnect(4)
        with self.connect() as sender:
            sender.publish("s/1/a", b"waiting", **PROPERTIES)

    def check_subscriptions(self):
        with self.resume("new") as client, self.connect() as sender:
            assert client.receive().properties == {**PROPERTIES, "subscription_id": [11]}
            client.publish("s/1/a", b"own")
            sender.publish("s/gone", b"gone")
            for topic, qos, retain, ids in ("s/0", 0, False, None), ("s/2.0/a", 2, True, [22]):
                sender.publish(topic, b"live", 2, retain=True)
                m = client.receive()
                assert (m.topic, m.qos, m.retain) == (topic, qos, retain)
                assert m.properties.get("subscription_id") == ids
            for client_id, version in ("old", 4), ("member", 5):
                with self.resume(client_id, version=version) as other:
                    assert [other.receive().payload for _ in range(2)] == [b"waiting", b"own"]
            sender.subscribe("will")
            self.connect("testator").disconnect()  # A clean start ends the session, so its will is due.
            assert sender.receive().payload == b"late"

    def store_exchanges_under_way(self):
        """The receiver has sent PUBREC for one message and nothing for two. The sender owes a PUBREL."""
        with (self.connect("receiver", **PERSISTENT) as receiver,
              self.connect("sender", **PERSISTENT) as sender):
            receiver.subscribe("q", 2)
            sender.publish("q", b"received", 2)
            self.released_id = receiver.expect(PUBLISH).id
            receiver.acknowledge(PUBREC, self.released_id)
            receiver.expect(PUBREL)
            sender.publish("q", b"first", 1)
            sender.send_message("q", b"second", 2, packet_id=77)
            sender.expect(PUBREC)
            held = [receiver.expect(PUBLISH) for _ in range(2)]
            self.unacknowledged = [(m.payload, m.qos, m.id) for m in held]
            receiver.disconnect()
            sender.disconnect()

    def check_exchanges_under_way(self):
        with self.resume("sender") as sender, self.resume("receiver") as receiver:
            assert sender.publish("q", b"second", 2, packet_id=77, dup=True) == 0
            assert receiver.expect(PUBREL).id == self.released_id
            receiver.acknowledge(PUBCOMP, self.released_id)
            again = [receiver.receive() for _ in range(2)]
            assert [(m.payload, m.qos, m.id) for m in again] == self.unacknowledged
            sender.publish("q", b"end")
            assert all(m.dup for m in again) and receiver.receive_until(b"end") == []


def old_cluster(nodes, queue_type):
    env = {"WARREN_BUILD": release_build("d8922e82"), "WARREN_PROTOCOLS": "mqtt"}
    return Cluster(nodes, f"mqtt.durable_queue_type = {queue_type}\n", env)


def await_level(cluster, node, level):
    wait_until(lambda: cluster.json(node, "cluster_status")["cluster_level"] == level, f"level {level}")


def run_this_version(cluster, node, how):
    cluster.do(how, node)
    cluster.do("start", node, env={"WARREN_BUILD": build})
    cluster.do("await", node)
    cluster.ctl(node, "await_online_nodes", cluster.nodes)


@pytest.mark.parametrize("queue_type, how", [("classic", "stop"), ("quorum", "kill")])
def test_a_single_node_opens_them(queue_type, how):
    with old_cluster(1, queue_type) as node:
        await_level(node, "n1", 4)
        first, second = State(node, "n1", "first"), State(node, "n1", "second")
        run_this_version(node, "n1", how)
        first.check("n1")
        await_level(node, "n1", LEVEL)
        node.env["WARREN_BUILD"] = build
        assert len(node.json("n1", "list_retained_messages", "-p", "second")) == len(RETAINED) + 1
        assert [row["client_id"] for row in node.json("n1", "list_mqtt_sessions", "-p", "second")] == [
            "member", "new", "old", "receiver", "sender", "testator"]
        run_this_version(node, "n1", how)
        second.check("n1")


@pytest.mark.parametrize("queue_type", ["quorum", "classic"])
def test_they_stay_whole_at_every_step_of_a_rolling_upgrade(queue_type):
    with old_cluster(3, queue_type) as cluster:
        await_level(cluster, "n1", 4)
        stored = {node: State(cluster, "n2", f"for-{node}") for node in NODES}
        for node in NODES[:2]:
            run_this_version(cluster, node, "stop")
            stored[node].check(node)
            State(cluster, node, f"from-{node}").check("n3")  # The old release reads what the new one stores.
        mixed = State(cluster, "n3", "mixed")
        run_this_version(cluster, "n3", "stop")
        await_level(cluster, "n3", LEVEL)
        stored["n3"].check("n3")
        mixed.check("n1")


def test_the_previous_release_opens_and_restores_what_is_stored_at_a_held_level(tmp_path):
    """Besides the usual state: retained messages that are owed, and large properties."""
    large = [(f"k{i}", "v" * 50_000) for i in range(3)]

    def check(cluster):
        state.cluster, state.node = cluster, "n1"
        with state.resume("hub") as hub:
            assert hub.receive().properties["user"] == large
        state.check("n1")

    with old_cluster(1, "quorum") as node:
        await_level(node, "n1", 4)
        previous = node.env["WARREN_BUILD"]
        node.ctl("n1", "set_global_parameter", "warren_hold_level", "true")
        run_this_version(node, "n1", "stop")
        state = State(node, "n1", "held")
        with state.connect("hub", **PERSISTENT) as hub, state.connect() as sender:
            hub.subscribe("large", 1)
            hub.subscribe("r/many/#", 1)
            hub.expect(PUBLISH)
            sender.publish("large", b"x", user=large)
            hub.disconnect()
        with state.connect("passing", will={"topic": "unheard", "payload": b"w"}):
            node.ctl("n1", "force_checkpoint")
            node.do("ctl", "n1", "backup", tmp_path / "backup", env={"WARREN_BUILD": build})
            node.do("kill", "n1")
        node.do("start", "n1", env={"WARREN_BUILD": previous})
        node.do("await", "n1")
        check(node)
    with old_cluster(1, "quorum") as blank:
        await_level(blank, "n1", 4)
        blank.ctl("n1", "restore", tmp_path / "backup")
        check(blank)
