"""An MQTT client that shows every packet, written from the specifications of 3.1.1 and 5.0."""
import socket
import struct
from types import SimpleNamespace

from waiting import LIMIT_S

(
    CONNECT,
    CONNACK,
    PUBLISH,
    PUBACK,
    PUBREC,
    PUBREL,
    PUBCOMP,
    SUBSCRIBE,
    SUBACK,
    UNSUBSCRIBE,
    UNSUBACK,
    PINGREQ,
    PINGRESP,
    DISCONNECT,
) = range(1, 15)
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, RETAINED_NEVER = 4, 8, 16, 32
# A property's identifier and type: a format of struct, "s" for text, "b" for bytes or "v" for a varint.
PROPERTIES = {
    "format": (1, "B"),
    "expiry": (2, "I"),
    "content_type": (3, "s"),
    "response_topic": (8, "s"),
    "correlation": (9, "b"),
    "subscription_id": (11, "v"),
    "session_expiry": (17, "I"),
    "assigned_id": (18, "s"),
    "server_keep_alive": (19, "H"),
    "auth_method": (21, "s"),
    "will_delay": (24, "I"),
    "receive_max": (33, "H"),
    "alias_max": (34, "H"),
    "alias": (35, "H"),
    "qos_max": (36, "B"),
    "user": (38, "ss"),
    "packet_max": (39, "I"),
    "shared_available": (42, "B"),
}
REPEATED = ("user", "subscription_id")


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def text(value):
    data = value.encode() if isinstance(value, str) else value
    return struct.pack(">H", len(data)) + data


def packet(kind, body=b"", flags=0):
    return bytes([kind << 4 | flags]) + varint(len(body)) + body


def encode_value(form, value):
    if form == "ss":
        return text(value[0]) + text(value[1])
    return text(value) if form in "sb" else varint(value) if form == "v" else struct.pack(">" + form, value)


def encode_properties(properties):
    data = b"".join(
        bytes([PROPERTIES[name][0]]) + encode_value(PROPERTIES[name][1], value)
        for name, given in properties.items()
        for value in (given if isinstance(given, list) else [given])
    )
    return varint(len(data)) + data


class Reader:
    def __init__(self, data):
        self.data = data

    def take(self, n):
        assert len(self.data) >= n
        front, self.data = self.data[:n], self.data[n:]
        return front

    def value(self, form):
        if form == "ss":
            return self.value("s"), self.value("s")
        if form in "sb":
            data = self.take(self.value("H"))
            return data.decode() if form == "s" else data
        if form == "v":
            byte = self.value("B")
            return byte if byte < 128 else byte & 127 | self.value("v") << 7
        return struct.unpack(">" + form, self.take(struct.calcsize(form)))[0]

    def properties(self):
        inner, found = Reader(self.take(self.value("v"))), {}
        while inner.data:
            number = inner.value("B")
            name, form = next((name, form) for name, (known, form) in PROPERTIES.items() if known == number)
            value = inner.value(form)
            found[name] = [*found.get(name, []), value] if name in REPEATED else value
        return found


def decode(first, body, version):
    r = Reader(body)
    p = SimpleNamespace(kind=first >> 4, id=0, reason=0, properties={})
    if p.kind == PUBLISH:
        p.qos, p.retain, p.dup, p.topic = first >> 1 & 3, bool(first & 1), bool(first & 8), r.value("s")
        p.id = r.value("H") if p.qos else 0
    elif p.kind == CONNACK:
        p.present, p.reason = bool(r.value("B")), r.value("B")
    elif p.kind not in (PINGRESP, DISCONNECT):
        p.id = r.value("H")
    if p.kind in (PUBACK, PUBREC, PUBREL, PUBCOMP, DISCONNECT) and r.data:
        p.reason = r.value("B")
    if version == 5 and r.data:
        p.properties = r.properties()
    p.payload = r.data
    return p


