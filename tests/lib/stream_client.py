"""A blocking client of the RabbitMQ stream protocol that hides nothing.

Requests return the response code, with the response's other fields if it has any. Frames that the server
sends by itself wait in `events` until a test asks for them. A closed connection raises ConnectionError, and
a wait that lasts longer than `timeout` raises TimeoutError.
"""
import collections
import enum
import gzip
import socket
import struct
import time
import zlib
from dataclasses import dataclass, field

import amqp10

Key = enum.IntEnum("Key", """
    DECLARE_PUBLISHER PUBLISH PUBLISH_CONFIRM PUBLISH_ERROR QUERY_SEQUENCE DELETE_PUBLISHER SUBSCRIBE DELIVER
    CREDIT STORE_OFFSET QUERY_OFFSET UNSUBSCRIBE CREATE DELETE METADATA METADATA_UPDATE PEER_PROPERTIES
    SASL_HANDSHAKE SASL_AUTHENTICATE TUNE OPEN CLOSE HEARTBEAT ROUTE PARTITIONS CONSUMER_UPDATE
    COMMAND_VERSIONS STREAM_STATS CREATE_SUPER_STREAM DELETE_SUPER_STREAM RESOLVE_OFFSET""")
Code = enum.IntEnum("Code", """
    OK NO_STREAM SUBSCRIPTION_EXISTS NO_SUBSCRIPTION STREAM_EXISTS NOT_AVAILABLE SASL_MECHANISM
    AUTHENTICATION_FAILURE SASL_ERROR SASL_CHALLENGE LOOPBACK_ONLY VHOST_ACCESS UNKNOWN_FRAME FRAME_TOO_LARGE
    INTERNAL_ERROR ACCESS_REFUSED PRECONDITION_FAILED NO_PUBLISHER NO_OFFSET CANNOT_CHANGE_MECHANISM
    CANNOT_CHANGE_USERNAME""")
Code.__repr__ = lambda self: self.name
RESPONSE = 0x8000
CHUNK_HEADER = struct.Struct(">BBHIqQQIIIB3x")
GZIP = 1

Confirm = collections.namedtuple("Confirm", "publisher ids")
PublishError = collections.namedtuple("PublishError", "publisher errors")
MetadataUpdate = collections.namedtuple("MetadataUpdate", "code stream")
ConsumerUpdate = collections.namedtuple("ConsumerUpdate", "correlation subscription is_active")
CreditError = collections.namedtuple("CreditError", "code subscription")
Tune = collections.namedtuple("Tune", "frame_max heartbeat")
Close = collections.namedtuple("Close", "code reason")
Heartbeat = collections.namedtuple("Heartbeat", "")
Topology = collections.namedtuple("Topology", "code leader replicas")


@dataclass
class Chunk:
    subscription: int
    committed: int | None
    first_offset: int
    timestamp: int
    epoch: int
    messages: list = field(default_factory=list)  # (offset, encoded message)

    def bodies(self):
        return [amqp10.body(message) for _, message in self.messages]


def string(text):
    data = text.encode() if isinstance(text, str) else text
    return struct.pack(">H", len(data)) + data


def strings(items):
    return struct.pack(">I", len(items)) + b"".join(map(string, items))


def mapping(pairs):
    return struct.pack(">I", len(pairs)) + b"".join(string(k) + string(str(v)) for k, v in pairs.items())


def offset_spec(offset):
    """`offset` is None, "first", "last", "next", a number or ("timestamp", milliseconds)."""
    if isinstance(offset, int):
        return struct.pack(">HQ", 4, offset)
    if isinstance(offset, tuple):
        return struct.pack(">Hq", 5, offset[1])
    return struct.pack(">H", (None, "first", "last", "next").index(offset))


def frame(key, body=b"", version=1):
    return struct.pack(">IHH", len(body) + 4, key, version) + body


def simple_entry(message):
    return struct.pack(">I", len(message)) + message


