"""A STOMP client that sends and checks single frames, over TCP, TLS or WebSocket."""
import base64
import hashlib
import os
import re
import socket
import struct
import zlib
from collections import namedtuple

from waiting import LIMIT_S

PROTOCOLS = {"WARREN_PROTOCOLS": "stomp web_stomp"}  # The environment of a cluster with these listeners.
Frame = namedtuple("Frame", "command headers body")
ESCAPES = {"\\": "\\\\", "\n": "\\n", "\r": "\\r", ":": "\\c"}
MEANINGS = {escaped: plain for plain, escaped in ESCAPES.items()}
CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
COMPRESSED = 0x40  # With the opcode of a message's first frame.


class Tcp:
    def __init__(self, port, tls=None, prefix=b""):
        self.socket = socket.create_connection(("127.0.0.1", port), LIMIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(prefix)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")

    def write(self, data):
        self.socket.sendall(data)

    def read(self):
        return self.socket.recv(1 << 20)


class WebSocket(Tcp):
    """`status` and `headers` are those of the answer to the upgrade."""

    def __init__(self, port, path="/ws", headers=None, **more):
        super().__init__(port, **more)
        key = base64.b64encode(os.urandom(16)).decode()
        sent = {
            "Host": "localhost",
            "Connection": "keep-alive, Upgrade",
            "Upgrade": "websocket",
            "Sec-WebSocket-Key": key,
            "Sec-WebSocket-Version": "13",
            **(headers or {}),
        }
        lines = "".join(f"{name}: {value}\r\n" for name, value in sent.items())
        self.socket.sendall(f"GET {path} HTTP/1.1\r\n{lines}\r\n".encode())
        self.file = self.socket.makefile("rb")
        self.status = int(self.file.readline().split()[1])
        self.headers = dict(
            line.decode().strip().split(": ", 1) for line in iter(self.file.readline, b"\r\n")
        )
        self.opcodes, self.compressed_sizes, self.close_status = [], [], None
        if self.status == 101:
            key = sent["Sec-WebSocket-Key"]
            digest = hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
            assert self.headers["Sec-WebSocket-Accept"] == base64.b64encode(digest).decode()

    def write(self, data, opcode=BINARY, is_final=True):
        size, mask = len(data), b"\x01\x82\x43\xf4"
        length = (
            bytes([128 | size])
            if size < 126
            else struct.pack(">BH", 254, size)
            if size < 65536
            else struct.pack(">BQ", 255, size)
        )
        masked = int.from_bytes(data, "big") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "big")
        self.socket.sendall(bytes([is_final << 7 | opcode]) + length + mask + masked.to_bytes(size, "big"))

    def message(self):
        first, size = self.file.read(2)
        if size >= 126:
            size = int.from_bytes(self.file.read(2 if size == 126 else 8), "big")
        self.opcodes.append(first & 15)
        payload = self.file.read(size)
        if first & COMPRESSED:
            self.compressed_sizes.append(size)
            payload = zlib.decompressobj(-15).decompress(payload + b"\0\0\xff\xff")
        return first & 15, payload

    def read(self):
        opcode, payload = self.message()
        if opcode != CLOSE:
            return payload
        self.close_status = int.from_bytes(payload[:2], "big")
        return b""


class Client:
    """Keyword arguments are headers, with `_` for `-`. One that is None is left out."""

    def __init__(self, link, version="1.2"):
        self.link = Tcp(link) if isinstance(link, int) else link
        self.version, self.input, self.heartbeats, self.receipts, self.early = version, b"", 0, 0, []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if hasattr(self.link, "file"):
            self.link.file.close()
        self.link.socket.close()

    def encode(self, command, body=b"", **headers):
        def escape(text):
            return (
                text
                if self.version == "1.0" or command == "CONNECT"
                else "".join(ESCAPES.get(c, c) for c in text)
            )

        lines = [
            f"{escape(name.replace('_', '-'))}:{escape(str(value))}\n"
            for name, value in headers.items()
            if value is not None
        ]
        return f"{command}\n{''.join(lines)}\n".encode() + body + b"\0"

    def send(self, command, body=b"", **headers):
        self.link.write(self.encode(command, body, **headers))

    def parse(self):
        start = self.input.lstrip(b"\n")
        self.heartbeats += len(self.input) - len(start)
        self.input = start
        end = start.find(b"\n\n")
        if end < 0:
            return None
        command, *lines = start[:end].decode(errors="surrogateescape").split("\n")
        pairs = [line.split(":", 1) for line in reversed(lines)]
        if self.version != "1.0":
            pairs = [[re.sub(r"\\.", lambda m: MEANINGS[m.group()], text) for text in pair] for pair in pairs]
        headers = dict(pairs)
        size = int(headers.get("content-length", 0))
        if len(start) < end + size + 4:
            return None
        assert start[end + size + 2: end + size + 4] == b"\0\n"
        self.input = start[end + size + 4:]
        return Frame(command, headers, start[end + 2: end + 2 + size])

    def read(self):
        """The next frame, or None at the end of the connection."""
        while not (frame := self.parse()):
            data = self.link.read()
            if not data:
                return None
            self.input += data
        return frame

    def expect(self, command):
        frame = self.early.pop(0) if self.early and command == "MESSAGE" else self.read()
        assert frame and frame.command == command, frame
        return frame

    def connect(self, **headers):
        self.send(
            "CONNECT", **{"accept_version": self.version, "login": "guest", "passcode": "guest", **headers}
        )
        self.connected = self.expect("CONNECTED").headers
        return self

    def call(self, command, body=b"", **headers):
        """Sends a frame and waits for its receipt. Messages that come first are kept for `expect`."""
        self.receipts += 1
        self.send(command, body, receipt=self.receipts, **headers)
        while (frame := self.read()) and frame.command == "MESSAGE":
            self.early.append(frame)
        assert frame == ("RECEIPT", {"receipt-id": str(self.receipts)}, b""), frame

    def error(self):
        """The next frame must be an ERROR, and the last one."""
        frame = self.expect("ERROR")
        assert self.read() is None
        return frame

    def refused(self, command, body=b"", **headers):
        """Returns the header `message` of the ERROR that answers this frame."""
        self.send(command, body, receipt="refused", **headers)
        frame = self.error()
        assert frame.headers["receipt-id"] == "refused"
        return frame.headers["message"]
