"""What only the broker may write is removed at every entry (conversion.md, "Reserved names")."""
import select
import socket
import struct
import threading
from contextlib import contextmanager

import pytest

import amqp10
import stomp_raw
from amqp10_client import Client, split
from http_api import path
from mqtt_raw import Mqtt
from shovels import ShovelSite
from stream_client import simple_entry, sub_batch
from stream_testing import connect
from waiting import wait_until
from warren import Cluster

ORIGINAL = "x-opt-warren-original"
# As a stream keeps an MQTT message (docs/internals/formats.md), with a payload of its own.
OWN_HEADER = struct.pack("<BBIQQQQH", 1, 0, 0, 0, 0, 0, 0, 4) + b"door"
FORGERY = {("symbol", ORIGINAL): struct.pack("<BI", 2, len(OWN_HEADER)) + OWN_HEADER + b"\1forged"}
NESTED = ("symbol", "x-opt-nested-headers")
KEPT = {("symbol", "x-kept"): "yes"}
PLAIN = amqp10.section("data", b"true")
FORGED = amqp10.section("message-annotations", FORGERY | KEPT) + PLAIN


@pytest.fixture(scope="module")
def site():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as cluster:
        wait_until(lambda: Mqtt(cluster.port("n1", "mqtt")).connack.reason == 0, "MQTT")
        yield ShovelSite(cluster, "/")


@pytest.fixture
def client(site):
    with Client(site.broker.port("n1")).open().begin() as opened:
        yield opened


@pytest.fixture(params=[0, 1], ids=["qos0", "qos1"])
def subscriber(site, request):
    with Mqtt(site.broker.port("n1", "mqtt")) as opened:
        opened.subscribe("door", request.param)
        yield opened


def expect_true_payload(subscriber):
    message = subscriber.receive()
    assert message.payload == b"true" and ("x-kept", "yes") in message.properties["user"]


def shovel_to_mqtt(site, queue, **keys):
    site.shovel(queue, **site.side("src", "local", queue), dest_protocol="local", dest_uri=site.local,
                dest_exchange="amq.topic", dest_exchange_key="door", **keys)


def test_a_transfer(client, subscriber):
    assert client.publish(client.sender("/exchanges/amq.topic/door"), FORGED).name == "accepted"
    expect_true_payload(subscriber)


def test_a_modified_outcome(site, client, subscriber, request):
    queue = f"modified-{request.node.callspec.id}"
    site.queue(queue, dead_letter_exchange="amq.topic", dead_letter_routing_key="door")
    client.publish(client.sender(f"/queues/{queue}"), amqp10.section("header", [True]) + PLAIN)
    client.flow(client.receiver(f"/queues/{queue}"), 0, 1)
    client.settle(client.receive(), "modified", False, True, FORGERY | KEPT)
    expect_true_payload(subscriber)


def test_a_consumer_cannot_write_what_the_broker_says_about_a_message(site, client):
    names = ["x-cc", "x-opt-deaths", "x-first-death-queue", "x-basic-type", "x-received-from", "x-routed-by",
             "x-opt-mqtt-client-id", "x-original-exchange", "x-opt-shovel-name", "x-correlation-id"]
    site.queue("rewritten")
    client.publish(client.sender("/queues/rewritten"), PLAIN)
    client.flow(client.receiver("/queues/rewritten"), 0, 2)
    client.settle(client.receive(), "modified", False, False, {("symbol", n): "forged" for n in names} | KEPT)
    annotations = split(client.receive().message)[1]
    assert annotations[b"x-kept"] == b"yes" and b"forged" not in annotations.values()


def test_a_consumer_cannot_add_headers_through_the_annotation_for_nested_ones(site, client):
    site.queue("added", dead_letter_exchange="", dead_letter_routing_key="added-dead")
    site.queue("added-dead")
    client.publish(client.sender("/queues/added"), PLAIN)
    client.flow(client.receiver("/queues/added"), 0, 1)
    client.settle(client.receive(), "modified", False, True, {NESTED: {"tenant": "forged"}} | KEPT)
    [(_, properties, _)] = site.take("added-dead", b"true")
    assert properties.headers["x-kept"] == "yes" and "forged" not in str(properties.headers)


