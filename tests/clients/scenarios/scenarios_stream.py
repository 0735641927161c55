"""Scenarios for the stream protocol. streams.md lists where Warren answers otherwise on purpose."""
import struct

import amqp10
from protocol_scenarios import scenario
from stream_client import (
    GZIP,
    Chunk,
    Code,
    ConsumerUpdate,
    Heartbeat,
    Key,
    MetadataUpdate,
    StreamClient,
    frame,
    simple_entry,
    string,
    sub_batch,
)
from stream_recorder import Recorder
from waiting import wait_until

SINGLE_ACTIVE = {"single-active-consumer": "true", "name": "app"}


def started(b, **login):
    """A connection with the stream "s~" and publisher 0 for it."""
    c = Recorder(b, **login)
    c.create("s~")
    c.declare_publisher(0, "s~")
    return c


def before_authentication(b):
    c = Recorder(b, login=False)
    c.client.peer_properties()
    c.client.sasl_handshake()
    return c


@scenario
def stream_handshake(b):
    c = Recorder(b, login=False)
    code, properties = c.client.peer_properties({"product": "test"})
    b.note(f"{code!r} {sorted(properties)} {properties['product']} {properties['version'][:4]}")
    code, mechanisms = c.client.sasl_handshake()
    b.note(f"{code!r} {sorted(mechanisms)}")
    c.authenticate()
    c.tune()
    c.open()
    b.note(f"{sorted(c.client.advertised)} {c.client.advertised['advertised_port'] == str(b.stream_port)}")
    c.command_versions()
    c.authenticate()
    c.close()
    c.wait()
    for response, mechanism in ((b"", "NOPE"), (b"\0guest", "PLAIN"), (b"\0guest\0wrong", "PLAIN")):
        c = before_authentication(b)
        c.authenticate(response, mechanism)
        c.wait()
    before_authentication(b).authenticate(b"", "ANONYMOUS")


@scenario
def stream_handshake_mistakes(b):
    c = before_authentication(b)
    c.authenticate()
    c.tune()
    c.open("nope")
    c.wait()
    b.note("commands out of order")
    before_authentication(b).open()
    before_authentication(b).create("s~")
    Recorder(b, login=False).open()
    b.note("a large frame before open")
    Recorder(b, login=False).peer_properties({"large": "x" * 9000})
    b.note("another mechanism on an open connection")
    c = Recorder(b)
    c.authenticate(b"", "ANONYMOUS")
    c.wait()


@scenario
def stream_bad_frames(b):
    correlation = struct.pack(">I", 7)
    for data in (frame(99, correlation), frame(Key.DELETE, correlation + b"\0\x09short"),
                 frame(Key.DELETE, correlation + string("s") + b"!"), frame(Key.HEARTBEAT, b"!"),
                 frame(Key.DELETE, correlation + string("s"), version=2), frame(Key.CREDIT, b"\1"),
                 frame(Key.OPEN, correlation + string("/")), frame(Key.PUBLISH_CONFIRM, bytes(5)),
                 b"\0\0\0\2\0\1", struct.pack(">IHH", 2 << 20, Key.PUBLISH, 1)):
        c = Recorder(b)
        c.send_bytes(data)
        c.wait()
        c.send(Key.CLOSE | 0x8000, struct.pack(">IH", 1, Code.OK))
        c.wait()
    c = started(b, frame_max=10000)
    c.write(0, 1, [bytes(9900)])
    c.publish(0, 2, [bytes(10000)])
    c.wait()


@scenario
def stream_heartbeats(b):
    c = Recorder(b, heartbeat=1)
    c.wait(Heartbeat)
    b.note("the client stays silent")
    try:
        while isinstance(c.client.wait(), Heartbeat):
            pass
    except ConnectionError:
        b.note("closed")


