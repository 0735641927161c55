"""What the tests of expiry and dead-lettering share."""

import struct

import pika
from amqp_raw import Coder
from http_api import Api, path
from raw_client import login
from waiting import wait_until


AT_LEAST_ONCE = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}


def declare(channel, name, kind="quorum", more=None, **arguments):
    """Declares a durable queue. A keyword such as message_ttl stands for x-message-ttl."""
    named = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
    channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind, **named, **(more or {})})


def declare_with_target(channel, name, kind="quorum", more=None, **arguments):
    """Declares `name`, which dead-letters to the new queue `name`-dead."""
    declare(channel, f"{name}-dead", kind)
    target = {"dead_letter_exchange": "", "dead_letter_routing_key": f"{name}-dead"}
    declare(channel, name, kind, more, **target, **arguments)


def publish(channel, name, *bodies, **properties):
    for body in bodies:
        channel.basic_publish("", name, body, pika.BasicProperties(delivery_mode=2, **properties))


def ready(channel, name):
    return channel.queue_declare(name, passive=True).method.message_count


def wait_for_ready(channel, name, count):
    wait_until(lambda: ready(channel, name) == count, f"{count} messages in {name}")


def take_all(channel, name):
    bodies = []
    while (got := channel.basic_get(name, auto_ack=True))[0]:
        bodies.append(got[2])
    return bodies


def fill(cluster, node, name, count):
    """Publishes `count` persistent messages whose bodies are their numbers, much faster than pika does."""
    raw, coder = login(cluster, node), Coder("")
    header = struct.pack(">HHQ", 60, 0, 8) + coder.properties({"delivery_mode": 2})
    start = raw.frame(1, 1, coder.method("basic.publish", {"routing_key": name})) + raw.frame(2, 1, header)
    raw.s.sendall(b"".join(start + raw.frame(3, 1, b"%08d" % number) for number in range(count)))
    raw.call(1, "channel.close", reply_code=200)
    raw.close()


def route_to(name):
    """The policy keys that dead-letter to a queue."""
    return {"dead-letter-exchange": "", "dead-letter-routing-key": name}


def put_policy(cluster, node, name, definition):
    """Sets the policy of one queue, or clears it if `definition` is empty."""
    api, target = Api(cluster, node), path("policies", "/", name)
    if definition:
        policy = {"pattern": f"^{name}$", "definition": definition, "apply-to": "queues"}
        answer = api.request("PUT", target, policy)
    else:
        answer = api.request("DELETE", target)
    assert answer.status in (201, 204), answer


def listed(cluster, node, name):
    """The queue as the HTTP API shows it. It is empty while the node has not heard of the queue."""
    answer = Api(cluster, node).request("GET", path("queues", "/", name))
    assert answer.status in (200, 404), answer
    return answer.body if answer.status == 200 else {}


def counters(cluster, node, name, column="dropped"):
    """The reasons in a column of counters that are not zero."""
    row = cluster.queue_row(node, name, column)
    return {reason: count for reason, count in (row[column] or {}).items() if count}
