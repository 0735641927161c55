"""What queues do for AMQP 1.0 alone: annotations in `modified`, and `rabbitmq:active` (amqp10.md)."""
import time

import pytest

import amqp10
from amqp10_client import Client, condition, described, split, uint
from mqtt_raw import Mqtt
from warren import Cluster

BARE = amqp10.section("properties", [("ulong", 7)]) + amqp10.section("amqp-value", "text")
MESSAGE = (amqp10.section("header", [True]) +
           amqp10.section("message-annotations", {("symbol", "x-own"): "first"}) + BARE)


@pytest.fixture(scope="module")
def nodes():
    with Cluster(3, env={"WARREN_PROTOCOLS": "mqtt"}) as running:
        yield running


def connect(cluster, node="n1"):
    return Client(cluster.port(node)).open().begin()


def symbols(annotations):
    return {("symbol", key): value for key, value in annotations.items()}


def prepare(cluster, queue, kind="quorum", **arguments):
    cluster.declare("n1", queue, {"x-queue-type": kind, **arguments})
    with connect(cluster) as c:
        assert c.publish(c.sender(f"/queues/{queue}"), MESSAGE).name == "accepted"


def take(c, queue):
    c.flow(c.receiver(f"/queues/{queue}"), 0, 10)
    return c.receive()


def added(delivery):
    _, annotations, bare = split(delivery.message)
    assert bare == BARE
    return {key: annotations.get(key) for key in (b"x-own", b"x-a", b"x-b")}


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_annotations_add_up_and_reach_the_dead_letter(nodes, node):
    nodes.declare("n3", f"dead-{node}", {"x-queue-type": "quorum"})
    prepare(nodes, node, **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"dead-{node}"})
    with connect(nodes, node) as c:
        c.settle(take(c, node), "modified", True, False, symbols({"x-a": "one", "x-own": "second"}))
        delivery = c.receive()
        assert added(delivery) == {b"x-own": b"second", b"x-a": b"one", b"x-b": None}
        assert split(delivery.message)[0][3:] == [False, 1]
        c.settle(delivery, "modified", False, True, symbols({"x-a": "two", "x-b": [True]}))
        assert added(take(c, f"dead-{node}")) == {b"x-own": b"second", b"x-a": b"two", b"x-b": [True]}


def test_annotations_survive_restarts_and_a_backup_and_become_headers(nodes, tmp_path):
    expected = {b"x-own": b"first", b"x-a": b"kept", b"x-b": None}
    prepare(nodes, "lasting")
    with connect(nodes) as c:
        c.settle(take(c, "lasting"), "modified", False, False, symbols({"x-a": "kept"}))
        assert added(c.receive()) == expected
    for action in ("kill", "start", "await"):
        for node in ("n1", "n2", "n3"):
            nodes.do(action, node)
    with connect(nodes, "n2") as c:
        assert added(take(c, "lasting")) == expected
    nodes.ctl("n1", "backup", tmp_path / "backup")
    nodes.ctl("n1", "delete_queue", "lasting")
    nodes.ctl("n1", "restore", tmp_path / "backup", "--keep-existing")
    with connect(nodes) as c:
        assert added(take(c, "lasting")) == expected
    with nodes.connect("n3") as connection:
        assert next(connection.channel().consume("lasting"))[1].headers["x-a"] == "kept"


def test_a_delivery_time_delays_the_message(nodes):
    prepare(nodes, "later")
    with connect(nodes, "n2") as c:
        delivery, due = take(c, "later"), time.time() + 1
        c.settle(delivery, "modified", False, False,
                 symbols({"x-opt-delivery-time": ("timestamp", int(due * 1000))}))
        c.receive()
        assert time.time() > due - 0.01


def test_a_classic_queue_ignores_annotations(nodes):
    prepare(nodes, "classic", "classic")
    with connect(nodes) as c:
        c.settle(take(c, "classic"), "modified", False, False, symbols({"x-a": "lost"}))
        assert added(c.receive())[b"x-a"] is None


def test_wrong_annotations_end_the_session_and_keep_the_message(nodes):
    prepare(nodes, "wrong")
    for annotations in ({"x-a": 1}, symbols({"a": 1}), symbols({"x-a": "a" * 17000}),
                        symbols({f"x-{i}": 1 for i in range(65)}), symbols({"x-opt-delivery-time": "soon"})):
        with connect(nodes) as c:
            c.settle(take(c, "wrong"), "modified", False, False, annotations)
            assert condition(c.expect("end")) == "amqp:invalid-field"


def is_active(c):
    while len((flow := c.expect("flow")).fields) <= 10:
        pass
    return flow.fields[10][b"rabbitmq:active"]


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_receivers_are_told_whether_they_are_active(nodes, kind):
    nodes.declare("n1", f"single-{kind}", {"x-queue-type": kind, "x-single-active-consumer": True})
    with connect(nodes) as first, connect(nodes, "n2") as second:
        for c in (first, second):
            c.flow(c.receiver(f"/queues/single-{kind}"), 0, 1)
            assert is_active(c) == (c is first)
        first.send("detach", uint(0), True)
        assert is_active(second)


def test_a_message_for_an_mqtt_subscriber_without_a_queue_is_accepted(nodes):
    with Mqtt(nodes.port("n2", "mqtt"), "") as subscriber, connect(nodes) as c:
        link = c.attach(False, described("target", "/exchanges/amq.topic/room.1"))
        assert c.publish(link, amqp10.message(b"early")).name == "released"
        subscriber.subscribe("room/+")
        assert c.publish(link, amqp10.message(b"wanted")).name == "accepted"
        assert subscriber.receive().payload == b"wanted"
