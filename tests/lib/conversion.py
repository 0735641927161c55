"""Sends messages with every property by each protocol, and describes how each protocol receives them.

It works with Warren and with RabbitMQ. A description maps a field's name to its value as text.
"""
import re
import socket
import struct
import time
from contextlib import ExitStack

import pika

import amqp10
import amqp10_client
import amqp_raw
import mqtt_raw
import stomp_raw
import stream_client

UUID = ("uuid", bytes(range(16)))
UUID_URN = "urn:uuid:00010203-0405-0607-0809-0a0b0c0d0e0f"
# A uuid or a char among them makes RabbitMQ close the connections of its other consumers.
VALUES = {
    "text": "t", "symbol": ("symbol", "s"), "flag": True, "ubyte": ("ubyte", 200), "short": ("short", -300),
    "int": ("int", -5), "uint": ("uint", 7), "long": -(1 << 40), "ulong": ("ulong", 1 << 41),
    "float": ("float", 1.5), "double": 0.25, "time": ("timestamp", 1700000000123),
    "binary": b"\xff", "null": None,
}
AMQP10 = {
    "every property": amqp10.message(
        b"body", [True, ("ubyte", 3), ("uint", 600000)], {"x-note": "n", "x-number": 4, "x-list": [1, "a"]},
        ["id", b"guest", "/queues/to", "subject", "/queues/a%20b", "correlation", ("symbol", "text/plain"),
         ("symbol", "gzip"), ("timestamp", 4102444800000), ("timestamp", 1700000000123), "group", ("uint", 3),
         "reply-group"], VALUES),
    "no property": amqp10.message(b"body"),
    "typed ids": amqp10.message(b"body", [False], properties=[
        UUID, None, None, None, "/exchanges/amq.topic/answers.a%20b", ("ulong", 9)]),
    "binary ids": amqp10.message(b"body", [True], properties=[
        b"\xff", None, None, None, "/exchanges/amq.direct/key", b"\0\xfe"]),
    "a uuid to correlate": amqp10.message(b"body", [True], properties=[*[None] * 5, UUID]),
    "a value": amqp10.message(None, [True], properties=[*[None] * 6, ("symbol", "text/plain")])
    + amqp10.section("amqp-value", "text"),
    "two sequences": amqp10.section("header", [True]) + amqp10.section("amqp-sequence", ["a"]) * 2,
    "two data sections and a footer": amqp10.message(b"one", [True]) + amqp10.section("data", b"two")
    + amqp10.section("footer", {("symbol", "x-signature"): b"s"}),
}
HEADERS = {
    "array": [1], "binary": ("x", b"\xff"), "byte": ("b", -3), "double": 0.25, "flag": True,
    "float": ("f", 1.5), "int": 5, "long": ("l", 1 << 40), "table": {"a": 1}, "text": "t",
    "time": ("T", 1700000000), "void": None, "x-note": "n", "x-reply-to-topic": "answers.a",
}
AMQP09 = {
    "every property": dict(
        content_type="text/plain", content_encoding="gzip", headers=HEADERS, delivery_mode=2, priority=3,
        correlation_id="correlation", reply_to="a b", expiration="600000", message_id="id",
        timestamp=1700000000, type="type", user_id="guest", app_id="app", cluster_id="cluster"),
    "no property": {},
    "transient": dict(delivery_mode=1, message_id=UUID_URN, headers={"x-correlation-id": b"\0\xfe"}),
}
MQTT = {
    "every property": dict(
        qos=1, format=1, expiry=600, content_type="text/plain", response_topic="answers/a b",
        correlation=b"correlation", user=[("z", "first"), ("x-note", "n"), ("a", "b"), ("z", "second")]),
    "no property": dict(qos=0),
    "binary correlation": dict(qos=1, correlation=b"\0\xfe"),
    "a uuid to correlate": dict(qos=1, correlation=UUID_URN.encode()),
    "not ASCII": dict(qos=1, content_type="tèxt", user=[("x-é", "a"), ("é", "b")]),
}
STOMP = {
    "every property": dict(
        content_type="text/plain", content_encoding="gzip", persistent="true", priority=3,
        correlation_id="correlation", reply_to="/queue/answers", expiration=600000, amqp_message_id="id",
        timestamp=1700000000, type="type", user_id="guest", app_id="app", text="a:b", x_note="n"),
    "no property": {},
}
MESSAGES = {"AMQP 0-9-1": AMQP09, "AMQP 1.0": AMQP10, "MQTT": MQTT, "STOMP": STOMP, "stream": AMQP10}
HEADER_FIELDS = ("durable", "priority", "ttl", "first-acquirer", "delivery-count")
PROPERTY_FIELDS = ("message-id", "user-id", "to", "subject", "reply-to", "correlation-id", "content-type",
                   "content-encoding", "absolute-expiry-time", "creation-time", "group-id", "group-sequence",
                   "reply-to-group-id")