def test_nested_headers_bring_no_routing_keys_and_no_reserved_names(site, client):
    """A link would route by CC and BCC, which nobody has checked against the publisher's permissions."""
    site.queue("nested")
    nested = {"CC": ["other"], "BCC": ["other"], ORIGINAL: ["forged"], "x-death": [{}], "kept": ["yes"]}
    annotations = amqp10.section("message-annotations", {NESTED: nested})
    client.publish(client.sender("/queues/nested"), annotations + PLAIN)
    [(_, properties, _)] = site.take("nested", b"true")
    assert properties.headers == {"kept": ["yes"]}


@pytest.mark.parametrize("entry", [simple_entry(FORGED), sub_batch([FORGED])], ids=["message", "sub-batch"])
def test_the_stream_protocol(site, subscriber, entry, request):
    stream = request.node.callspec.id
    with connect(site.broker) as publisher:
        publisher.create(stream)
        publisher.declare_publisher(0, stream)
        publisher.publish_entries(0, [(1, entry)])
        publisher.wait_confirms(1)
    shovel_to_mqtt(site, stream, src_consumer_args={"x-stream-offset": "first"})
    expect_true_payload(subscriber)


DISGUISED = ORIGINAL.replace("warren", "rabbit")


@contextmanager
def other_broker(port):
    """Stands for a broker that keeps any name: it is the node behind a proxy that takes the disguise off."""
    def serve():
        with listener.accept()[0] as link, socket.create_connection(("127.0.0.1", port)) as node:
            while True:
                [source, *_] = select.select([link, node], [], [])[0]
                if not (data := source.recv(65536)):
                    return
                if source is node:
                    forged.append(DISGUISED.encode() in data)
                    link.sendall(data.replace(DISGUISED.encode(), ORIGINAL.encode()))
                else:
                    node.sendall(data)

    forged = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield listener.getsockname()[1]
    assert any(forged)


@pytest.mark.parametrize("protocol", ["amqp10", "amqp091"])
def test_the_remote_source_of_a_link(site, client, subscriber, protocol, request):
    queue, port = f"remote-{request.node.callspec.id}", site.broker.port("n1")
    site.queue(queue)
    [forgery] = FORGERY.values()
    if protocol == "amqp10":
        annotations = amqp10.section("message-annotations", {("symbol", DISGUISED): forgery} | KEPT)
        client.publish(client.sender(f"/queues/{queue}"), annotations + PLAIN)
    else:
        site.publish("", queue, b"true", headers={DISGUISED: forgery, "x-kept": "yes"})
    site.queue(f"{queue}-copy", "amq.topic", "door")
    with other_broker(port) as other_port:
        source = site.side("src", protocol, queue)
        source["src_uri"] = source["src_uri"].replace(str(port), str(other_port))
        site.shovel(queue, **source, dest_protocol="local", dest_uri=site.local, dest_exchange="amq.topic",
                    dest_exchange_key="door")
        expect_true_payload(subscriber)
        client.flow(client.receiver(f"/queues/{queue}-copy"), 0, 1)
        assert ORIGINAL.encode() not in client.receive().message
        site.delete("parameters", "shovel", "/", queue)
    site.delete("queues", "/", f"{queue}-copy")


def test_an_mqtt_message_keeps_its_original_through_a_stream(site):
    site.queue("kept", "amq.topic", "in", kind="stream")
    with Mqtt(site.broker.port("n1", "mqtt")) as mqtt:
        mqtt.subscribe("door", 0)
        mqtt.publish("in", b"true", user=[("b", "1"), ("a", "2"), ("b", "3")])
        shovel_to_mqtt(site, "kept", src_consumer_args={"x-stream-offset": "first"})
        assert mqtt.receive().properties["user"] == [("b", "1"), ("a", "2"), ("b", "3")]


def test_headers_of_the_other_protocols(site):
    headers = {ORIGINAL: "forged", "x-kept": "yes"}
    site.queue("headers", "amq.topic", "headers")
    site.publish("", "headers", b"", headers=headers)
    site.api.request("POST", path("exchanges", "/", "amq.topic", "publish"), {
        "routing_key": "headers", "payload": "", "payload_encoding": "string",
        "properties": {"headers": headers}})
    with stomp_raw.Client(site.broker.port("n1", "stomp")).connect() as stomp:
        stomp.call("SEND", destination="/topic/headers", **headers)
    with Mqtt(site.broker.port("n1", "mqtt")) as mqtt:
        mqtt.publish("headers", b"last", user=list(headers.items()))
    taken = site.take("headers", b"last")
    assert [properties.headers for _, properties, _ in taken] == [{"x-kept": "yes"}] * 4