@scenario
def stream_create_and_delete(b):
    c = Recorder(b)
    for name in ("s~", "s~", "", "amq.s~", "line\n~"):
        c.create(name)
    c.create("s~", {"max-age": "1h"})
    for number, arguments in enumerate((
            {"max-age": "7D"}, {"max-length-bytes": 100000},
            {"stream-max-segment-size-bytes": 10000}, {"stream-max-segment-size-bytes": 4 << 30},
            {"initial-cluster-size": 1}, {"initial-cluster-size": 0}, {"queue-leader-locator": "balanced"},
            {"queue-leader-locator": "least-leaders"}, {"queue-leader-locator": "nope"},
            {"stream-filter-size-bytes": 32}, {"stream-filter-size-bytes": 15})):
        if c.create(f"a{number}~", arguments) == Code.OK:
            c.create(f"a{number}~", arguments)
            c.delete(f"a{number}~")
    b.login().declare("q~")
    c.create("q~")
    c.delete("q~")
    c.declare_publisher(0, "q~")
    c.subscribe(0, "q~")
    for name, found in sorted(c.client.metadata(*c.named(["s~", "q~", "none~", "line~"])).items()):
        b.note(f"{c.shown(name)}: {found.code!r}, {'a' if found.leader else 'no'} leader")
    c.metadata()
    c.stats("s~")
    c.stats("none~")
    c.delete("s~")
    c.delete("s~")


@scenario
def stream_deleted_in_use(b):
    c = started(b)
    c.subscribe(0, "s~")
    other = Recorder(b)
    other.declare_publisher(3, "s~")
    c.delete("s~")
    c.wait()
    other.wait()
    other.publish(3, 1, [b"late"])
    other.wait()
    c.unsubscribe(0)
    c.delete_publisher(0)
    c.poll(MetadataUpdate)


@scenario
def stream_publishers(b):
    c = started(b)
    c.declare_publisher(0, "s~")
    c.declare_publisher(1, "none~")
    c.declare_publisher(1, "s~", "r" * 256)
    c.declare_publisher(1, "s~", "r" * 255)
    c.declare_publisher(2, "s~", "r" * 255)
    c.delete_publisher(1)
    c.delete_publisher(1)
    c.publish(9, 5, [b"a", b"b"])
    c.wait()
    c.write(0, 7, [b"a", b"b"])
    c.write(0, 7, [b"same id, no reference"])
    c.publish_entries(0, [])
    c.stats("s~")
    b.note(str({c.client.declare_publisher(n, c.named("s~")) for n in range(1, 256)}))
    c.declare_publisher(0, "none~")


@scenario
def stream_deduplication(b):
    c = started(b)
    c.query_sequence("p", "s~")
    c.query_sequence("p", "none~")
    c.declare_publisher(1, "s~", "p")
    c.write(1, 0, [b"zero"])
    c.write(1, 0, [b"zero again"])
    c.write(1, 5, [b"five"])
    c.write(1, 3, [b"three"])
    c.query_sequence("p", "s~")
    other = Recorder(b)
    other.declare_publisher(0, "s~", "p")
    other.write(0, 5, [b"five again"])
    other.write(0, 6, [b"six"])
    c.query_sequence("p", "s~")
    c.subscribe(0, "s~")
    c.read(3)


@scenario
def stream_sub_batches(b):
    c = started(b)
    two = [amqp10.message(b"a"), amqp10.message(b"b")]
    for number, compression in enumerate((0, GZIP, 2, 3, 4)):
        c.client.publish_entries(0, [(number, sub_batch(two, compression))])
        c.wait()
    for entry in (sub_batch(two, 5), sub_batch(two, 7), sub_batch(two, count=0), sub_batch(two, count=100),
                  sub_batch(two, GZIP, uncompressed_size=1 << 30), sub_batch([], 2, 1, 10)):
        c.client.publish_entries(0, [(10, entry), (11, simple_entry(two[0]))])
        c.wait()
    c.subscribe(0, "s~", 3)
    c.read(8)