TOPIC, KEY = "converted/here", "converted.here"


def typed(triple):
    _, kind, value = triple
    return f"{kind} [{', '.join(map(typed, value))}]" if kind in ("list", "map") else f"{kind} {value!r}"


def describe_amqp10(message):
    found, body = {}, []
    for section, triple in amqp10.sections(message):
        value = triple[2]
        if section in ("header", "properties"):
            names = HEADER_FIELDS if section == "header" else PROPERTY_FIELDS
            found |= {name: typed(item) for name, item in zip(names, value) if item[1] != "null"}
        elif section in ("message-annotations", "application-properties"):
            pairs = zip(value[::2], value[1::2])
            found |= {f"{section} {key[2].decode()}": typed(item) for key, item in pairs}
        else:
            body.append(f"{section} {typed(triple)}")
    return found | {"body": "; ".join(body)}


def describe_amqp09(method, header, body):
    coder, at = amqp_raw.Coder(""), 2
    found = {"exchange": repr(method["exchange"]), "routing key": repr(method["routing_key"]),
             "body": repr(body)}
    for bit, (name, kind) in enumerate(amqp_raw.PROPERTIES):
        if int.from_bytes(header[:2], "big") & 0x8000 >> bit:
            raw, found[name], at = coder.read_field(kind, header, at)
            while kind == "t" and raw:
                key, (text, end) = raw[1:1 + raw[0]].decode(), coder.read_value(raw, 1 + raw[0])
                found[f"header {key}"], raw = text, raw[end:]
    found.pop("headers", None)
    return found


def describe_mqtt(m):
    found = {"topic": m.topic, "qos": str(m.qos), "body": repr(m.payload)}
    found |= {name: repr(value) for name, value in m.properties.items() if name != "user"}
    for name, value in m.properties.get("user", []):
        found[f"user {name}"] = ", ".join(filter(None, [found.get(f"user {name}"), repr(value)]))
    if "expiry" in found:
        found["expiry"] = "at most 600" if 0 < m.properties["expiry"] <= 600 else found["expiry"]
    return found


def describe_stomp(frame):
    own = ("message-id", "ack", "subscription")
    found = {name: value for name, value in frame.headers.items() if name not in own}
    return found | {"body": repr(frame.body)}


def hide_clock(text, began):
    """Replaces a time of this run, in seconds or milliseconds."""
    return re.sub(r"\b(\d{10})(\d{3})?\b",
                  lambda m: "now" if began - 1 <= int(m[1]) <= time.time() + 1 else m[0], text)


