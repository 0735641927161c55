"""What the tests of expiry and dead-lettering share."""

import pika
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
