"""Helpers for tests that speak AMQP 0-9-1 frame by frame and need no transcript."""
import contextlib
import socket
import struct
from collections.abc import Iterator
from typing import Any

from amqp_raw import Broker, Connection
from warren import Cluster

CAPABILITIES = {
    "consumer_cancel_notify": True,
    "connection.blocked": True,
    "authentication_failure_close": True,
}
PERSISTENT = {"delivery_mode": 2}


def connect(cluster: Cluster, node: str = "n1") -> Connection:
    """Returns a socket on which nothing has been sent yet."""
    connection = Broker(cluster.port(node), "").connect()
    connection.is_quiet = True
    return connection


def login(cluster: Cluster, node: str = "n1", **options: Any) -> Connection:
    """Returns a connection with channel 1 open. The options are those of Connection.login."""
    return connect(cluster, node).login(**{"capabilities": CAPABILITIES, **options})


@contextlib.contextmanager
def one_write(connection: Connection) -> Iterator[None]:
    """Everything sent inside the block goes out in a single write at its end."""
    pieces: list[bytes] = []
    connection.push = pieces.append
    try:
        yield
    finally:
        del connection.push
    connection.push(b"".join(pieces))


def reset(connection: Connection) -> None:
    """Ends the connection with a TCP reset, as the kernel does for a killed process with unread input."""
    connection.s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.drop()


def counts(connection: Connection, queue: str) -> tuple[int, int]:
    """Returns the queue's ready messages and its consumers."""
    reply = connection.call(1, "queue.declare", queue=queue, passive=True)
    assert reply.name == "queue.declare-ok", reply.values
    return reply.message_count, reply.consumer_count


def properties_text(connection: Connection, message: Any) -> str:
    return str(connection.coder.read_properties(message.props))
