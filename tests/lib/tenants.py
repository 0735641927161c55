"""Helpers for tests that work with users and virtual hosts of their own."""
import itertools
from collections.abc import Callable

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

from warren import Cluster

numbers = itertools.count()


def connect(cluster: Cluster, node: str, vhost: str, user: str, password: str) -> pika.BlockingConnection:
    credentials = pika.PlainCredentials(user, password)
    return pika.BlockingConnection(
        pika.ConnectionParameters("127.0.0.1", cluster.port(node), vhost, credentials)
    )


def refusal(action: Callable[[], object]) -> tuple[int, str]:
    """The code and the text with which the broker closes the channel or the connection."""
    closed = (pika.exceptions.ChannelClosedByBroker, pika.exceptions.ConnectionClosedByBroker)
    with pytest.raises(closed) as error:
        action()
    return error.value.reply_code, error.value.reply_text


def depth(channel: BlockingChannel, queue: str) -> int:
    return channel.queue_declare(queue, passive=True).method.message_count


class Tenant:
    """A new vhost, and a new user who may do everything in it."""

    def __init__(self, cluster: Cluster, *vhost_options: str) -> None:
        self.cluster = cluster
        self.vhost = self.user = f"tenant{next(numbers)}"
        self.connections: list[pika.BlockingConnection] = []
        cluster.ctl("n1", "add_vhost", self.vhost, *vhost_options)
        cluster.ctl("n1", "add_user", self.user, "secret")
        self.ctl("set_permissions", self.user, ".*", ".*", ".*")

    def ctl(self, *words: str, check: bool = True):
        return self.cluster.ctl("n1", "-p", self.vhost, *words, check=check)

    def json(self, *words: str):
        return self.cluster.json("n1", "-p", self.vhost, *words)

    def try_connect(self, node: str = "n1") -> pika.BlockingConnection | None:
        try:
            return self.connect(node)
        except pika.exceptions.AMQPConnectionError:
            return None

    def connect(self, node: str = "n1") -> pika.BlockingConnection:
        self.connections.append(connect(self.cluster, node, self.vhost, self.user, "secret"))
        return self.connections[-1]

    def channel(self, node: str = "n1") -> BlockingChannel:
        channel = self.connect(node).channel()
        channel.confirm_delivery()
        return channel

    def close(self) -> None:
        for connection in self.connections:
            try:
                connection.close()
            except pika.exceptions.AMQPError:
                pass  # The test had it closed.
