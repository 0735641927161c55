"""Messages pass between every pair of protocols as they do through RabbitMQ 4.3 (conversion.md).

record_conversion.py records RabbitMQ's results in conversion.json.
"""
import json
from contextlib import ExitStack, closing
from pathlib import Path

import pika
import pytest

import amqp10
import conversion
from amqp10_client import Client, split, stream_filter
from mqtt_raw import Mqtt
from waiting import wait_until
from warren import Cluster

RECORDED = json.loads(Path(__file__).with_name("conversion.json").read_text())
ORIGINAL = "message-annotations x-opt-warren-original"
NESTED = "message-annotations x-opt-nested-headers"
FIRST = stream_filter("rabbitmq:stream-offset-spec", "first")
# A decoder and an encoder would change these: a symbolic descriptor, wide forms of small values, a decimal,
# a NaN with a payload, trailing nulls and a footer.
BARE = (b"\0" + amqp10.encode(("symbol", "amqp:properties:list")) + amqp10.encode([("ulong", 1), None, None])
        + amqp10.section("application-properties", {
            "z": ("raw", b"\xb1\0\0\0\1z"), "decimal": ("decimal32", b"1234"), "char": ("char", 0xE9),
            "nan": ("raw", b"\x72\x7f\xc0\0\1"), "uuid": conversion.UUID})
        + amqp10.section("amqp-sequence", [("uint", 0)]) * 2
        + amqp10.section("footer", {("symbol", "x-signature"): b"signed"}))


@pytest.fixture(scope="module")
def node():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as running:
        yield running


def with_intended_differences(case, fields):
    """What Warren gives where RabbitMQ gave `fields`. The manual lists each of these."""
    publisher, message, consumer = case.split(", ")
    fields = {name: text for name, text in fields.items() if name.split()[-1] != "receipt"}
    if consumer.startswith("to STOMP"):
        if fields.get("persistent") == "1":
            fields["persistent"] = "false"
        if message == "every property" and publisher == "AMQP 0-9-1":
            fields |= {"flag": "true", "byte": "-3"}
        if message == "every property" and publisher in ("AMQP 1.0", "stream"):
            fields |= {"flag": "true", "ubyte": "200", "short": "-300", "uint": "7"}
        fields = {name: text for name, text in fields.items() if "\0" not in text}
    if (publisher, message) == ("AMQP 0-9-1", "every property"):
        if consumer.startswith("to AMQP 1.0"):
            fields[NESTED] = "map [symbol b'array', list [int 1], symbol b'table', map [symbol b'a', int 1]]"
        if consumer == "to AMQP 0-9-1 from a stream":  # It gets what it would from a queue.
            fields |= RECORDED[case.removesuffix(" from a stream")]
        if consumer == "to STOMP from a stream":
            del fields["binary"]
    if message == "every property" and publisher == "MQTT" and consumer == "to STOMP from a stream":
        fields["x-correlation-id"] = "correlation"
    if (publisher, message) == ("MQTT", "not ASCII"):
        fields |= {"to STOMP": {"content-type": "tèxt"},
                   "to AMQP 0-9-1": {"content_type": "'tèxt'"}}.get(consumer, {})
    return fields


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_every_pair_of_protocols_converts_as_recorded(node, queue_type):
    ports = {kind: node.port("n1", kind) for kind in ("amqp", "stream", "mqtt", "stomp")}
    seen = conversion.observe(ports, "/", queue_type)
    assert seen.keys() == RECORDED.keys()
    for case, fields in seen.items():
        is_inexact = case.startswith(("MQTT", "AMQP 0-9-1, every property"))
        if is_inexact and case.endswith("to stream from a stream"):
            del fields[ORIGINAL]
        assert fields == with_intended_differences(case, RECORDED[case]), case


def declare(channel, name, kind, **arguments):
    arguments = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
    channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind, **arguments})


def receive(client, queue):
    client.flow(client.receiver(f"/queues/{queue}", FIRST), 0, 1)
    return client.receive()


