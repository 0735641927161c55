# SPDX-License-Identifier: Apache-2.0
"""The order of deliveries and answers when a consumer ends."""

from protocol_scenarios import scenario
from scenarios_queue_rules import Queues, rules

NOTIFY = {"consumer_cancel_notify": True}
NUMBERS = [b"%d" % i for i in range(6)]


@rules("quorum", capabilities=NOTIFY)
def order_after_a_single_active_consumer_times_out(q):
    for prefetch in (1, 3):
        name = f"q{prefetch}~"
        q.declare(name, x_single_active_consumer=True)
        q.c.fill(name, *NUMBERS)
        first, second = q.b.login(capabilities=NOTIFY), q.b.login()
        first.is_quiet = True
        first.call(1, "basic.qos", prefetch_count=prefetch)
        first.call(1, "basic.consume", queue=name, arguments={"x-consumer-timeout": 1500})
        second.call(1, "basic.consume", queue=name, consumer_tag="next")
        if q.b.is_for_3:
            first.until("channel.close")
            first.send(1, "channel.close-ok")
        for _ in NUMBERS:
            second.recv(30)


@rules("classic")
def order_of_publishes_and_a_cancel(q):
    for name, no_ack, arguments in [("auto~", True, {}), ("manual~", False, {}),
                                    ("single~", True, {"x_single_active_consumer": True})]:
        q.declare(name, **arguments)
        q.c.call(1, "basic.consume", queue=name, consumer_tag="c", no_ack=no_ack)
        with q.c.one_write():
            for body in NUMBERS:
                q.c.publish("", name, body, {"delivery_mode": 2})
            q.c.send(1, "basic.cancel", consumer_tag="c")
        q.c.until("basic.cancel-ok")


@scenario
def order_of_delete_ok_and_cancel(b):
    for kind in ("classic", "quorum", "stream"):
        q = Queues(b, kind, capabilities=NOTIFY)
        q.declare(f"{kind}~")
        q.quietly("basic.qos", prefetch_count=1)
        q.c.call(1, "basic.consume", queue=f"{kind}~", consumer_tag="c")
        q.c.call(1, "queue.delete", queue=f"{kind}~")
        q.c.recv()


@rules("classic")
def get_beside_a_single_active_consumer(q):
    q.declare("q~", x_single_active_consumer=True)
    q.c.fill("q~", *NUMBERS[:3])
    q.get("q~", no_ack=True)
    q.c.call(2, "basic.qos", prefetch_count=1)
    q.c.call(2, "basic.consume", queue="q~", consumer_tag="active")
    q.c.recv()
    q.drain("q~", 1)
