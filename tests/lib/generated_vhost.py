# SPDX-License-Identifier: Apache-2.0
"""Fills a vhost from a seed with every kind of object, and remembers what a copy of it must hold."""

from dataclasses import dataclass, field

import field_values
from amqp_raw import Broker
from http_api import Api, path
from stream_client import StreamClient

HOUR_MS = 3_600_000
EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


def log_in(cluster, vhost):
    connection = Broker(cluster.port("n1"), "~").connect(timeout=60).login(vhost=vhost)
    connection.is_quiet = True
    ask(connection, "confirm.select")
    return connection


def ask(connection, method, **fields):
    answer = connection.call(1, method, **fields)
    assert not answer.name.endswith(".close"), (method, answer.reply_text, fields)
    return answer


def publish(connection, queue, body, properties):
    """Returns whether the queue has confirmed the message."""
    connection.publish("", queue, body, properties)
    return connection.recv().name == "basic.ack"


def drain(connection, queue):
    messages = []
    while (got := ask(connection, "basic.get", queue=queue, no_ack=True)).name == "basic.get-ok":
        messages.append((got.body, got.props))
    return messages


@dataclass
class Message:
    state: str  # unacked, retry, dead, delayed or ready; they are published in this order.
    body: bytes
    properties: bytes
    priority: int


@dataclass
class Queue:
    name: bytes
    kind: str
    arguments: list
    messages: list = field(default_factory=list)
    consumed_id: str = ""  # The queue still remembers it.

    def having(self, *states):
        return [m for m in self.messages if m.state in states]


