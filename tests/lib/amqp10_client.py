"""An AMQP 1.0 client that shows every frame (OASIS AMQP 1.0, parts 2 and 5). It has one session."""
import socket
import struct
from collections import namedtuple

import amqp10

CODES = {"open": 0x10, "begin": 0x11, "attach": 0x12, "flow": 0x13, "transfer": 0x14, "disposition": 0x15,
         "detach": 0x16, "end": 0x17, "close": 0x18, "error": 0x1D, "accepted": 0x24, "rejected": 0x25,
         "released": 0x26, "modified": 0x27, "source": 0x28, "target": 0x29, "coordinator": 0x30,
         "mechanisms": 0x40, "init": 0x41, "outcome": 0x44}
NAMES = {code: name for name, code in CODES.items()}
SASL_HEADER, HEADER = b"AMQP\3\1\0\0", b"AMQP\0\1\0\0"
WIDE_WINDOW = 1 << 30

Described = namedtuple("Described", "name fields payload", defaults=[b""])
Delivery = namedtuple("Delivery", "id message")
Response = namedtuple("Response", "status body encoded id")


def uint(number):
    return None if number is None else ("uint", number)


def described(name, *fields):
    return "raw", bytes([0, 0x53, CODES[name]]) + amqp10.encode(list(fields))


def stream_filter(name, value):
    symbol = ("symbol", name)
    return {symbol: ("raw", b"\0" + amqp10.encode(symbol) + amqp10.encode(value))}


def decode(data, at):
    """Returns a plain value and the position behind it. Text is bytes."""
    code = data[at]
    if code == 0:
        descriptor, at = decode(data, at + 1)
        value, at = decode(data, at)
        return Described(NAMES.get(descriptor, descriptor), value), at
    if code not in (0xC0, 0xC1, 0xD0, 0xD1):
        (_, _, value), at = amqp10.decode_at(data, at)
        return value, at
    width = 4 if code & 0x10 else 1
    end = at + 1 + width + int.from_bytes(data[at + 1:at + 1 + width], "big")
    items, at = [], at + 1 + 2 * width
    while at < end:
        item, at = decode(data, at)
        items.append(item)
    return (dict(zip(items[::2], items[1::2])) if code & 1 else items), end


def split(message):
    """The header's fields, the annotations and the bare message of a delivery."""
    header, at = decode(message, 0)
    annotations, at = decode(message, at)
    assert (header.name, annotations.name) == (0x70, 0x72)
    return header.fields, annotations.fields, message[at:]


def condition(frame):
    """The error condition of a detach, end or close."""
    return frame.fields[-1].fields[0].decode()


