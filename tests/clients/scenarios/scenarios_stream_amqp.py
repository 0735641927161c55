"""Scenarios for streams over AMQP 0-9-1, and for messages that change from one protocol to the other."""
import time

import amqp10
from protocol_scenarios import scenario
from stream_client import GZIP, simple_entry, sub_batch
from stream_recorder import Recorder

STREAM = {"x-queue-type": "stream"}
UUID = "urn:uuid:00112233-4455-6677-8899-aabbccddeeff"
HEADER_VALUES = {
    "bool": True, "byte": ("b", -1), "ubyte": ("B", 200), "short": ("s", -2), "ushort": ("u", 3),
    "int": ("I", -4), "int2": ("I", 1000), "uint": ("i", 5), "uint0": ("i", 0), "long": ("l", 6),
    "long2": ("l", 1 << 40), "float": ("f", 1.5), "double": 2.5, "text": "ä", "not-utf8": b"\xff",
    "nul": b"a\0b", "time": ("T", 1700000000), "void": None,
}
NESTED_VALUES = {"array": [1, "two"], "table": {"inner": {"deep": [True]}}}
AMQP10_VALUES = {
    "null": None, "bool": True, "ubyte": ("ubyte", 1), "ushort": ("ushort", 2), "uint": ("uint", 3),
    "ulong": ("ulong", 4), "byte": ("byte", -5), "short": ("short", -6), "int": ("int", -7), "long": -8,
    "float": ("float", 1.5), "double": 2.5, "time": ("timestamp", 1700000000999), "binary": b"\xff",
    "string": "text", "symbol": ("symbol", "name"), "list": [1, "two"], "map": {"key": [None]},
    "array": ("array", [("int", 1), ("int", 2)]),
}


def declared(b, confirms=True):
    c = b.login(capabilities={"consumer_cancel_notify": True})
    c.call(1, "queue.declare", queue="s~", durable=True, arguments=STREAM)
    if confirms:
        c.hush(lambda: c.call(1, "confirm.select"))
    return c


def consumer(b, prefetch=100, **arguments):
    c = b.login(capabilities={"consumer_cancel_notify": True})
    c.hush(lambda: c.call(1, "basic.qos", prefetch_count=prefetch))
    c.call(1, "basic.consume", queue="s~", consumer_tag="c",
           arguments={"x-stream-" + key.replace("_", "-"): value for key, value in arguments.items()})
    return c


def receive(c, count):
    for _ in range(count):
        c.recv()


def stream_writer(b):
    writer = Recorder(b)
    writer.create("s~")
    writer.declare_publisher(0, "s~")
    return writer.client


def write_entries(writer, entries):
    for entry in entries:
        writer.publish_entries(0, [(0, entry)])
        writer.wait_confirms(1)


@scenario
def stream_amqp_refusals(b):
    declared(b)
    for prefetch, method, fields in (
            (0, "basic.consume", {}), (1, "basic.consume", {"no_ack": True}), (0, "basic.get", {}),
            (0, "queue.purge", {}),
            (1, "basic.consume", {"arguments": {"x-priority": 1}})):
        c = b.login()
        c.call(1, "basic.qos", prefetch_count=prefetch)
        c.call(1, method, queue="s~", **fields)
    for offset in ("abc", "1x", ""):
        consumer(b, offset=offset)


@scenario
def stream_amqp_offsets(b):
    declared(b)
    b.login().fill("s~", b"zero", b"one", b"two")
    now = int(time.time())
    for offset, count in (("first", 3), ("last", 1), ("next", 0), (1, 2), (("B", 2), 1), (("l", 3), 0),
                          (("T", 1), 3), ("1h", 3), ("5m", 3), ("1Y", 3), (("T", 4000000000), 0)):
        c = consumer(b, offset=offset)
        receive(c, count) if count else c.silence(0.2)
        c.close()
    b.note("a minute ago; no offset")
    c = b.login()
    c.call(1, "basic.qos", prefetch_count=1)
    c.hush(lambda: c.call(1, "basic.consume", queue="s~", consumer_tag="c",
                          arguments={"x-stream-offset": ("T", now - 60)}))
    c.recv()
    c = consumer(b)
    c.fill("s~", b"three")
    c.recv()


@scenario
def stream_amqp_settling(b):
    declared(b)
    b.login().fill("s~", *(b"m%d" % n for n in range(8)))
    c = consumer(b, prefetch=2, offset="first")
    receive(c, 2)
    c.silence(0.2)
    c.send(1, "basic.ack", delivery_tag=2, multiple=True)
    receive(c, 2)
    c.send(1, "basic.nack", delivery_tag=3, requeue=True)
    c.recv()
    c.send(1, "basic.reject", delivery_tag=4)
    c.recv()
    c.call(1, "basic.cancel", consumer_tag="c")
    c.send(1, "basic.ack", delivery_tag=6, multiple=True)
    c.silence(0.2)
    c = consumer(b)
    other = b.login()
    other.hush(lambda: other.call(1, "queue.delete", queue="s~"))
    c.recv()