class Mqtt:
    """One connection. `will` has a topic, a payload and optionally qos, retain and properties."""

    def __init__(
        self,
        port,
        client_id="",
        version=5,
        clean=True,
        user="guest",
        password="guest",
        keep_alive=0,
        will=None,
        tls=None,
        preamble=b"",
        connect=True,
        host="127.0.0.1",
        timeout_s=LIMIT_S,
        **properties,
    ):
        self.version, self.last_id, self.early, self.input = version, 0, [], bytearray()
        self.socket = socket.create_connection((host, port), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(preamble)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        if not connect:
            return
        flags = clean << 1 | (password is not None) << 6 | (user is not None) << 7
        rest = text(client_id)
        if will:
            will = dict(will)
            topic, payload = will.pop("topic"), will.pop("payload")
            flags |= 4 | will.pop("qos", 0) << 3 | will.pop("retain", False) << 5
            rest += self.properties(will) + text(topic) + text(payload)
        rest += b"".join(text(value) for value in (user, password) if value is not None)
        self.send(
            CONNECT,
            text("MQIsdp" if version == 3 else "MQTT")
            + struct.pack(">BBH", version, flags, keep_alive)
            + self.properties(properties)
            + rest,
        )
        self.connack = self.expect(CONNACK)

    def __enter__(self):
        assert self.connack.reason == 0, hex(self.connack.reason)
        return self

    def __exit__(self, *_):
        self.socket.close()

    def properties(self, properties):
        return encode_properties(properties) if self.version == 5 else b""

    def send(self, kind, body=b"", flags=0):
        self.socket.sendall(packet(kind, body, flags))

    def take(self, n):
        while len(self.input) < n:
            more = self.socket.recv(1 << 16)
            if not more:
                raise ConnectionResetError("the broker has closed the connection")
            self.input += more
        front = bytes(self.input[:n])
        del self.input[:n]
        return front

    def read(self):
        first, length, shift = self.take(1)[0], 0, 0
        while True:
            byte = self.take(1)[0]
            length, shift = length | (byte & 127) << shift, shift + 7
            if byte < 128:
                return decode(first, self.take(length), self.version)

    def expect(self, kind):
        """Returns the next packet of that kind. Messages that come before it are kept."""
        if kind == PUBLISH and self.early:
            return self.early.pop(0)
        while (p := self.read()).kind != kind:
            assert p.kind == PUBLISH, p
            self.early.append(p)
        return p

    def end(self):
        """Waits for the end of the connection. Returns the reason of the DISCONNECT before it, or None."""
        reason = None
        try:
            while True:
                p = self.read()
                reason = p.reason if p.kind == DISCONNECT else reason
        except ConnectionError:
            self.socket.close()
            return reason

    def next_id(self):
        self.last_id = self.last_id % 65535 + 1
        return self.last_id

    def acknowledge(self, kind, packet_id, reason=0):
        self.send(
            kind, struct.pack(">H", packet_id) + bytes([reason] if reason else []), 2 if kind == PUBREL else 0
        )

    def send_message(self, topic, payload=b"", qos=0, retain=False, dup=False, packet_id=None, **properties):
        packet_id = packet_id or self.next_id()
        body = (
            text(topic)
            + (struct.pack(">H", packet_id) if qos else b"")
            + self.properties(properties)
            + payload
        )
        self.send(PUBLISH, body, dup << 3 | qos << 1 | retain)
        return packet_id

    def publish(self, topic, payload=b"", qos=1, **more):
        """Completes the exchange of packets, and returns the reason of PUBACK or PUBREC."""
        packet_id = self.send_message(topic, payload, qos, **more)
        if qos == 0:
            return 0
        answer = self.expect(PUBACK if qos == 1 else PUBREC)
        assert answer.id == packet_id
        if qos == 2 and answer.reason < 0x80:
            self.acknowledge(PUBREL, packet_id)
            assert self.expect(PUBCOMP).id == packet_id
        return answer.reason

    def subscribe(self, topic_filter, options=0, **properties):
        self.send(
            SUBSCRIBE,
            struct.pack(">H", self.next_id())
            + self.properties(properties)
            + text(topic_filter)
            + bytes([options]),
            2,
        )
        return self.expect(SUBACK).payload[0]

    def unsubscribe(self, topic_filter):
        self.send(
            UNSUBSCRIBE, struct.pack(">H", self.next_id()) + self.properties({}) + text(topic_filter), 2
        )
        return list(self.expect(UNSUBACK).payload)

    def receive(self):
        """Returns the next message, and completes its exchange of packets."""
        m = self.expect(PUBLISH)
        if m.qos:
            self.acknowledge(PUBACK if m.qos == 1 else PUBREC, m.id)
        if m.qos == 2:
            assert self.expect(PUBREL).id == m.id
            self.acknowledge(PUBCOMP, m.id)
        return m

    def receive_until(self, payload):
        """Returns the messages before the one with this payload."""
        messages = []
        while (m := self.receive()).payload != payload:
            messages.append(m)
        return messages

    def ping(self):
        self.send(PINGREQ)
        self.expect(PINGRESP)

    def disconnect(self, reason=0, **properties):
        self.send(DISCONNECT, bytes([reason]) + self.properties(properties) if self.version == 5 else b"")
        return self.end()
