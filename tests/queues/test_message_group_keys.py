"""The keys and the order of message groups, beside moves, STOMP and MQTT sessions."""
import base64
import re
import uuid

import pika
import pytest

from dead_letters import declare, wait_for_ready
from http_api import Api
from message_groups import declare_filled, flood, send
from mqtt_raw import PUBACK, PUBLISH, Mqtt
from stomp_raw import Client as Stomp
from warren import Cluster

both_kinds = pytest.mark.parametrize("kind", ["quorum", "classic"])


def mqtt_node(kind):
    return Cluster(1, f"mqtt.durable_queue_type = {kind}\n", env={"WARREN_PROTOCOLS": "mqtt stomp"})


@pytest.fixture(scope="module")
def node():
    with mqtt_node("classic") as running:
        yield running


@pytest.fixture
def channel(node):
    with node.connect("n1", heartbeat=0) as connection:
        opened = connection.channel()
        opened.confirm_delivery()
        yield opened


@pytest.fixture
def name(request):
    return re.sub(r"\W", "_", request.node.name)[:200]


def bodies(channel, name):
    return [body.decode() for body in iter(lambda: channel.basic_get(name, auto_ack=True)[2], None)]


def send_late(channel, name, first, later):
    """Publishes `first` with a delay that ends only after `later` have arrived, and waits for its end."""
    for delay_ms in 300, 3000, 30000:
        before = channel.queue_declare(name, passive=True).method.message_count
        send(channel, name, first, headers={"x-delay": delay_ms})
        count = before + later()
        if channel.queue_declare(name, passive=True).method.message_count == count:
            wait_for_ready(channel, name, count + 1)
            return
        channel.queue_purge(name)  # The machine was too slow to set the case up.
    pytest.fail("the delay ended before the later messages had arrived")


@both_kinds
@pytest.mark.parametrize("choice, moved", [(["--group", "a"], "a1 a2 a3 a4 a5"),
                                           (["--all"], "a1 a2 a3 a4 a5"),
                                           (["--group", "a", "--limit", "2"], "a1 a2"),
                                           (["--state", "delayed"], "a5")])
def test_a_move_keeps_the_order_of_a_group_that_a_delayed_message_has_joined(node, channel, name, kind,
                                                                             choice, moved):
    declare_filled(channel, name, kind, delayed_delivery=True)
    declare(channel, f"{name}.to", kind)
    send_late(channel, name, "a3", lambda: send(channel, name, "a1 b1 a2") or 3)
    send(channel, name, "a5", headers={"x-delay": 3600000})
    send(channel, name, "n1 a4")
    channel.basic_reject(channel.basic_get(name)[0].delivery_tag)
    wait_for_ready(channel, name, 6)
    node.ctl("n1", "move_messages", name, f"{name}.to", *choice)
    arrived = bodies(channel, f"{name}.to")
    assert [word for word in arrived if word[0] == "a"] == moved.split()
    assert [word for word in arrived if word[0] != "a"] == (["b1", "n1"] if "--all" in choice else [])


def test_a_move_of_several_steps_keeps_that_order(node, channel, name):
    declare_filled(channel, name, "classic", delayed_delivery=True)
    declare(channel, f"{name}.to", "classic")
    send(channel, name, "last", headers={"k": "%08d" % 7, "x-delay": 3600000})
    flood(node, "n1", name, [7] * 17000)
    send(channel, name, "chosen", headers={"k": "%08d" % 7, "is": "it"})
    assert node.json("n1", "move_messages", name, f"{name}.to", "--header", "is=it")["removed"] == 1
    assert bodies(channel, f"{name}.to") == ["chosen"]
    assert node.json("n1", "move_messages", name, f"{name}.to", "--all")["removed"] == 17001
    deliveries = channel.consume(f"{name}.to", auto_ack=True)
    assert [next(deliveries)[2] for _ in range(17001)] == [b"%08d" % n for n in range(17000)] + [b"last"]