@scenario
def stream_subscriptions(b):
    c = started(b)
    c.subscribe(0, "none~")
    for offset in ("first", "last", "next", 5):
        c.resolve_offset("s~", offset)
    for number in range(3):
        c.write(0, number, [b"m%d" % number])
    for offset in ("first", "last", "next", 1, 3, 99, ("timestamp", 1), ("timestamp", 1 << 50)):
        c.resolve_offset("s~", offset)
        c.subscribe(1, "s~", offset, credit=1)
        c.wait(Chunk) if offset in ("first", "last", 1, ("timestamp", 1)) else c.poll(Chunk)
        c.unsubscribe(1)
    c.resolve_offset("none~", "first")
    c.unsubscribe(1)
    c.credit(1)
    c.wait()
    c.subscribe(1, "s~", credit=0)
    c.subscribe(1, "s~")
    if not b.is_for_3:
        c.subscribe(2, "s~", properties={"name": "n" * 256})
    c.poll(Chunk)
    c.credit(1, 2)
    c.wait(Chunk)
    c.wait(Chunk)
    c.poll(Chunk)
    b.note("version 2 of deliver; a subscription without its properties")
    c = Recorder(b)
    c.client.command_versions()
    b.note(repr(c.client.request(Key.SUBSCRIBE, b"\0" + string(c.named("s~")) + b"\0\1\0\1").code()))
    c.wait(Chunk)
    b.note(str({c.client.subscribe(n, c.named("s~"), "next") for n in range(1, 256)}))
    c.subscribe(0, "s~")


@scenario
def stream_stored_offsets(b):
    c = started(b)
    c.write(0, 1, [b"before"])
    c.query_offset("app", "s~")
    c.query_offset("app", "none~")
    if not b.is_for_3:
        c.store_offset("app", "none~", 1)
        c.store_offset("r" * 256, "s~", 1)
    for offset in (7, 0):
        c.store_offset("app", "s~", offset)
        wait_until(lambda: c.client.query_offset("app", c.named("s~")) == (Code.OK, offset), "the offset")
    c.query_offset("other", "s~")
    c.query_offset("r" * 256, "s~")
    c.query_sequence("app", "s~")
    c.write(0, 2, [b"after"])
    c.subscribe(0, "s~")
    c.read(2)


@scenario
def stream_filters(b):
    c = started(b)
    for number, value in enumerate(("a", "b", None, "c", "a")):
        c.write(0, number, [str(value).encode()], [value])
    for count, properties in ((2, {"filter.0": "a"}), (3, {"filter.0": "a", "filter.1": "c"}),
                              (3, {"filter.0": "a", "match-unfiltered": "true"}),
                              (5, {"match-unfiltered": "true"})):
        c.subscribe(0, "s~", properties=properties)
        c.read(count)
        c.unsubscribe(0)


@scenario
def stream_super_streams(b):
    c = Recorder(b)
    names = ["z~", "a~", "m~"]
    c.create_super_stream("x~", names, ["0", "1"])
    c.create_super_stream("x~", ["a~", "a~"], ["0", "1"])
    c.create_super_stream("x~", ["a~", "amq.~"], ["0", "1"])
    c.create_super_stream("amq.x~", names, ["0", "1", "2"])
    c.create_super_stream("", names, ["0", "1", "2"])
    many = [f"p{n}" for n in range(1001)]
    if not b.is_for_3:
        b.note(repr(c.client.create_super_stream(c.named("x~"), many, many)))
    c.partitions("x~")
    c.create_super_stream("x~", names, ["k", "other", "k"], {"max-age": "1D"})
    c.create_super_stream("x~", ["new~"], ["0"])
    c.create_super_stream("y~", ["new~", "a~"], ["0", "1"])
    c.stats("new~")
    c.partitions("x~")
    b.note(c.shown(sorted(c.client.route("k", c.named("x~"))[1])))
    c.route("other", "x~")
    c.route("nowhere", "x~")
    c.route("k", "y~")
    b.login().call(1, "exchange.declare", exchange="x~", type="direct", durable=True,
                   arguments={"x-super-stream": True})
    c.declare_publisher(0, "a~")
    c.delete_super_stream("x~")
    c.wait()
    c.delete_super_stream("x~")
    c.stats("a~")


