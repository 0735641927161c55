# SPDX-License-Identifier: Apache-2.0
"""What applications of RabbitMQ 3 rely on. These are recorded only from 3.13, beside the other scenarios."""

import functools
import struct

from protocol import SCENARIOS
from scenarios_queue_rules import rules

# 3.13 has nothing of what these are about.
LEFT_OUT = {
    "default_delivery_limit": "there is no limit, which no_default_limit shows",
    "exchange_type_local_random": "the exchange type is new in 4.0",
    "quorum_rules_consumer_timeout": "the consumer is not cancelled, which timeout_closes_the_channel shows",
    "quorum_rules_delayed_retry": "delayed retries are new in 4.3",
}


def for_version_3(scenario):
    @functools.wraps(scenario)
    def run(b):
        b.is_for_3 = True
        scenario(b)
    return run


SCENARIOS_OF_3 = [for_version_3(scenario) for scenario in SCENARIOS if scenario.__name__ not in LEFT_OUT]


def of_version_3(*kinds, **login):
    return rules(*kinds, infix="3", add=SCENARIOS_OF_3.append, **login)


both = of_version_3("classic", "quorum")
classic = of_version_3("classic")
quorum = of_version_3("quorum")


def take(q, name, count=1):
    q.wait_for(name, count)
    return q.get(name)


def quiet_take(q, name):
    return q.c.hush(lambda: take(q, name))


# ---- x-death ----


@both
def retry_by_republishing(q):
    q.declare("work~")
    q.declare("wait~", x_message_ttl=1, x_dead_letter_exchange="", x_dead_letter_routing_key="work~")
    q.c.fill("wait~", b"job", props={"headers": {"own": "kept"}})
    for _ in range(4):
        job = take(q, "work~")
        q.c.send(1, "basic.ack", delivery_tag=job.delivery_tag)
        q.c.fill("wait~", job.body, props=job.props)


@both
def rejected_and_republished(q):
    q.with_target("q~")
    q.c.fill("q~", b"job")
    for _ in range(3):
        q.c.send(1, "basic.reject", delivery_tag=quiet_take(q, "q~").delivery_tag)
        job = take(q, "dead-q~")
        q.c.send(1, "basic.ack", delivery_tag=job.delivery_tag)
        q.c.fill("q~", job.body, props=job.props)


def death(queue, **fields):
    return {"count": ("l", 5), "reason": "rejected", "queue": queue, "time": ("T", 1700000000),
            "exchange": "old", "routing-keys": ["key"], **fields}


@classic
def deaths_that_a_client_wrote(q):
    q.with_target("q~")
    first = {"x-first-death-queue": "first", "x-first-death-reason": "maxlen", "x-first-death-exchange": "x"}
    for label, headers in {
        "another queue": {"x-death": [death("other")]},
        "second in the list": {"x-death": [death("other"), death("q~")]},
        "a count of 32 bits": {"x-death": [death("q~", count=5)]},
        "a count of 8 bits": {"x-death": [death("q~", count=("b", 5))]},
        "an original expiration": {"x-death": [death("q~", **{"original-expiration": "500"})]},
        "an empty list": {"x-death": []},
        "no table": {"x-death": [7]},
    }.items():
        q.b.note(label)
        q.c.fill("q~", b"job", props={"headers": {**headers, **first}})
        q.c.send(1, "basic.reject", delivery_tag=quiet_take(q, "q~").delivery_tag)
        take(q, "dead-q~")


@classic
def cycle_through_a_client(q):
    q.declare("work~")
    q.declare("wait~", x_message_ttl=1, x_dead_letter_exchange="", x_dead_letter_routing_key="work~")
    q.c.fill("wait~", b"has expired there",
             props={"headers": {"x-death": [death("work~", reason="expired")]}})
    q.c.fill("wait~", b"last")
    q.c.call(1, "basic.consume", queue="work~", consumer_tag="c")
    while q.c.recv().body != b"last":
        pass


# ---- quorum queues ----


@quorum
def nacks_reach_the_limit(q):
    q.with_target("q~", x_delivery_limit=3)
    q.c.fill("q~", b"job")
    for _ in range(4):
        q.c.send(1, "basic.nack", delivery_tag=take(q, "q~").delivery_tag, requeue=True)
    q.drain("dead-q~", 1)


@quorum
def requeue_position(q):
    for name, arguments in (("unlimited~", {}), ("limited~", {"x_delivery_limit": 9})):
        q.declare(name, **arguments)
        q.c.fill(name, b"1", b"2", b"3", b"4")
        tags = [q.get(name).delivery_tag for _ in range(2)]
        q.c.send(1, "basic.reject", delivery_tag=tags[1], requeue=True)
        q.wait_for(name, 3)
        q.c.fill(name, b"5")
        q.c.send(1, "basic.nack", delivery_tag=tags[0], requeue=True)
        q.wait_for(name, 5)
        q.c.fill(name, b"6")
        q.drain(name, 6)


@quorum
def position_after_a_close_and_a_recover(q):
    for name, method, fields in (("a~", "basic.recover", {"requeue": True}), ("b~", "channel.close", {})):
        q.declare(name)
        q.c.fill(name, b"1", b"2")
        q.c.call(2, "basic.get", queue=name)
        q.c.call(2, method, **fields)
        q.drain(name, 2)


@quorum
def no_default_limit(q):
    q.declare("q~")
    q.c.fill("q~", b"job")
    for _ in range(25):
        tag = quiet_take(q, "q~").delivery_tag
        q.c.hush(lambda tag=tag: q.c.send(1, "basic.reject", delivery_tag=tag, requeue=True))
    take(q, "q~")


# ---- consumers ----


@of_version_3("classic", "quorum", capabilities={"consumer_cancel_notify": True})
def timeout_closes_the_channel(q):
    q.declare("q~", x_consumer_timeout=200)
    q.c.fill("q~", b"job")
    q.c.call(2, "basic.consume", queue="q~", consumer_tag="stuck")
    q.c.until("channel.close", "basic.cancel")
    q.c.send(2, "channel.close-ok")
    take(q, "q~")


@classic
def global_prefetch(q):
    for name in ("a~", "b~"):
        q.declare(name)
    q.c.fill("a~", b"1", b"2")
    q.c.fill("b~", b"3", b"4")
    q.c.call(1, "basic.qos", prefetch_count=2, **{"global": True})
    q.c.call(1, "basic.consume", queue="a~", consumer_tag="a")
    q.c.recv(), q.c.recv()
    q.c.call(1, "basic.consume", queue="b~", consumer_tag="b")
    q.c.silence()
    q.c.send(1, "basic.qos", prefetch_count=3, **{"global": True})
    q.b.note(sorted(q.c.hush(q.c.recv).name for _ in range(2)))
    q.c.silence()


# ---- declarations and frames ----


@classic
def old_arguments(q):
    for name, value in (("x-queue-master-locator", "min-masters"), ("x-queue-version", 1),
                        ("x-queue-mode", "lazy"), ("x-ha-policy", "all")):
        for _ in range(2):
            q.c.call(1, "queue.declare", queue=f"{name}~", arguments={"x-queue-type": "classic", name: value})


@of_version_3("classic", frame_max=4096)
def small_frames(q):
    q.declare("q~")
    q.c.publish("", "q~", struct.pack("10000x"))
    take(q, "q~")