class GeneratedVhost:
    """`holder` has the unacknowledged messages, and must stay open until the backup is taken."""

    def __init__(self, cluster, name, rng, queues):
        self.name, self.rng, self.api = name, rng, Api(cluster)
        self.queues, self.bindings, self.streams = [], [], []
        self.add_access()
        self.holder = log_in(cluster, name)
        kinds = ["headers", "direct", "topic", "fanout", "x-modulus-hash"]
        self.exchanges = [self.add_exchange(i, kind) for i, kind in enumerate(kinds)]
        ask(self.holder, "exchange.declare", exchange="dead", type="fanout", durable=True)
        for i in range(queues):
            self.add_queue(i)
        self.add_bindings()
        with StreamClient(cluster.port("n1", "stream"), vhost=name) as client:
            for i in range(2):
                self.add_stream(client, f"stream{i}")
        self.add_limits()

    def add_access(self):
        rng, api, name = self.rng, self.api, self.name
        api.put(path("vhosts", name), {"description": "f\u00fcr \"tests\"", "tags": rng.sample("abc", 2),
                                       "default_queue_type": rng.choice(["classic", "quorum"])})
        api.request("PUT", path("permissions", name, "guest"), EVERYTHING)
        api.put(path("users", name), {"password": "pw", "tags": rng.choice(["", "management,monitoring"])})
        api.put(path("permissions", name, name), {"configure": "^$", "write": "a|b", "read": ".*"})
        api.put(path("topic-permissions", name, name), {"exchange": "amq.topic", "write": "^a", "read": ""})
        api.put(path("global-parameters", name), {"value": [rng.random(), field_values.DOUBLES[0], None]})
        api.put(path("operator-policies", name, "cap"),
                {"pattern": "^q", "apply-to": "queues", "definition": {"expires": 10 * HOUR_MS}})

    def add_limits(self):
        """They come last, so they can be below what exists."""
        for target, limit in [(("vhost-limits", self.name, "max-queues"), self.rng.randrange(3)),
                              (("vhost-limits", self.name, "max-connections"), self.rng.randrange(20, 30)),
                              (("user-limits", self.name, "max-connections"), self.rng.randrange(2)),
                              (("user-limits", self.name, "max-channels"), self.rng.randrange(2))]:
            self.api.expect(204, "PUT", path(*target), {"value": limit})

    def add_exchange(self, i, kind):
        name = f"x{i}"
        ask(self.holder, "exchange.declare", exchange=name, type=kind, durable=self.rng.random() < 0.8,
            internal=self.rng.random() < 0.3, arguments=field_values.table(self.rng))
        return name

    def bind(self, method, **fields):
        ask(self.holder, method, **fields)
        self.bindings.append((method, fields))

    def add_bindings(self):
        rng = self.rng
        for i, edge in enumerate(field_values.EDGES):
            self.bind("queue.bind", queue=self.queues[0].name, exchange="x0", routing_key=b"edge%d" % i,
                      arguments=[(b"v", edge)])
        for i, queue in enumerate(self.queues):
            self.bind("queue.bind", queue=queue.name, exchange=rng.choice(self.exchanges),
                      routing_key=rng.choice([b"a.*", b"", b"k\0"]), arguments=field_values.table(rng))
            self.bind("exchange.bind", destination=rng.choice(self.exchanges), source="amq.headers",
                      routing_key=b"%d" % i, arguments=field_values.table(rng))

    def make_message(self, state, number, queue, is_ranked):
        rng = self.rng
        headers = field_values.table(rng) + [(b"x-delay", ("l", HOUR_MS))] * (state == "delayed")
        # The broker sorts the headers of a message, as RabbitMQ does.
        properties = {"headers": sorted(headers), "delivery_mode": rng.choice([1, 2]),
                      "message_id": f"id{number}", "timestamp": rng.randrange(2**64),
                      "correlation_id": rng.randbytes(5)}
        priority = rng.randrange(1, 6) if is_ranked else 0
        if is_ranked:
            properties["priority"] = priority
        if rng.random() < 0.3:
            properties["expiration"] = str(2 * HOUR_MS)
        body = b"%d:" % number + rng.randbytes(rng.choice([0, 10, 100, 5000]))
        queue.messages.append(Message(state, body, self.holder.coder.properties(properties), priority))

    def choose_limit(self, queue, overflow, is_full):
        """The settings for a limit that the messages just fit into."""
        counted = queue.having("ready", "retry", *(["delayed", "dead"] if overflow != "drop-head" else []))
        if self.rng.random() < 0.5:
            return {"max-length": len(counted) + (not is_full)}
        # Each other message is ready for a moment.
        sizes = [sum(len(m.body) + len(m.properties) * (queue.kind == "quorum") for m in messages)
                 for messages in [counted, *([m] for m in queue.messages)]]
        return {"max-length-bytes": max(sizes) + (not is_full)}

    def add_queue(self, i):
        """The first eight go through both types and the ways to overflow. The rest is chance."""
        rng = self.rng
        kind = ["classic", "quorum"][i % 2]
        overflows = ["drop-head", "reject-publish", None,
                     "reject-publish-dlx" if kind == "classic" else "reject-publish"]
        overflow = overflows[i // 2] if i < 8 else rng.choice(overflows)
        name = {4: b"", 5: b"q\0%d" % i}.get(i, b"q%d" % i)
        queue = Queue(name, kind, [(b"x-queue-type", kind), *field_values.table(rng)])
        counts = {"unacked": rng.randrange(1, 6), "retry": 0, "dead": 0, "delayed": rng.randrange(3),
                  "ready": rng.randrange(1, 12)}
        settings = {"delayed-delivery": True}
        if kind == "quorum":
            counts["retry"] = rng.randrange(3)
            settings |= {"delayed-retry-type": "all", "delayed-retry-min": HOUR_MS}
        if kind == "quorum" and overflow == "reject-publish":
            counts["dead"] = rng.randrange(1, 4)
            settings |= {"dead-letter-exchange": "dead", "dead-letter-strategy": "at-least-once"}
        is_ranked = rng.random() < 0.4
        for is_set, more in [(is_ranked and kind == "classic", {"max-priority": 5}),
                             (rng.random() < 0.4, {"message-ttl": 3 * HOUR_MS}),
                             (i < 2 or rng.random() < 0.3, {"deduplication-window": HOUR_MS})]:
            settings |= more if is_set else {}
        for state, count in counts.items():
            for _ in range(count):
                self.make_message(state, len(queue.messages), queue, is_ranked)
        if overflow:
            is_full = i < 8 or rng.random() < 0.7
            settings |= {"overflow": overflow} | self.choose_limit(queue, overflow, is_full)
        queue.arguments += [(f"x-{key}".encode(), setting) for key, setting in settings.items()]
        declared = ask(self.holder, "queue.declare", queue=name, durable=True, arguments=queue.arguments)
        queue.name = declared.queue
        self.fill(queue, "deduplication-window" in settings)
        if overflow and overflow != "drop-head" and rng.random() < 0.5:
            self.api.put(path("policies", self.name, f"lower{i}"),
                         {"pattern": f"^q{i}$", "apply-to": "queues", "definition": {"max-length": 1}})
        self.queues.append(queue)

    def fill(self, queue, deduplicates):
        holder = self.holder
        if deduplicates:
            queue.consumed_id = "consumed"
            assert publish(holder, queue.name, b"", {"message_id": queue.consumed_id})
            ask(holder, "basic.get", queue=queue.name, no_ack=True)
        for m in queue.messages:
            assert publish(holder, queue.name, m.body, m.properties), queue
            if m.state in ("unacked", "retry", "dead"):
                got = ask(holder, "basic.get", queue=queue.name)
                assert (got.body, got.props) == (m.body, m.properties)
                if m.state != "unacked":
                    holder.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=m.state == "retry")
                    ask(holder, "queue.declare", queue=queue.name, passive=True)

    def add_stream(self, client, name):
        rng = self.rng
        retention = rng.choice([{}, {"max-age": "1h"}, {"max-length-bytes": "20000"}])
        client.create(name, {"stream-max-segment-size-bytes": "5000"} | retention)
        client.declare_publisher(len(self.streams), name, "writer")
        sequence = 1
        for _ in range(rng.randrange(3, 30)):
            bodies = [rng.randbytes(rng.choice([1, 100, 2000])) for _ in range(rng.randrange(1, 4))]
            client.write(len(self.streams), sequence, bodies)
            sequence += len(bodies)
        client.store_offset("reader", name, 2)
        client.query_offset("reader", name)
        client.write(len(self.streams), sequence, [b"last"])
        self.streams.append(name)