@pytest.mark.parametrize("header", ["correlation-id", "reply-to", "type", "app-id", "amqp-message-id"])
def test_a_stomp_header_that_becomes_a_property_is_a_key(node, channel, name, header):
    declare(channel, name, message_group_by=f"header:{header}")
    with Stomp(node.port("n1", "stomp")).connect() as stomp:
        for key in "aab":
            stomp.call("SEND", b"m", destination=f"/amq/queue/{name}", **{header: key})
    wait_for_ready(channel, name, 3)
    listed = node.json("n1", "list_message_groups", name)
    assert [(row["key"], row["ready"]) for row in listed] == [("a", 2), ("b", 1)]
    assert node.json("n1", "delete_messages", name, "--group", "a")["removed"] == 2


@pytest.mark.parametrize("key", [uuid.UUID("f81d4fae-7dec-11d0-a765-00a0c91e6bf6").bytes, bytes(16), False,
                                 {"id": 1}, "abcd", b"\xff" * 1000], ids=range(6))
def test_a_listed_key_chooses_its_group(node, channel, name, key):
    declare_filled(channel, name, "quorum", "a1 n1")
    for _ in range(2):
        channel.basic_publish("", name, "it", pika.BasicProperties(headers={"k": key}))
    listed = node.json("n1", "list_message_groups", name)[0]["key"]
    assert len(node.json("n1", "browse", name, "--group", listed)["messages"]) == 2
    assert node.json("n1", "delete_messages", name, "--group", listed)["removed"] == 2
    assert bodies(channel, name) == ["a1", "n1"]


def test_a_key_of_text_is_not_chosen_by_its_base64(node, channel, name):
    declare_filled(channel, name, "quorum", "a1")
    encoded = base64.b64encode(b"a").decode()
    assert node.json("n1", "delete_messages", name, "--group", encoded)["removed"] == 0


def test_a_key_that_was_cut_off_gets_a_warning(node, channel, name):
    declare_filled(channel, name, "quorum")
    send(channel, name, "a1", headers={"k": "a." * 1000})
    listed = node.json("n1", "list_message_groups", name)[0]["key"]
    for verb in "browse", "delete_messages":
        assert "give the whole key" in node.ctl("n1", verb, name, "--group", listed).stderr


@both_kinds
def test_a_resumed_mqtt_session_gets_its_unacknowledged_messages_first_and_in_their_order(kind):
    def connect(client):
        return Mqtt(node.port("n1", "mqtt"), client, clean=False, session_expiry=3600)

    def publish(client, words):
        with Mqtt(node.port("n1", "mqtt"), "sensor") as sensor:
            for word in words.split():
                sensor.publish(client, word.encode(), user=[] if word[0] == "n" else [("k", word[0])])

    def take(device, count):
        return " ".join(device.expect(PUBLISH).payload.decode() for _ in range(count))

    modes = {"ordered": {}, "fair": {"message-group-mode": "fair"}}
    orders = {}
    with mqtt_node(kind) as node:
        for mode, keys in modes.items():
            definition = {"message-group-by": "header:k"} | keys
            Api(node).put(f"policies/%2F/{mode}", {"pattern": mode, "definition": definition})
            with connect(mode) as device:
                device.subscribe(mode, 1)
                publish(mode, "a1")
                first = device.expect(PUBLISH)  # The queue now delivers, so the others form no backlog.
                publish(mode, "a2 n1 n2 b1")
                device.acknowledge(PUBACK, first.id)
                orders[mode] = take(device, 4) + " c1"
                device.disconnect()
            publish(mode, "c1")
            with connect(mode) as device:
                assert take(device, 5) == orders[mode]
        assert orders == {"ordered": "n1 n2 b1 a2 c1", "fair": "a2 n1 n2 b1 c1"}
        node.ctl("n1", "force_checkpoint")
        for command in "stop", "start", "await":
            node.do(command, "n1")
        for mode in modes:
            with connect(mode) as device:
                assert take(device, 5) == orders[mode]
