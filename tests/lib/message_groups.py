"""What the tests of message groups share. "a1" is the first message with the key "a", and "n1" has none."""
import struct

import pika

from amqp_raw import Coder
from dead_letters import declare
from raw_client import login
from waiting import wait_until

BY_HEADER = {"x-message-group-by": "header:k"}
FAIR = {"x-message-group-mode": "fair"}


def send(channel, name, words, **properties):
    headers = properties.pop("headers", {})
    for word in words.split():
        key = {} if word[0] == "n" else {"k": word[0]}
        channel.basic_publish("", name, word,
                              pika.BasicProperties(delivery_mode=2, headers=key | headers, **properties))


def declare_filled(channel, name, kind, words="", more=None, **arguments):
    declare(channel, name, kind, BY_HEADER | (more or {}), **arguments)
    send(channel, name, words)


def flood(cluster, node, name, keys):
    """Publishes a message for each key, much faster than pika does. Its body is its position."""
    raw, coder = login(cluster, node), Coder("")
    method = raw.frame(1, 1, coder.method("basic.publish", {"routing_key": name}))
    header = struct.pack(">HHQ", 60, 0, 8) + coder.properties({"delivery_mode": 2, "headers": {"k": "#" * 8}})
    before, after = (method + raw.frame(2, 1, header)).split(b"#" * 8)
    for start in range(0, len(keys), 10000):
        raw.s.sendall(b"".join(before + b"%08d" % key + after + raw.frame(3, 1, b"%08d" % at)
                               for at, key in enumerate(keys[start:start + 10000], start)))
    raw.call(1, "channel.close", reply_code=200)
    raw.close()


class Reader:
    """A consumer on a channel of its own. `got` has the bodies in the order of their arrival."""

    def __init__(self, connection, name, prefetch=10, **options):
        self.connection, self.channel, self.got, self.tags = connection, connection.channel(), [], {}
        self.channel.basic_qos(prefetch_count=prefetch)
        self.tag = self.channel.basic_consume(name, self.on_message, **options)

    def on_message(self, channel, method, properties, body):
        self.got.append(body.decode())
        self.tags[body.decode()] = method.delivery_tag

    def wait(self, count):
        """Waits for `count` deliveries in all, and returns those that there are."""
        def has_enough():
            self.connection.process_data_events(0 if len(self.got) >= count else 0.01)
            return len(self.got) >= count

        wait_until(has_enough, f"{count} deliveries", step_s=0, details=lambda: self.got)
        return " ".join(self.got)

    def ack(self, word):
        self.channel.basic_ack(self.tags.pop(word))

    def reject(self, word, requeue=True):
        self.channel.basic_reject(self.tags.pop(word), requeue)

    def work(self, count):
        """Acknowledges each of the next deliveries in turn."""
        first = len(self.got) - len(self.tags)
        for at in range(first, first + count):
            self.wait(at + 1)
            self.ack(self.got[at])
        return " ".join(self.got[first:first + count])