def sub_batch(messages, compression=0, count=None, uncompressed_size=None):
    """One entry with several messages. Only gzip really compresses; the other codecs just set the bits."""
    plain = b"".join(map(simple_entry, messages))
    data = gzip.compress(plain, mtime=0) if compression == GZIP else plain
    return struct.pack(">BHII", 0x80 | compression << 4, len(messages) if count is None else count,
                       len(plain) if uncompressed_size is None else uncompressed_size, len(data)) + data


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def left(self):
        return len(self.data) - self.at

    def take(self, count):
        assert count <= self.left(), "the frame is too short"
        self.at += count
        return bytes(self.data[self.at - count:self.at])

    def number(self, layout):
        return struct.unpack(">" + layout, self.take(struct.calcsize(layout)))[0]

    def code(self):
        return Code(self.number("H"))

    def string(self):
        return self.take(self.number("H")).decode(errors="backslashreplace")

    def array(self, read_item):
        return [read_item() for _ in range(self.number("I"))]

    def mapping(self):
        return dict(self.array(lambda: (self.string(), self.string())))


def read_entries(reader):
    messages = []
    while reader.left():
        if not reader.data[reader.at] & 0x80:
            messages.append(reader.take(reader.number("I")))
            continue
        compression = reader.number("B") >> 4 & 7
        reader.take(6)
        data = reader.take(reader.number("I"))
        messages += read_entries(Reader(gzip.decompress(data) if compression == GZIP else data))
    return messages


def read_chunk(reader, version):
    subscription = reader.number("B")
    committed = reader.number("Q") if version == 2 else None
    header = CHUNK_HEADER.unpack(reader.take(CHUNK_HEADER.size))
    magic, kind, _, _, timestamp, epoch, first, crc, size, _, _ = header
    data = reader.take(size)
    assert (magic, kind, reader.left()) == (0x50, 0, 0), f"not a user chunk: {header}"
    assert zlib.crc32(data) == crc, f"the checksum of chunk {first} is wrong"
    return Chunk(subscription, committed, first, timestamp, epoch,
                 list(enumerate(read_entries(Reader(data)), first)))


def read_event(key, version, r):
    if key == Key.DELIVER:
        return read_chunk(r, version)
    if key == Key.PUBLISH_CONFIRM:
        return Confirm(r.number("B"), r.array(lambda: r.number("Q")))
    if key == Key.PUBLISH_ERROR:
        return PublishError(r.number("B"), r.array(lambda: (r.number("Q"), r.code())))
    if key == Key.METADATA_UPDATE:
        return MetadataUpdate(r.code(), r.string())
    if key == Key.CONSUMER_UPDATE:
        return ConsumerUpdate(r.number("I"), r.number("B"), r.number("?"))
    if key == Key.CREDIT | RESPONSE:
        return CreditError(r.code(), r.number("B"))
    if key == Key.TUNE:
        return Tune(r.number("I"), r.number("I"))
    if key == Key.CLOSE:
        r.number("I")
        return Close(r.code(), r.string())
    assert key == Key.HEARTBEAT, f"unexpected frame {key:#x}"
    return Heartbeat()


