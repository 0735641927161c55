# SPDX-License-Identifier: Apache-2.0
"""A node that stands in for RabbitMQ as the source of a shovel, because it never tells a stream's id."""
import contextlib
import socket
import threading

from warren import Cluster

KEY = b"warren.stream-id"  # A shovel asks for the id with this key (node/session/stream_id.h).


def copy(source, target):
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data.replace(KEY, b"x" * len(KEY)))
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class NodeWithoutStreamIds(Cluster):
    """Its AMQP port is that of a relay, which renames the key so that the node ignores it."""

    def __init__(self):
        super().__init__(1)
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.accept, daemon=True).start()

    def __exit__(self, *exception):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        super().__exit__(*exception)

    def port(self, node, kind="amqp"):
        return self.listener.getsockname()[1] if kind == "amqp" else super().port(node, kind)

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client):
        address = "127.0.0.1", super().port("n1", "amqp")
        with contextlib.suppress(OSError), client, socket.create_connection(address) as node:
            answers = threading.Thread(target=copy, args=(node, client), daemon=True)
            answers.start()
            copy(client, node)
            answers.join()