def test_the_bare_message_survives_dead_lettering_and_a_restore_in_every_queue_type(node, tmp_path):
    kinds = ("classic", "quorum", "stream")
    sources = {"rejected": ("classic", {}), "expired": ("quorum", {"message_ttl": 0}),
               "kept": ("quorum", {"dead_letter_strategy": "at-least-once", "overflow": "reject-publish"})}
    targets = [f"{source}-{kind}" for source in ("published", *sources) for kind in kinds]
    with node.connect("n1") as amqp, Client(node.port("n1")).open().begin() as c:
        channel = amqp.channel()
        for target in targets:
            source, kind = target.split("-")
            declare(channel, target, kind)
            channel.queue_bind(target, "amq.direct", source)
        for source, (kind, more) in sources.items():
            declare(channel, source, kind, dead_letter_exchange="amq.direct", **more)
        for address in ("/exchanges/amq.direct/published", *(f"/queues/{source}" for source in sources)):
            assert c.publish(c.sender(address), amqp10.section("header", [True]) + BARE).name == "accepted"
        for source in ("rejected", "kept"):
            c.settle(receive(c, source), "rejected")
        for target in targets:
            wait_until(lambda: node.queue_row("n1", target, "messages")["messages"] == 1, f"{target} to fill")

    def check():
        with Client(node.port("n1")).open().begin() as c:
            for target in targets:
                _, annotations, bare = split(receive(c, target).message)
                assert bare == BARE, target
                assert (b"x-opt-deaths" in annotations) != target.startswith("published"), target
                assert (b"x-stream-offset" in annotations) == target.endswith("stream"), target

    check()
    with closing(conversion.Amqp09(node.port("n1"), "/")) as old:  # A table has no place for the uuid.
        old.call(1, "basic.consume", queue="published-classic")
        assert old.receive()["header z"] == "S:'z'"
        old.call(0, "connection.close")
    node.ctl("n1", "backup", tmp_path / "backup")
    with node.connect("n1") as amqp:
        for target in targets:
            amqp.channel().queue_delete(target)
    node.ctl("n1", "restore", tmp_path / "backup", "--keep-existing")
    check()


def test_a_reply_finds_its_way_between_mqtt_and_amqp_1_0_even_from_a_dead_letter(node):
    with ExitStack() as stack:
        channel = stack.enter_context(node.connect("n1")).channel()
        declare(channel, "late", "classic")
        declare(channel, "requests", "classic", message_ttl=0, dead_letter_exchange="",
                dead_letter_routing_key="late")
        channel.queue_bind("requests", "amq.topic", "ask")
        asker = stack.enter_context(Mqtt(node.port("n1", "mqtt")))
        asker.subscribe("to/me", 1)
        asker.publish("ask", b"question", response_topic="to/me", correlation=b"\xff")
        c = stack.enter_context(Client(node.port("n1"))).open().begin()
        request = dict(amqp10.sections(split(receive(c, "late").message)[2]))["properties"][2]
        address, correlation = request[4][2].decode(), request[5][2]
        reply = amqp10.message(b"answer", properties=[*[None] * 5, correlation],
                               application_properties={"id": conversion.UUID, "list": [1]})
        assert c.publish(c.sender(address), reply).name == "accepted"
        m = asker.receive()
        assert (m.topic, m.payload) == ("to/me", b"answer")
        assert m.properties == {"correlation": b"\xff", "user": [("id", conversion.UUID_URN)]}


@pytest.mark.parametrize("kind", ["classic", "stream"])
def test_an_encoded_body_cannot_bring_a_user_id_along(node, kind):
    """The type amqp-1.0 says that the body is AMQP 1.0 sections, which are then passed on as they are."""
    honest = amqp10.section("amqp-value", "text") + amqp10.section("footer", {("symbol", "x-sum"): b"1"})
    forged = amqp10.section("amqp-value", "text") + amqp10.section("properties", [None, b"admin"])
    queue = f"encoded-{kind}"
    with node.connect("n1") as connection, Client(node.port("n1")).open().begin() as client:
        channel = connection.channel()
        declare(channel, queue, kind)
        for body in (honest, forged):
            channel.basic_publish("", queue, body, pika.BasicProperties(type="amqp-1.0"))
        client.flow(client.receiver(f"/queues/{queue}", FIRST), 0, 2)
        assert split(client.receive().message)[2].endswith(honest)
        bare = split(client.receive().message)[2]
        assert "amqp-value" not in dict(amqp10.sections(bare)) and amqp10.body(bare) == forged
