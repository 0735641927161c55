"""AMQP 1.0 links behave as those of RabbitMQ 4.3 do.

To record again, run this file with the AMQP port of a RabbitMQ node and an empty virtual host.
"""
import itertools
import sys
from pathlib import Path

import pika
import pytest

import amqp10
from amqp10_client import Client, Management, condition, described, split, uint
from warren import Cluster

RECORDED = Path(__file__).with_name("amqp10_recorded_links.txt")
TYPES = ("classic", "quorum", "stream")
MESSAGE = amqp10.message(b"m")
SETTLED, SECOND = 1, 1


class Broker:
    def __init__(self, port, vhost):
        self.port, self.vhost, self.clients = port, vhost, []
        self.manage = Management(self.connect())

    def connect(self):
        self.clients.append(Client(self.port).open(f"vhost:{self.vhost}").begin())
        return self.clients[-1]

    def declare(self, name, kind="classic", **arguments):
        arguments = {key.replace("_", "-"): value for key, value in arguments.items()}
        body = {"arguments": {"x-queue-type": kind} | arguments}
        assert Management(self.connect())("PUT", f"/queues/{name}", body).status == 201
        return f"/queues/{name}"

    def count(self, address):
        return self.manage("GET", address).body[b"message_count"]

    def headers_in_0_9_1(self, name):
        parameters = pika.ConnectionParameters("127.0.0.1", self.port, self.vhost)
        with pika.BlockingConnection(parameters) as connection:
            return connection.channel().basic_get(name, auto_ack=True)[1].headers


def a_settled_link_may_ask_for_the_second_receive_mode(broker):
    queue, c = broker.declare("second"), broker.connect()
    sender = c.attach(False, described("target", queue), SETTLED, SECOND)
    yield c.attached.fields[3:5], c.attached.fields[6] is not None
    c.expect("flow")
    c.send("transfer", uint(sender), uint(0), b"tag", uint(0), True, payload=MESSAGE)
    receiver = c.attach(True, described("source", queue), SETTLED, SECOND)
    yield c.attached.fields[3:5]
    c.flow(receiver, 0, 1)
    yield amqp10.body(c.receive().message)


def only_the_annotation_x_cc_routes(broker):
    queue, other, c = broker.declare("cc"), broker.declare("cc-other"), broker.connect()
    sender = c.sender(queue)
    for annotations, properties in ((None, {"CC": "cc-other"}), (None, {"BCC": "cc-other"}),
                                    (None, {"CC": ["cc-other"], "BCC": ["cc-other"]}),
                                    ({"x-cc": ["cc-other"]}, None), ({"x-cc": ["cc-other"]}, {"CC": "text"})):
        message = amqp10.message(b"m", annotations=annotations, application_properties=properties)
        yield c.publish(sender, message).name, broker.count(other), broker.headers_in_0_9_1("cc")


def an_array_may_have_items_without_width(broker):
    for kind in TYPES:
        queue, c = broker.declare(f"array-{kind}", kind), broker.connect()
        receiver, sender = c.receiver(queue), c.sender(queue)
        for count, value in enumerate(("e0020341", "e002ff43")):
            yield c.publish(sender, amqp10.section("amqp-value", ("raw", bytes.fromhex(value)))).name
            c.flow(receiver, count, 1)
            yield split(c.receive().message)[2].hex()


def a_sender_is_detached_when_its_queue_is_deleted(broker):
    for kind in TYPES:
        queue, c = broker.declare(f"deleted-{kind}", kind), broker.connect()
        c.publish(c.sender(queue), MESSAGE)
        broker.manage("DELETE", queue)
        yield kind, condition(c.expect("detach"))


def a_sender_is_detached_when_it_misses_its_exchange(broker):
    c = broker.connect()
    broker.manage("PUT", "/exchanges/deleted", {})
    sender, anonymous = c.sender("/exchanges/deleted"), c.sender(None)
    Management(c)("DELETE", "/exchanges/deleted")
    yield c.publish(sender, MESSAGE).name, condition(c.expect("detach"))
    outcome = c.publish(anonymous, amqp10.message(b"m", properties=[None, None, "/exchanges/deleted"]))
    yield outcome.name, outcome.fields[0].fields[0]


def a_temporary_queue_is_gone_when_its_detach_is_answered(broker):
    c = broker.connect()
    anonymous = c.sender(None)
    capabilities = ("array", [("symbol", "temporary-queue")])
    for is_receiver in True, False:
        terminus = described("source" if is_receiver else "target", None, uint(0), ("symbol", "link-detach"),
                             uint(0), True, *[None] * (5 if is_receiver else 1), capabilities)
        link = c.attach(is_receiver, terminus)
        address = c.attached.fields[5 if is_receiver else 6].fields[0].decode()
        message = amqp10.message(b"m", properties=[None, None, address])
        yield c.publish(anonymous, message).name
        c.send("detach", uint(link), True)
        c.expect("detach")
        yield c.publish(anonymous, message).name


def an_exclusive_queue_is_described_to_others(broker):
    owner = Management(broker.connect())
    for durable in True, False:
        address = f"/queues/exclusive-{durable}"
        for _ in range(2):
            made = owner("PUT", address, {"exclusive": True, "durable": durable})
            yield made.status, made.body[b"durable"], made.body[b"exclusive"]
        seen = broker.manage("GET", address)
        yield seen.status, seen.body[b"durable"], seen.body[b"exclusive"]