@scenario
def stream_single_active_consumer(b):
    first = started(b)
    first.write(0, 1, [b"zero"])
    first.write(0, 2, [b"one"])
    first.subscribe(0, "s~", properties={"single-active-consumer": "true"})
    first.subscribe(0, "s~", properties=SINGLE_ACTIVE)
    update = first.wait(ConsumerUpdate)
    first.poll(Chunk)
    first.answer_update(update)
    first.read(2)
    second = Recorder(b)
    second.subscribe(4, "s~", credit=0, properties=SINGLE_ACTIVE)
    second.credit(4)
    second.wait()
    second.poll()
    first.unsubscribe(0)
    first.poll()
    second.answer_update(second.wait(ConsumerUpdate), 1)
    second.wait(Chunk)
    first.subscribe(0, "s~", properties=SINGLE_ACTIVE)
    second.drop()
    first.wait(ConsumerUpdate)


@scenario
def stream_single_active_partitions(b):
    first, second, third = Recorder(b), Recorder(b), Recorder(b)
    first.create_super_stream("x~", ["x~-0", "x~-1"], ["0", "1"])
    properties = SINGLE_ACTIVE | {"super-stream": "x~"}
    for number in (0, 1):
        first.subscribe(number, f"x~-{number}", properties=properties)
        first.answer_update(first.wait(ConsumerUpdate))
    for number in (0, 1):
        second.subscribe(number, f"x~-{number}", properties=properties)
    update = first.wait(ConsumerUpdate)
    second.poll()
    first.answer_update(update)
    second.answer_update(second.wait(ConsumerUpdate))
    if not b.is_for_3:
        third.subscribe(0, "x~-1", properties=SINGLE_ACTIVE)
    second.unsubscribe(1)
    first.answer_update(first.wait(ConsumerUpdate))
    b.note("chosen again while it steps down")
    second.subscribe(1, "x~-1", properties=properties)
    update = first.wait(ConsumerUpdate)
    second.unsubscribe(1)
    first.poll()
    first.answer_update(update)
    first.wait(ConsumerUpdate)


@scenario
def stream_permissions(b):
    admin = started(b)
    admin.create_super_stream("x~", ["x~-0"], ["0"])
    user = admin.named("u~")
    b.ctl("add_user", user, "secret")
    for rights in (("^$", "^$", "^$"), ("^$", ".*", "^$"), ("^$", "^$", ".*"), (".*", "^$", "^$")):
        b.note(f"configure, write, read: {rights}")
        b.ctl("set_permissions", user, *rights)
        c = Recorder(b, user=user, password="secret")
        c.create("s~")
        c.delete("none~")
        c.declare_publisher(0, "s~")
        c.subscribe(0, "s~")
        c.query_sequence("p", "s~")
        c.query_offset("p", "s~")
        c.resolve_offset("s~", "first")
        b.note(repr((c.client.stats(c.named("s~"))[0], c.client.metadata(c.named("s~")).popitem()[1].code)))
        c.route("0", "x~")
        c.partitions("x~")
        c.create_super_stream("y~", ["y~-0"], ["0"])
        c.delete_super_stream("x~")
    b.note("a new login drops what the user may no longer use")
    b.ctl("set_permissions", user, ".*", ".*", ".*")
    c = Recorder(b, user=user, password="secret")
    c.subscribe(0, "s~")
    b.ctl("set_permissions", user, "^$", "^$", "^$")
    b.note(repr(c.client.authenticate(f"\0{user}\0secret".encode())))
    c.wait()
    with StreamClient(b.stream_port, user=user, password="secret") as client:
        b.note(repr(client.authenticate()))
    b.ctl("delete_user", user)