class Client:
    def __init__(self, port, login="guest:guest", wrap=lambda plain: plain):
        """`port` may also be something that works like a connected socket."""
        self.socket = port
        if isinstance(port, int):
            self.socket = wrap(socket.create_connection(("127.0.0.1", port), timeout=120))
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.frames_in = self.frames_out = self.next_id = self.next_handle = 0
        self.window = WIDE_WINDOW
        self.socket.sendall(SASL_HEADER)
        assert self.input.read(8) == SASL_HEADER
        self.expect("mechanisms")
        self.send("init", ("symbol", "PLAIN"), ("\0" + login.replace(":", "\0")).encode(), kind=1)
        self.outcome = self.expect("outcome").fields[0]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.socket.close()

    def open(self, host=None, frame_max=None, idle_ms=None, properties=None):
        self.socket.sendall(HEADER)
        self.send("open", "test", host, uint(frame_max), None, uint(idle_ms), *[None] * 4, properties)
        assert self.input.read(8) == HEADER
        self.opened = self.expect("open")
        return self

    def begin(self, window=WIDE_WINDOW):
        self.window = window
        self.send("begin", None, uint(0), uint(window), uint(WIDE_WINDOW))
        self.begun = self.expect("begin")
        return self

    def send(self, name, *fields, payload=b"", kind=0):
        body = described(name, *fields)[1] + payload
        self.frames_out += name == "transfer"
        self.socket.sendall(struct.pack(">IBBH", len(body) + 8, 2, kind, 0) + body)

    def read(self):
        """The next frame, or None at the end of the connection."""
        head = self.input.read(8)
        if not head:
            return None
        body = self.input.read(int.from_bytes(head[:4], "big") - 8)
        if not body:
            return Described("empty", [])
        frame, at = decode(body, 0)
        self.frames_in += frame.name == "transfer"
        return frame._replace(payload=body[at:])

    def expect(self, name):
        """Passes over flow frames and empty ones, unless it expects one."""
        while (frame := self.read()) and frame.name in ("flow", "empty") and frame.name != name:
            pass
        assert frame and frame.name == name, frame
        return frame

    def attach(self, is_receiver, terminus, mode=2, receive_mode=0):
        handle, self.next_handle = self.next_handle, self.next_handle + 1
        ends = [terminus, described("target")] if is_receiver else [described("source"), terminus]
        self.send("attach", f"link-{handle}", uint(handle), is_receiver, ("ubyte", mode), ("ubyte",
                                                                                           receive_mode),
                  *ends, None, None, uint(0))
        self.attached = self.expect("attach")
        return handle

    def sender(self, address):
        handle = self.attach(False, described("target", address))
        assert self.expect("flow").fields[4:7] == [handle, 0, 170]
        return handle

    def receiver(self, address, filters=None, mode=2):
        handle = self.attach(True, described("source", address, *[None] * 6, filters), mode)
        assert self.attached.fields[5], self.read()
        return handle

    def flow(self, handle=None, count=None, credit=None, drain=False, echo=False, properties=None):
        self.send("flow", uint(self.frames_in), uint(self.window), uint(self.frames_out), uint(WIDE_WINDOW),
                  uint(handle), uint(count), uint(credit), None, drain, echo, properties)

    def transfer(self, handle, message, part=100000):
        for at in range(0, len(message), part):
            more = at + part < len(message)
            self.send("transfer", uint(handle), uint(self.next_id), b"tag", uint(0), False, more,
                      payload=message[at:at + part])
        self.next_id += 1

    def publish(self, handle, message):
        """Returns the outcome."""
        self.transfer(handle, message)
        return self.expect("disposition").fields[4]

    def receive(self):
        frames = [self.expect("transfer")]
        while frames[-1].fields[5]:
            frames.append(self.expect("transfer"))
        return Delivery(frames[0].fields[1], b"".join(frame.payload for frame in frames))

    def settle(self, delivery, outcome, *fields):
        self.send("disposition", True, uint(delivery.id), None, True, described(outcome, *fields))

    def drain(self, handle, count, credit, properties=None):
        """Returns the deliveries that come before the answer, and that flow's delivery count."""
        self.flow(handle, count, credit, drain=True, properties=properties)
        deliveries = []
        while (frame := self.read()).name == "transfer" or frame.fields[4:5] != [handle]:
            if frame.name == "transfer":
                deliveries.append(Delivery(frame.fields[1], frame.payload))
        assert frame.name == "flow" and frame.fields[6] == 0 and frame.fields[8], frame
        return deliveries, frame.fields[5]


class Management:
    """A pair of management links, attached as RabbitMQ's own clients do it."""

    def __init__(self, client, credit=1000):
        self.client, self.count = client, 0
        self.sender, self.receiver = client.next_handle, client.next_handle + 1
        client.next_handle += 2
        ends = described("source", "/management"), described("target", "/management")
        for handle in (self.sender, self.receiver):
            client.send("attach", f"pair-{self.sender}", uint(handle), handle == self.receiver, ("ubyte", 1),
                        ("ubyte", 0), *ends, None, None, uint(0), None, None, None,
                        {("symbol", "paired"): True})
            self.attached = client.expect("attach")
            if handle == self.sender:
                assert client.expect("flow").fields[6] == 8
        client.flow(self.receiver, 0, credit)

    def send(self, method, path, body=None):
        self.count += 1
        message = (amqp10.section("properties", [("ulong", self.count), None, path, method, "$me"]) +
                   amqp10.section("amqp-value", body))
        self.client.send("transfer", uint(self.sender), uint(self.client.next_id), b"tag", uint(0), True,
                         payload=message)
        self.client.next_id += 1

    def answer(self):
        """The status, the body, the encoded body and the id of the request. An `end` is returned as it is."""
        while (frame := self.client.read()).name in ("flow", "empty"):
            pass
        if frame.name != "transfer":
            return frame
        assert frame.fields[4], frame
        message = frame.payload
        while frame.fields[5:6] == [True]:
            frame = self.client.expect("transfer")
            message += frame.payload
        properties, at = decode(message, 0)
        application, at = decode(message, at)
        assert application.fields == {b"http:response": b"1.1"}
        return Response(int(properties.fields[3]), decode(message, at)[0].fields, message[at + 3:],
                        properties.fields[5])

    def __call__(self, method, path, body=None):
        self.send(method, path, body)
        return self.answer()
