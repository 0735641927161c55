"""Definitions with many objects, and clients that consume from them."""
import raw_client

STREAMS_MAX = 500  # Each has files of its own.


def queue_type(i):
    if i % 100 == 1 and i < 100 * STREAMS_MAX:
        return "stream"
    return "classic" if i % 10 == 2 else "quorum"


def large_definitions(queues, bindings):
    """The queues are q0, q1 and so on. Half of the bindings are of the exchange "wide"."""
    exchanges, users = queues // 10, queues // 50
    everything = {"vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}
    names = [f"u{i}" for i in range(users)]
    return {
        "vhosts": [{"name": "/"}],
        "users": [{"name": "guest", "password": "guest", "tags": ["administrator"]}]
        + [{"name": name, "password": name, "tags": []} for name in names],
        "permissions": [{"user": name, **everything} for name in ["guest", *names]],
        "exchanges": [{"vhost": "/", "name": name, "type": "topic"}
                      for name in ["wide", *(f"x{i}" for i in range(exchanges))]],
        "queues": [{"vhost": "/", "name": f"q{i}", "type": queue_type(i)} for i in range(queues)],
        "bindings": [{"vhost": "/", "source": "wide" if i % 2 == 0 else f"x{i // 2 % exchanges}",
                      "destination": f"q{i % queues}", "destination_type": "queue", "routing_key": f"key.{i}"}
                     for i in range(bindings)],
    }


def open_consumers(cluster, node, count, channels=100):
    """Returns connections that have `count` channels together, each with a consumer of a quorum queue."""
    connections = []
    for first in range(0, count, channels):
        connection = raw_client.login(cluster, node, channels=0)
        connections.append(connection)
        with connection.one_write():
            for number in range(1, channels + 1):
                connection.send(number, "channel.open")
                connection.send(number, "basic.consume", queue=f"q{(first + number - 1) // 2 * 10}")
        replies = {connection.recv().name for _ in range(2 * channels)}
        assert replies == {"channel.open-ok", "basic.consume-ok"}
    return connections
