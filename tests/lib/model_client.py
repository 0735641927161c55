"""A client for the model-based test: it pipelines, can stop reading, and keeps its own books."""
import re
import select
import socket
import struct
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from amqp_raw import CONTENT, Coder
from raw_client import login
from warren import Cluster

CODER = Coder("")
PATIENCE_S = 60
CLIENTS = 5


@dataclass
class Message:
    """What the clients together know about one published message."""

    queue: str
    earlier_failures: int  # Of its queue when it was published.
    is_promised: bool = False  # By a confirm, a commit-ok or a close-ok.
    is_refused: bool = False  # By a nack or a rollback.
    is_done: bool = False  # An ack or a discard has certainly taken effect.
    may_be_done: bool = False  # An ack or a discard was sent.
    may_be_discarded: bool = False
    returns: int = 0  # Rejections with requeue.


class Model:
    """The messages by number, and whatever has been seen to break a rule."""

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.violations: list[str] = []
        # By queue, how often a delivery could have failed because its channel ended. The channels of a
        # connection that ends count as one: a message must not be charged for passing between them.
        self.failures: Counter[str] = Counter()

    def failures_allowed(self, message: Message) -> int:
        # An end that the broker had not yet seen when the message came can count too, one for each client.
        return message.returns + self.failures[message.queue] - message.earlier_failures + CLIENTS

    def check_delivery(self, number: int, properties: str) -> None:
        message = self.messages[number]
        count = re.search(r"x-delivery-count=l:(\d+)", properties)
        if message.is_done or message.is_refused:
            self.violations.append(f"message {number} should be gone: {message}")
        if count and int(count[1]) > self.failures_allowed(message):
            self.violations.append(f"message {number} has failed {count[1]} times: {message}")


@dataclass
class Channel:
    number: int
    mode: str  # "plain", "confirm" or "tx"
    is_closing: bool = False
    published: list[int] = field(default_factory=list)  # In the order of their confirm numbers.
    unconfirmed: dict[int, int] = field(default_factory=dict)
    held: dict[int, int] = field(default_factory=dict)  # Delivery tag -> message.
    settled: list[int] = field(default_factory=list)
    uncommitted: list[int] = field(default_factory=list)
    commits: list[list[int]] = field(default_factory=list)  # Those that wait for commit-ok.
    consumers: list[str] = field(default_factory=list)


class Client:
    def __init__(self, model: Model, cluster: Cluster, node: str) -> None:
        self.model = model
        self.raw = login(cluster, node, channels=0)
        self.socket: socket.socket = self.raw.s
        self.socket.setblocking(False)
        self.output = bytearray()
        self.input = bytearray()
        self.channels: dict[int, Channel] = {}
        self.is_reading, self.is_closed = True, False
        self.counter = 0
        self.delivery: tuple[Channel, int] | None = None  # Its body is expected next.
        self.properties = ""  # Of that delivery.

    # ---- sending: nothing leaves before flush() ----

    def send(self, channel: int, name: str, **arguments: Any) -> None:
        self.output += self.raw.frame(1, channel, CODER.method(name, arguments))

    def open_channel(self, mode: str, prefetch: int) -> Channel:
        self.counter += 1
        channel = self.channels[self.counter] = Channel(self.counter, mode)
        self.send(channel.number, "channel.open")
        self.send(channel.number, "basic.qos", prefetch_count=prefetch)
        if mode == "confirm":
            self.send(channel.number, "confirm.select", nowait=True)
        elif mode == "tx":
            self.send(channel.number, "tx.select")
        return channel

    def publish(self, channel: Channel, queue: str, size: int) -> None:
        number = len(self.model.messages)
        self.model.messages.append(Message(queue, self.model.failures[queue]))
        body = struct.pack(">Q", number).ljust(size, b".")
        header = struct.pack(">HHQ", 60, 0, len(body)) + CODER.properties({"delivery_mode": 2})
        self.send(channel.number, "basic.publish", routing_key=queue)
        self.output += self.raw.frame(2, channel.number, header) + self.raw.frame(3, channel.number, body)
        if channel.mode == "tx":
            channel.uncommitted.append(number)
            return
        channel.published.append(number)
        if channel.mode == "confirm":
            channel.unconfirmed[len(channel.published)] = number

    def flush(self) -> None:
        """Writes like a blocking client: while it waits it reads only if it reads at all."""
        deadline = time.monotonic() + PATIENCE_S
        while self.output and not self.is_closed:
            assert time.monotonic() < deadline, "the broker has stopped reading"
            if select.select([], [self.socket], [], 0.05)[1]:
                del self.output[: self.socket.send(self.output)]
            self.poll()

    # ---- receiving ----

    def poll(self) -> None:
        while self.is_reading and not self.is_closed:
            try:
                data = self.socket.recv(1 << 20)
            except BlockingIOError:
                return
            assert data, "the broker has closed a connection"
            self.input += data
            while len(self.input) >= 7:
                kind, channel, size = struct.unpack_from(">BHI", self.input)
                if len(self.input) < size + 8:
                    break
                payload = bytes(self.input[7:7 + size])
                del self.input[: size + 8]
                self.on_frame(kind, channel, payload)

    def wait(self, condition: Callable[[], bool], what: str) -> None:
        self.is_reading = True
        self.flush()
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            assert time.monotonic() < deadline, f"no {what} within {PATIENCE_S} s"
            select.select([self.socket], [], [], 0.1)
            self.poll()

    def on_frame(self, kind: int, number: int, payload: bytes) -> None:
        if kind == 1:
            name, values, _ = CODER.read_method(payload)
            self.on_method(number, name, values)
        elif kind == 2:
            self.properties = CODER.read_properties(payload[12:])
        elif kind == 3 and self.delivery:
            (channel, tag), self.delivery = self.delivery, None
            channel.held[tag] = struct.unpack_from(">Q", payload)[0]
            # A client that was not reading sees deliveries that its channel's end has since given back.
            if not channel.is_closing:
                self.model.check_delivery(channel.held[tag], self.properties)

    def on_method(self, number: int, name: str, values: dict[str, Any]) -> None:
        assert name not in ("connection.close", "basic.return", "basic.cancel"), (name, values)
        if name == "connection.close-ok":
            for each in list(self.channels.values()):
                self.on_close_ok(each)
            self.is_closed = True
            return
        channel = self.channels[number]
        if name in CONTENT:
            self.delivery = (channel, values["delivery_tag"])
        elif name in ("basic.ack", "basic.nack"):
            last = values["delivery_tag"]
            for tag in [t for t in channel.unconfirmed if t <= last] if values["multiple"] else [last]:
                message = self.model.messages[channel.unconfirmed.pop(tag)]
                message.is_promised, message.is_refused = name == "basic.ack", name == "basic.nack"
        elif name == "tx.commit-ok":
            for committed in channel.commits.pop(0):
                self.model.messages[committed].is_promised = True
        elif name == "channel.close-ok":
            self.on_close_ok(channel)
        elif name == "channel.close":
            assert channel.is_closing, values
            assert b"unknown delivery tag" in values["reply_text"], values
            self.send(number, "channel.close-ok")
            del self.channels[number]

    def on_close_ok(self, channel: Channel) -> None:
        """Everything that was sent on the channel has taken effect."""
        for number in channel.published:
            message = self.model.messages[number]
            message.is_promised = not message.is_refused
        for number in channel.settled:
            self.model.messages[number].is_done = True
        del self.channels[channel.number]