class StreamClient:
    """Connects and, unless `login` is false, goes through the handshake. `tls` is an ssl.SSLContext."""

    def __init__(self, port, login=True, timeout=60, tls=None, **handshake):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.timeout = timeout
        self.input = bytearray()
        self.events = collections.deque()
        self.correlation = 0
        self.advertised = None
        if login:
            self.login(**handshake)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.drop()

    def drop(self):
        self.socket.close()

    # ---- frames ----

    def send_bytes(self, data):
        self.socket.settimeout(self.timeout)
        self.socket.sendall(data)

    def send(self, key, body=b"", version=1):
        self.send_bytes(frame(key, body, version))

    def read_frame(self, deadline):
        while len(self.input) < 4 or len(self.input) < 4 + int.from_bytes(self.input[:4], "big"):
            self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
            data = self.socket.recv(1 << 20)
            if not data:
                raise ConnectionError("the server closed the connection")
            self.input += data
        size, key, version = struct.unpack_from(">IHH", self.input)
        body = bytes(self.input[8:4 + size])
        del self.input[:4 + size]
        return key, version, Reader(body)

    def request(self, key, body=b""):
        """Returns a reader that stands behind the response's correlation id."""
        self.correlation += 1
        self.send(key, struct.pack(">I", self.correlation) + body)
        deadline = time.monotonic() + self.timeout
        while True:
            got, version, reader = self.read_frame(deadline)
            if got == key | RESPONSE:
                assert reader.number("I") == self.correlation
                return reader
            self.events.append(read_event(got, version, reader))

    def wait(self, *kinds, timeout=None):
        """Takes the oldest event of one of these classes, or of any class if none is given."""
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        for event in self.events:
            if not kinds or isinstance(event, kinds):
                self.events.remove(event)
                return event
        while True:
            event = read_event(*self.read_frame(deadline))
            if not kinds or isinstance(event, kinds):
                return event
            self.events.append(event)

    def poll(self, *kinds, timeout=0.3):
        """Like wait, but returns None if nothing comes."""
        try:
            return self.wait(*kinds, timeout=timeout)
        except TimeoutError:
            return None

    # ---- handshake ----

    def peer_properties(self, properties=None):
        r = self.request(Key.PEER_PROPERTIES, mapping(properties or {}))
        return r.code(), r.mapping()

    def sasl_handshake(self):
        r = self.request(Key.SASL_HANDSHAKE)
        return r.code(), r.array(r.string)

    def authenticate(self, response=b"\0guest\0guest", mechanism="PLAIN"):
        return self.request(Key.SASL_AUTHENTICATE, string(mechanism) + simple_entry(response)).code()

    def tune(self, frame_max=None, heartbeat=0):
        offer = self.wait(Tune)
        frame_max = offer.frame_max if frame_max is None else frame_max
        self.send(Key.TUNE, struct.pack(">II", frame_max, heartbeat))
        return offer

    def open(self, vhost="/"):
        r = self.request(Key.OPEN, string(vhost))
        code = r.code()
        self.advertised = r.mapping() if r.left() else None
        return code

    def login(self, user="guest", password="guest", vhost="/", properties=None, **tuning):
        self.peer_properties(properties)
        self.sasl_handshake()
        code = self.authenticate(f"\0{user}\0{password}".encode())
        assert code == Code.OK, code.name
        self.tune(**tuning)
        code = self.open(vhost)
        assert code == Code.OK, code.name

    def close(self):
        return self.request(Key.CLOSE, struct.pack(">H", Code.OK) + string("done")).code()

    def command_versions(self, versions=((Key.DELIVER, 1, 2),)):
        body = struct.pack(">I", len(versions)) + b"".join(struct.pack(">HHH", *v) for v in versions)
        r = self.request(Key.COMMAND_VERSIONS, body)
        return r.code(), r.array(lambda: (r.number("H"), r.number("H"), r.number("H")))

    # ---- streams ----

    def create(self, stream, arguments=None):
        return self.request(Key.CREATE, string(stream) + mapping(arguments or {})).code()

    def delete(self, stream):
        return self.request(Key.DELETE, string(stream)).code()

    def metadata(self, *streams):
        """Each stream's Topology. The leader and the replicas are (host, port) pairs."""
        r = self.request(Key.METADATA, strings(streams))
        nodes = dict(r.array(lambda: (r.number("H"), (r.string(), r.number("I")))))
        return dict(r.array(lambda: (r.string(), Topology(r.code(), nodes.get(r.number("H")),
                                                          r.array(lambda: nodes[r.number("H")])))))

    def stats(self, stream):
        r = self.request(Key.STREAM_STATS, string(stream))
        return r.code(), dict(sorted(r.array(lambda: (r.string(), r.number("q")))))

    def create_super_stream(self, name, partitions, keys, arguments=None):
        body = string(name) + strings(partitions) + strings(keys) + mapping(arguments or {})
        return self.request(Key.CREATE_SUPER_STREAM, body).code()

    def delete_super_stream(self, name):
        return self.request(Key.DELETE_SUPER_STREAM, string(name)).code()

    def route(self, routing_key, super_stream):
        r = self.request(Key.ROUTE, string(routing_key) + string(super_stream))
        return r.code(), r.array(r.string)

    def partitions(self, super_stream):
        r = self.request(Key.PARTITIONS, string(super_stream))
        return r.code(), r.array(r.string)

    # ---- publishing ----

    def declare_publisher(self, publisher, stream, reference=""):
        body = bytes([publisher]) + string(reference) + string(stream)
        return self.request(Key.DECLARE_PUBLISHER, body).code()

    def delete_publisher(self, publisher):
        return self.request(Key.DELETE_PUBLISHER, bytes([publisher])).code()

    def query_sequence(self, reference, stream):
        r = self.request(Key.QUERY_SEQUENCE, string(reference) + string(stream))
        return r.code(), r.number("Q")

    def publish_entries(self, publisher, entries, version=1):
        """`entries` are (publishing id, encoded entry) pairs. Does not wait."""
        body = b"".join(struct.pack(">Q", number) + entry for number, entry in entries)
        self.send(Key.PUBLISH, struct.pack(">BI", publisher, len(entries)) + body, version)

    def publish(self, publisher, first_id, bodies, filter_values=None):
        """Sends the bodies in one frame, with consecutive publishing ids, which it returns. Does not wait."""
        entries = [simple_entry(amqp10.message(body)) for body in bodies]
        if filter_values is not None:
            prefixes = [b"\xff\xff" if value is None else string(value) for value in filter_values]
            entries = [prefix + entry for prefix, entry in zip(prefixes, entries, strict=True)]
        self.publish_entries(publisher, list(enumerate(entries, first_id)), 1 if filter_values is None else 2)
        return range(first_id, first_id + len(entries))

    def wait_confirms(self, count):
        """The next `count` confirmed publishing ids, in the order of their arrival."""
        ids = []
        while len(ids) < count:
            event = self.wait(Confirm, PublishError, MetadataUpdate)
            assert isinstance(event, Confirm), event
            ids += event.ids
        return ids

    def write(self, publisher, first_id, bodies, filter_values=None):
        """Publishes and waits for the confirms."""
        return self.wait_confirms(len(self.publish(publisher, first_id, bodies, filter_values)))

    # ---- consuming ----

    def subscribe(self, subscription, stream, offset="first", credit=10, properties=None):
        body = bytes([subscription]) + string(stream) + offset_spec(offset) + struct.pack(">H", credit)
        return self.request(Key.SUBSCRIBE, body + mapping(properties or {})).code()

    def unsubscribe(self, subscription):
        return self.request(Key.UNSUBSCRIBE, bytes([subscription])).code()

    def credit(self, subscription, chunks=1):
        self.send(Key.CREDIT, struct.pack(">BH", subscription, chunks))

    def next_chunk(self):
        """Waits for a chunk and gives its credit back."""
        chunk = self.wait(Chunk)
        self.credit(chunk.subscription)
        return chunk

    def read(self, count):
        """Reads whole chunks until there are `count` messages. Returns (offset, body) pairs."""
        got = []
        while len(got) < count:
            got += [(offset, amqp10.body(message)) for offset, message in self.next_chunk().messages]
        return got

    def answer_update(self, update, offset=None):
        body = struct.pack(">IH", update.correlation, Code.OK) + offset_spec(offset)
        self.send(Key.CONSUMER_UPDATE | RESPONSE, body)

    def store_offset(self, reference, stream, offset):
        self.send(Key.STORE_OFFSET, string(reference) + string(stream) + struct.pack(">Q", offset))

    def query_offset(self, reference, stream):
        r = self.request(Key.QUERY_OFFSET, string(reference) + string(stream))
        return r.code(), r.number("Q")

    def resolve_offset(self, stream, offset, properties=None):
        r = self.request(Key.RESOLVE_OFFSET, string(stream) + offset_spec(offset) + mapping(properties or {}))
        return r.code(), r.number("H"), r.number("Q")