def a_durable_subscriber_may_ask_for_copies(broker):
    for kind in "classic", "quorum":
        queue, c = broker.declare(f"durable-{kind}", kind), broker.connect()
        c.publish(c.sender(queue), MESSAGE)
        source = described("source", queue, uint(2), ("symbol", "never"), uint(0), False, None,
                           ("symbol", "copy"))
        receiver = c.attach(True, source)
        yield c.attached.fields[5] and c.attached.fields[5].fields[6]
        c.flow(receiver, 0, 1)
        yield amqp10.body(c.receive().message)


def a_full_queue_is_named(broker):
    queue, c = broker.declare("full", x_max_length=0, x_overflow="reject-publish"), broker.connect()
    yield c.publish(c.sender(queue), MESSAGE).fields[0].fields


def a_dead_letter_keeps_its_delivery_count(broker):
    loop = [("rejected",), ("rejected",), ("modified", True), ("rejected",), ("released",),
            ("modified", False, True), ("modified", True, True), ("accepted",)]
    for source, target in itertools.product(("quorum", "classic"), repeat=2):
        names, c = [f"loop-{source}-{target}-{i}" for i in range(2)], broker.connect()
        queues = [broker.declare(name, kind, x_dead_letter_exchange="", x_dead_letter_routing_key=other)
                  for name, kind, other in zip(names, (source, target), reversed(names))]
        c.publish(c.sender(queues[0]), MESSAGE)
        for receiver in [c.receiver(queue) for queue in queues]:
            c.flow(receiver, 0, 100)
        counts = []
        for outcome in loop:
            delivery = c.receive()
            counts.append((split(delivery.message)[0] + [0] * 5)[4] or 0)
            c.settle(delivery, *outcome)
        yield source, target, counts


def an_expired_message_keeps_its_delivery_count(broker):
    work = broker.declare("work", "quorum", x_dead_letter_exchange="", x_dead_letter_routing_key="wait",
                          x_delivery_limit=2)
    broker.declare("wait", "quorum", x_dead_letter_exchange="", x_dead_letter_routing_key="work",
                   x_message_ttl=1)
    c = broker.connect()
    c.publish(c.sender(work), MESSAGE)
    c.flow(c.receiver(work), 0, 100)
    for _ in range(4):
        delivery = c.receive()
        yield (split(delivery.message)[0] + [0] * 5)[4] or 0
        c.settle(delivery, "rejected")


def a_link_property_that_does_not_apply_has_no_effect(broker):
    for kind, name, value in (("classic", "priority", "high"), ("stream", "priority", ("int", 1)),
                              ("classic", "consumer-timeout", uint(60000))):
        queue, c = broker.declare(f"{kind}-{name}", kind), broker.connect()
        c.send("attach", "link", uint(0), True, None, None, described("source", queue), described("target"),
               *[None] * 6, {("symbol", f"rabbitmq:{name}"): value})
        yield kind, name, c.expect("attach").fields[5] is not None


def a_sender_to_an_internal_exchange_is_refused(broker):
    c = broker.connect()
    c.attach(False, described("target", "/exchanges/amq.rabbitmq.trace"))
    yield c.attached.fields[6], c.expect("detach").fields[2].fields[0]


def needless_frames_and_fields_are_passed_over(broker):
    c = broker.connect()
    sender = c.sender(broker.declare("needless"))
    c.send("detach", uint(7), True)
    for number, (state, resume) in enumerate(((described("accepted"), None), (None, True))):
        c.send("transfer", uint(sender), uint(number), b"tag", uint(0), False, False, None, state, resume,
               payload=MESSAGE)
        yield c.expect("disposition").fields[4].name


SESSIONS = [a_link_property_that_does_not_apply_has_no_effect, a_sender_to_an_internal_exchange_is_refused,
            needless_frames_and_fields_are_passed_over,
            a_settled_link_may_ask_for_the_second_receive_mode, only_the_annotation_x_cc_routes,
            an_array_may_have_items_without_width, a_sender_is_detached_when_its_queue_is_deleted,
            a_sender_is_detached_when_it_misses_its_exchange,
            a_temporary_queue_is_gone_when_its_detach_is_answered, an_exclusive_queue_is_described_to_others,
            a_durable_subscriber_may_ask_for_copies, a_full_queue_is_named,
            a_dead_letter_keeps_its_delivery_count, an_expired_message_keeps_its_delivery_count]


def observe(session, port, vhost):
    broker = Broker(port, vhost)
    try:
        return [f"{session.__name__}: {seen}" for seen in session(broker)]
    finally:
        for client in broker.clients:
            client.__exit__()


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster


@pytest.mark.parametrize("session", SESSIONS, ids=lambda session: session.__name__)
def test_answers_match_the_recording(node, session):
    recorded = [line for line in RECORDED.read_text().splitlines() if line.startswith(session.__name__)]
    assert observe(session, node.port("n1"), "/") == recorded


if __name__ == "__main__":
    lines = [line for session in SESSIONS for line in observe(session, int(sys.argv[1]), sys.argv[2])]
    RECORDED.write_text("\n".join(lines) + "\n")