class Amqp09:
    """pika cannot write or show every type of field."""

    def __init__(self, port, vhost, login=amqp_raw.GUEST):
        self.coder = amqp_raw.Coder("")
        self.socket = socket.create_connection(("127.0.0.1", port), 120)
        self.input = self.socket.makefile("rb")
        self.socket.sendall(amqp_raw.HEADER)
        self.read()
        self.call(0, "connection.start-ok", mechanism="PLAIN", response=login, locale="en_US")
        self.send(0, "connection.tune-ok", channel_max=1, frame_max=131072)
        self.call(0, "connection.open", virtual_host=vhost)
        self.call(1, "channel.open")
        self.call(1, "confirm.select")
        self.call(1, "basic.qos", prefetch_count=1000)

    def close(self):
        self.input.close()
        self.socket.close()

    def frame(self, kind, channel, payload):
        self.socket.sendall(struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce")

    def send(self, channel, name, **fields):
        self.frame(1, channel, self.coder.method(name, fields))

    def read(self):
        return self.input.read(struct.unpack(">BHI", self.input.read(7))[2] + 1)[:-1]

    def call(self, channel, name, **fields):
        self.send(channel, name, **fields)
        answer = self.coder.read_method(self.read())
        assert not answer[0].endswith(".close"), answer

    def publish(self, properties):
        self.send(1, "basic.publish", exchange="amq.topic", routing_key=KEY)
        self.frame(2, 1, struct.pack(">HHQ", 60, 0, 4) + self.coder.properties(properties))
        self.frame(3, 1, b"body")
        assert self.coder.read_method(self.read())[0] == "basic.ack"

    def receive(self):
        method, header = self.coder.read_method(self.read())[1], self.read()
        return describe_amqp09(method, header[12:], self.read() if any(header[4:12]) else b"")


class Clients:
    """A publisher of each protocol, and a consumer of each on a queue and on a stream."""

    def __init__(self, stack, ports, vhost, queue_type):
        self.stack, self.ports, self.vhost = stack, ports, vhost
        self.channel = stack.enter_context(
            pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", ports["amqp"], vhost))).channel()
        self.declare("converted-log", "stream")
        self.from_queue = {name: consume(self.declare(f"converted-{i}", queue_type), False)
                           for i, (name, consume) in enumerate(self.consumers().items())}
        self.from_queue["MQTT"] = self.consume_mqtt()
        self.from_stream = {name: consume("converted-log", True)
                            for name, consume in self.consumers().items()}
        self.from_stream["stream"] = self.consume_stream("converted-log")

    def declare(self, name, kind):
        self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
        self.stack.callback(self.channel.queue_delete, name)
        self.channel.queue_bind(name, "amq.topic", KEY)
        return name

    def amqp09(self):
        self.stack.callback((client := Amqp09(self.ports["amqp"], self.vhost)).close)
        return client

    def amqp10(self):
        client = self.stack.enter_context(amqp10_client.Client(self.ports["amqp"]))
        return client.open(f"vhost:{self.vhost}").begin()

    def mqtt(self):
        return self.stack.enter_context(mqtt_raw.Mqtt(self.ports["mqtt"], user=f"{self.vhost}:guest"))

    def stomp(self):
        return self.stack.enter_context(stomp_raw.Client(self.ports["stomp"])).connect(host=self.vhost)

    def stream(self):
        return self.stack.enter_context(stream_client.StreamClient(self.ports["stream"], vhost=self.vhost))

    # Each of these subscribes, and returns a function that describes the next message.

    def consumers(self):
        return {"AMQP 0-9-1": self.consume_amqp09, "AMQP 1.0": self.consume_amqp10,
                "STOMP": self.consume_stomp}

    def consume_amqp09(self, queue, is_stream):
        client = self.amqp09()
        arguments = {"x-stream-offset": "first"} if is_stream else {}
        client.call(1, "basic.consume", queue=queue, arguments=arguments)
        return client.receive

    def consume_amqp10(self, queue, is_stream):
        client = self.amqp10()
        first = amqp10_client.stream_filter("rabbitmq:stream-offset-spec", "first") if is_stream else None
        client.flow(client.receiver(f"/queues/{queue}", first), 0, 1000)
        return lambda: describe_amqp10(client.receive().message)

    def consume_stomp(self, queue, is_stream):
        client = self.stomp()
        client.call("SUBSCRIBE", destination=f"/amq/queue/{queue}", id=1, ack="client", prefetch_count=1000,
                    x_stream_offset="first" if is_stream else None)
        return lambda: describe_stomp(client.expect("MESSAGE"))

    def consume_mqtt(self):
        client = self.mqtt()
        assert client.subscribe(TOPIC, 1) == 1
        return lambda: describe_mqtt(client.receive())

    def consume_stream(self, name):
        client = self.stream()
        assert client.subscribe(1, name) == stream_client.Code.OK
        return lambda: describe_amqp10(client.next_chunk().messages[0][1])

    def publisher(self, protocol):
        """Returns a function that publishes one of the protocol's MESSAGES."""
        if protocol == "AMQP 0-9-1":
            return self.amqp09().publish
        if protocol == "AMQP 1.0":
            sender = (client := self.amqp10()).sender(f"/exchanges/amq.topic/{KEY}")
            return lambda message: client.publish(sender, message)
        if protocol == "MQTT":
            return lambda message, client=self.mqtt(): client.publish(TOPIC, b"body", **message)
        if protocol == "STOMP":
            client = self.stomp()
            return lambda message: client.call("SEND", b"body", destination=f"/topic/{KEY}", **message)
        assert (client := self.stream()).declare_publisher(1, "converted-log") == stream_client.Code.OK
        return lambda message: client.publish_entries(1, [(0, stream_client.simple_entry(message))])


def observe(ports, vhost, queue_type):
    """Returns {"PUBLISHER, MESSAGE, to CONSUMER [from a stream]": description}."""
    seen, began = {}, time.time()
    with ExitStack() as stack:
        clients = Clients(stack, ports, vhost, queue_type)
        for protocol, messages in MESSAGES.items():
            publish = clients.publisher(protocol)
            consumers = {} if protocol == "stream" else dict(clients.from_queue)
            consumers |= {f"{name} from a stream": receive for name, receive in clients.from_stream.items()}
            for name, message in messages.items():
                publish(message)
                for consumer, receive in consumers.items():
                    fields = {field: hide_clock(text, began) for field, text in sorted(receive().items())}
                    seen[f"{protocol}, {name}, to {consumer}"] = fields
    return seen