@scenario
def stream_amqp_filters(b):
    c = declared(b)
    for value in ("a", "b", None, "c", "a"):
        props = {"headers": {"x-stream-filter-value": value}} if value else {}
        c.fill("s~", str(value).encode(), props=props)
    receive(consumer(b, offset="first", filter="a"), 2)
    receive(consumer(b, offset="first", filter=["a", "c"]), 3)
    receive(consumer(b, offset="first", filter="a", match_unfiltered=True), 3)
    reader = Recorder(b)
    reader.subscribe(0, "s~", properties={"filter.0": "c"})
    reader.read(1)


@scenario
def stream_amqp_written(b):
    """What RabbitMQ drops or changes, and Warren keeps, is in tests/streams/test_stream_headers.py."""
    c = declared(b)
    c.call(1, "exchange.declare", exchange="x~", type="fanout")
    c.call(1, "queue.bind", queue="s~", exchange="x~")
    everything = {
        "content_type": "text/plain", "content_encoding": "gzip", "delivery_mode": 2, "priority": 3,
        "correlation_id": "related", "reply_to": "a b/ä-_.", "expiration": "60000", "message_id": "id",
        "timestamp": 1700000000, "type": "kind", "user_id": "guest", "app_id": "app",
    }
    messages = [
        ({}, b""), (everything, b"body"), ({"delivery_mode": 1, "priority": 0, "headers": {}}, bytes(300)),
        ({"message_id": UUID, "correlation_id": UUID}, b"m"),
        ({"headers": HEADER_VALUES}, b"m"),
        ({"headers": {f"x-{k}": v for k, v in (HEADER_VALUES | NESTED_VALUES).items()}}, b"m"),
        ({"headers": {"CC": ["copy"], "BCC": ["blind"], "long": "t" * 5000, "edge": "t" * 255}}, b"m"),
        ({"headers": {"x-stream-offset": 77}}, b"m"),
        ({"type": "amqp-1.0"}, amqp10.section("amqp-value", "text")),
    ]
    c.is_quiet = True
    for props, body in messages:
        # Warren stores headers sorted by key. The order of a map's entries has no meaning.
        if "headers" in props:
            props["headers"] = dict(sorted(props["headers"].items()))
        c.publish("x~", "key", body, props)
        c.recv()
    reader = Recorder(b)
    reader.subscribe(0, "s~")
    for _ in messages:
        for _, message in reader.client.next_chunk().messages:
            b.note(amqp10.show(message).replace(b.coder.mark, "~"))
    receive(consumer(b, offset="first"), len(messages))
    b.lines[:] = [line.replace("t" * 250, "t*250 ") for line in b.lines]


@scenario
def stream_amqp_read(b):
    properties = [("ulong", 7), b"user", "to", "subject", "/queues/a%20b", ("uuid", bytes(range(16))),
                  ("symbol", "text/plain"), ("symbol", "gzip"), ("timestamp", 5),
                  ("timestamp", 1700000000999), "group", ("uint", 1), "reply-group"]
    data = amqp10.section("data", b"part ")
    messages = [
        amqp10.message(b""), amqp10.message(b"m", header=[True, ("ubyte", 5), ("uint", 1000)]),
        amqp10.message(b"m", header=[False]), amqp10.message(b"m", header=[]),
        amqp10.message(b"m", properties=properties),
        amqp10.message(b"m", properties=[b"\1\2", b"\xff", None, None, "plain", "c" * 256]),
        amqp10.message(b"m", properties=[None, None, None, None, "/queues/%zz"]),
        amqp10.message(b"m", application_properties=AMQP10_VALUES | {"k" * 256: 1, "x-stream-offset": 9}),
        amqp10.message(b"m", application_properties={"x-both": "property"}, annotations={
            "x-own": 1, "x-exchange": "e", "x-routing-key": "k", "x-cc": ["copy"],
            "x-both": "annotation", "x-basic-type": "kind",
            "x-opt-rabbitmq-received-time": ("timestamp", 5)}),
        amqp10.message(b"m", annotations={"x-basic-delivery-mode": ("ubyte", 2), "x-basic-expiration": "5",
                                          "x-basic-priority": ("ubyte", 4)}),
        data + data + amqp10.section("footer", {("symbol", "x-sum"): 1}),
        amqp10.section("amqp-value", "text"), amqp10.section("amqp-sequence", [1]),
    ]
    write_entries(stream_writer(b), map(simple_entry, messages))
    receive(consumer(b, offset="first"), len(messages))


@scenario
def stream_amqp_sub_batches(b):
    three = [amqp10.message(b"m%d" % n) for n in range(3)]
    write_entries(stream_writer(b), [sub_batch(three), sub_batch(three, GZIP), simple_entry(three[0])])
    c = consumer(b, prefetch=1, offset=1)
    for tag in (1, 2, 3):
        c.recv()
        c.send(1, "basic.ack", delivery_tag=tag)
