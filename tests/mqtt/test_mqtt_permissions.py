"""What the broker does in its own name for an MQTT client needs that client's permission."""
import pytest

from http_api import Api
from mqtt_raw import Mqtt
from waiting import wait_until
from warren import Cluster

LASTING = {"clean": False, "session_expiry": 600}
NOT_AUTHORIZED, TAKEN_OVER = 0x87, 0x8E
ENV = {"WARREN_PROTOCOLS": "mqtt"}
LONG = "x" * 250


def connect(cluster, client_id="", **more):
    return Mqtt(cluster.port("n1", "mqtt"), client_id, **more)


def await_mqtt(cluster):
    wait_until(lambda: connect(cluster).connack.reason == 0, "the node to accept MQTT")


@pytest.fixture(scope="module")
def node():
    with Cluster(1, env=ENV) as running:
        await_mqtt(running)
        yield running


def add_user(cluster, name, configure=".*", names=".*", topics=None):
    api = Api(cluster)
    puts = {
        f"users/{name}": {"password": "secret", "tags": ""},
        f"permissions/%2F/{name}": {"configure": configure, "write": names, "read": names},
    }
    if topics:
        puts[f"topic-permissions/%2F/{name}"] = {"exchange": "amq.topic", "write": topics, "read": topics}
    for target, body in puts.items():
        assert api.request("PUT", target, body).status < 300
    return {"user": name, "password": "secret"}


def binding_keys(cluster, part):
    rows = Api(cluster).get("exchanges/%2F/amq.topic/bindings/source")
    return sorted(b["routing_key"] for b in rows if part in b["destination"])


def publish_amqp(cluster, *keys):
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for key in keys:
            channel.basic_publish("amq.topic", key, key.encode())


def drain(cluster, queue):
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        return list(iter(lambda: channel.basic_get(queue, auto_ack=True)[2], None))


# ---- bindings ----


@pytest.mark.parametrize(
    "name, topic_filter, topic",
    [
        ("dotted", f"alice.{LONG}", f"alice.{LONG}"),
        ("slashed", f"alice/{LONG}", f"alice/{LONG}"),
        ("wild", f"alice.a/+/{LONG}", f"alice.a/b/{LONG}"),
        ("longest", "alice." + "x" * 4090, "alice." + "x" * 4090),
        ("short", "alice.a", "alice.a"),
        ("shared", f"$share/shared/alice.{LONG}", f"alice.{LONG}"),
    ],
    ids=lambda value: value[:8],
)
def test_no_message_outside_the_topic_permission_reaches_the_queue(node, name, topic_filter, topic):
    alice = add_user(node, "alice", topics=r"^({username}|public)\.")
    with connect(node, name, **LASTING, **alice) as c:
        assert c.subscribe(topic_filter, 1) == 1
        c.disconnect()
    (queue,) = [q["name"] for q in Api(node).get("queues") if name in q["name"]]
    publish_amqp(node, "bob.secret", "alice/a", "alice/a.b.c")
    assert drain(node, queue) == []
    with connect(node, name, **LASTING, **alice) as c:
        c.publish(topic, b"own")
        assert c.receive().topic == topic
        assert c.unsubscribe(topic_filter) == [0]
    wait_until(lambda: binding_keys(node, name) == [], "the binding to go")


@pytest.mark.parametrize("prefix", ["", "$share/g/"])
@pytest.mark.parametrize("session", [{}, LASTING], ids=["clean", "lasting"])
def test_a_long_filter_is_refused_if_its_binding_would_be_wider_than_the_permission(node, session, prefix):
    narrow = add_user(node, "narrow", topics=r"^narrow\.x+$")
    with connect(node, "narrow", **session, **narrow) as c:
        assert c.subscribe("narrow/" + "x" * 248, 1) == 1
        assert c.subscribe(prefix + "narrow/" + "x" * 249, 1) == NOT_AUTHORIZED
    assert "narrow.#" not in binding_keys(node, "narrow")


def test_a_topic_is_refused_if_the_part_that_other_protocols_see_is_not_allowed(node):
    ending = add_user(node, "ending", topics=r"\.mine$")
    with connect(node, **ending) as c:
        assert c.publish("orders/mine") < 0x80
        c.send_message(f"orders/{LONG}/mine", qos=1)
        assert c.read().reason == NOT_AUTHORIZED


def test_a_long_client_id_counts_in_full_in_a_topic_permission(node):
    device = add_user(node, "device", topics=r"^{client_id}\.")
    with connect(node, "d" * 300, **device) as c:
        assert c.subscribe("d" * 300 + "/a") == 0
        assert c.subscribe("d" * 256 + "/a") == NOT_AUTHORIZED


# ---- taking a session over ----

SHARED = "$share/{}/work"


def queue_names(cluster):
    return [q["name"] for q in Api(cluster).get("queues")]


@pytest.mark.parametrize("start", [{}, LASTING, {"clean": False}], ids=["clean", "lasting", "ending"])
@pytest.mark.parametrize("topic_filter", [SHARED, "{}/work"], ids=["shared", "own"])
@pytest.mark.parametrize("names", ["^$", ".*"], ids=["nothing", "no-configure"])
def test_a_refused_client_leaves_a_stored_session_as_it_is(node, request, names, topic_filter, start):
    name = request.node.callspec.id
    stranger = add_user(node, "stranger", configure="^$", names=names)
    with connect(node, name, **LASTING) as c:
        assert c.subscribe(topic_filter.format(name), 1) == 1
        c.disconnect()
    with connect(node) as p:
        assert p.publish("work" if topic_filter == SHARED else f"{name}/work", b"waiting") == 0
    assert connect(node, name, **start, **stranger).connack.reason == NOT_AUTHORIZED
    with connect(node, name, **LASTING) as c:
        assert c.connack.present and c.receive().payload == b"waiting"


def test_a_client_without_configure_cannot_let_the_queue_of_a_session_expire(node):
    reader = add_user(node, "reader", configure="^$")
    with connect(node, "emptied", **LASTING) as c:
        assert c.subscribe("emptied", 1) == 1 and c.unsubscribe("emptied") == [0]
        c.disconnect()
    assert connect(node, "emptied", clean=False, **reader).connack.reason == NOT_AUTHORIZED
    assert "mqtt-subscription-emptiedqos1" in queue_names(node)


@pytest.mark.parametrize(
    "session, topic_filter",
    [(LASTING, "owned"), (LASTING, SHARED), ({}, "owned"), ({}, SHARED)],
    ids=["lasting", "lasting-shared", "clean", "clean-shared"],
)
def test_a_refused_client_does_not_close_the_owner_of_its_id(node, request, session, topic_filter):
    name = "owner-" + request.node.callspec.id
    nobody = add_user(node, "nobody", configure="^$", names="^$")
    with connect(node, name, **session) as owner:
        assert owner.subscribe(topic_filter.format(name), 1) == 1
        for start in ({}, LASTING):
            assert connect(node, name, **start, **nobody).connack.reason == NOT_AUTHORIZED
            owner.ping()
        with connect(node, name):
            assert owner.end() == TAKEN_OVER
