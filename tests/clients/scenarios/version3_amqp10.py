# SPDX-License-Identifier: Apache-2.0
"""What AMQP 1.0 applications of RabbitMQ 3 do. Each session yields pairs of a case and the broker's answer.

3.13 has no management links and no addresses of version 2, which the recordings of 4.3 are built on.
"""
import pika

import amqp10
from amqp10_client import Client, condition, decode, described, stream_filter, uint
from waiting import wait_until

TYPES = ("classic", "quorum", "stream")
UNSETTLED, SETTLED, MIXED = range(3)
DURABLE = uint(1)
MESSAGE, DATA = amqp10.message(b"m"), amqp10.section("data", b"m")
OFFSET = "rabbitmq:stream-offset-spec"
FROM_FIRST = stream_filter(OFFSET, "first")
PROPERTIES = ("id user to subject reply_to correlation content_type content_encoding expiry created group "
              "sequence reply_group").split()
BROKERS_OWN = (b"x-exchange", b"x-routing-key", b"x-basic-", b"x-stream-offset")


class Link:
    """One link on a connection of its own, since 3.13 ends the session where 4.3 detaches the link."""

    def __init__(self, site, address, is_receiver=False, mode=MIXED, filters=None, durable=DURABLE):
        self.client, self.count = site.keep(Client(site.port).open(f"vhost:{site.vhost}").begin()), 0
        ends = described("source"), described("target", address, durable)
        if is_receiver:
            ends = described("source", address, durable, *[None] * 5, filters), described("target")
        self.client.send("attach", "link", uint(0), is_receiver, ("ubyte", mode), None, *ends, None, None,
                         uint(0))
        answer = self.next()
        if answer.name == "attach" and not answer.fields[5 if is_receiver else 6]:
            answer = self.next()
        self.refusal = None if answer.name == "attach" else condition(answer)
        if not self.refusal and not is_receiver:
            self.client.expect("flow")

    def next(self):
        while (frame := self.client.read()).name in ("flow", "empty"):
            pass
        return frame

    def publish(self, message=MESSAGE):
        self.client.transfer(0, message)
        frame = self.next()
        return frame.fields[4].name if frame.name == "disposition" else condition(frame)

    def receive(self, *outcome):
        """Returns the values of a message's sections by their names."""
        self.client.flow(0, self.count, 1)
        self.count += 1
        delivery, at, sections = self.client.receive(), 0, {}
        self.client.settle(delivery, *(outcome or ["accepted"]))
        while at < len(delivery.message):
            section, at = decode(delivery.message, at)
            name = amqp10.SECTIONS[section.name - amqp10.FIRST_SECTION]
            sections.setdefault(name, []).append(section.fields)
        return sections


def receiver(site, address, **options):
    link = Link(site, address, is_receiver=True, **options)
    assert not link.refusal, link.refusal
    return link


def declare(site, name, kind="classic", **arguments):
    site.declare(name, kind, **arguments)
    return f"/amq/queue/{name}"


def header(sections):
    durable, priority, ttl, is_first, count = (sections["header"][0] + [None] * 5)[:5]
    return bool(durable), priority, ttl, bool(is_first), count or 0


def properties(sections):
    fields = zip(PROPERTIES, sections.get("properties", [[]])[0])
    return {name: value for name, value in fields if value is not None}


def content(sections):
    """What the sender has written."""
    annotations = {key: value for key, value in sections.get("message-annotations", [{}])[0].items()
                   if isinstance(key, int) or not key.startswith(BROKERS_OWN)}
    rest = {name: sections[name] for name in amqp10.SECTIONS[4:] if name in sections}
    return annotations, properties(sections), rest


def amqp10_addresses(site):
    for source, target, subject in (
            ("bare", "bare", None), ("/queue/with%2Fslash", "/amq/queue/with%2Fslash", "ignored"),
            ("/queue/by-subject", "/queue", "by-subject"), ("/topic/a.*", "/topic/a.b", None),
            ("/exchange/amq.direct/k", "/exchange/amq.direct", "k"),
            ("/exchange/amq.direct/k2", "/exchange/amq.direct/k2", "ignored"),
            ("/exchange/amq.direct/k3", "/exchange/amq.direct/", "k3"),
            ("/exchange/amq.fanout", "/exchange/amq.fanout", "any"), ("a b%20c", "/queue/a b%20c", None)):
        link = receiver(site, source)
        outcome = Link(site, target).publish(amqp10.message(b"m", properties=[None, None, None, subject]))
        yield f"{target} to {source}", (outcome, link.receive()["data"])
    for address in ("/amq/queue/missing", "/exchange/missing", "/queue/a/b", "/topic/a/b", "a/b", "/other/a",
                    "/topic", "/queue/amq.own"):
        yield address, [Link(site, address, is_receiver).refusal for is_receiver in (False, True)]
    yield "no route", Link(site, "/topic/nobody").publish()
    for durable in 0, 1, 2:
        Link(site, f"durable-{durable}", durable=uint(durable))
        yield f"a terminus with durable {durable}", site.queue(f"durable-{durable}")
    site.api.expect(204, "PUT", f"vhosts/{site.vhost}", {"default_queue_type": "quorum"})
    for durable in 0, 1:
        Link(site, f"default-{durable}", durable=uint(durable))
        yield f"durable {durable} where quorum is the default", site.queue(f"default-{durable}")


def amqp10_sections(site):
    subject = amqp10.section("properties", [None, None, None, "s"])
    fields = ["id", b"guest", "to", "s", "/queue/r", "c", ("symbol", "t"), ("symbol", "e"),
              ("timestamp", 1 << 42), ("timestamp", 1700000000123), "g", uint(1), "rg"]
    cases = {
        "all properties": amqp10.message(b"m", None, {"x-a": 1}, fields, {"a": "b"}),
        "a value": subject + amqp10.section("amqp-value", {"k": [1]}),
        "two data sections": subject + DATA + DATA,
        "a footer": subject + DATA + amqp10.section("footer", {("symbol", "sum"): 1}),
        "no body": subject + amqp10.section("application-properties", {"a": 1}),
        "only a header": amqp10.section("header", [True]),
        "no body, but a footer": subject + amqp10.section("footer", {("symbol", "x-sum"): 1}),
        "no properties": DATA,
    }
    for case, key in ("symbol", ("symbol", "own")), ("string", "x-own"), ("number", ("ulong", 7)):
        annotations = amqp10.section("message-annotations", {key: 1})
        cases[f"a {case} as an annotation's key"] = annotations + subject + DATA
    for kind in TYPES:
        queue = declare(site, kind, kind)
        link = receiver(site, queue, filters=FROM_FIRST if kind == "stream" else None)
        for case, message in cases.items():
            outcome = Link(site, queue).publish(message)
            yield f"{kind}, {case}", content(link.receive()) if outcome == "accepted" else outcome
    queue = declare(site, "headers")
    link = receiver(site, queue)
    for fields in None, [], [True], [False, ("ubyte", 7), uint(600000)]:
        Link(site, queue).publish(amqp10.message(b"m", header=fields))
        yield f"the header {fields}", header(link.receive())


def amqp10_outcomes(site):
    outcomes = (("released",), ("rejected",), ("modified",), ("modified", True), ("modified", False, True),
                ("modified", True, True))
    for kind in TYPES[:2]:
        for number, outcome in enumerate(outcomes):
            name = f"{kind}-{number}"
            dead = declare(site, f"{name}-dead")
            queue = declare(site, name, kind, x_dead_letter_exchange="",
                            x_dead_letter_routing_key=f"{name}-dead")
            Link(site, queue).publish()
            link = receiver(site, queue)
            link.receive(*outcome)
            counts = wait_until(lambda n=name: any(c := (site.count(n), site.count(f"{n}-dead"))) and c, name)
            again = link if counts[0] else receiver(site, dead)
            yield f"{kind}, {outcome}", ("requeued" if counts[0] else "dead", header(again.receive())[3:])
    full = declare(site, "full", x_max_length=0, x_overflow="reject-publish")
    yield "a full queue", Link(site, full).publish()


def amqp10_settle_modes(site):
    link = Link(site, declare(site, "q"), mode=UNSETTLED)
    link.client.send("transfer", uint(0), uint(0), b"tag", uint(0), True, payload=MESSAGE)
    link.client.next_id += 1
    yield "a settled transfer on an unsettled link", link.publish()
    for mode in UNSETTLED, SETTLED, MIXED:
        queue = declare(site, f"mode-{mode}")
        Link(site, queue).publish()
        link = receiver(site, queue, mode=mode)
        link.client.flow(0, 0, 1)
        yield f"whether a delivery in mode {mode} is settled", link.next().fields[4]


def amqp10_stream_offsets(site):
    stream = declare(site, "s", "stream")
    for body in b"0", b"1", b"2":
        Link(site, stream).publish(amqp10.message(body))
    for value in "first", ("ulong", 1), ("timestamp", 1000), "1h":
        forms = {"described": stream_filter(OFFSET, value), "plain": {("symbol", OFFSET): value}}
        for form, filters in forms.items():
            link = receiver(site, stream, filters=filters)
            Link(site, stream).publish(amqp10.message(b"new"))
            got = link.receive()
            yield f"{value}, {form}", (got["data"], got["message-annotations"][0][b"x-stream-offset"])


def amqp10_and_amqp_0_9_1(site):
    for kind in TYPES:
        link = receiver(site, declare(site, kind, kind), filters=FROM_FIRST if kind == "stream" else None)
        site.channel.queue_bind(kind, "amq.topic", f"{kind}.*")
        for fields in ({}, {"message_id": "i", "correlation_id": "c", "content_type": "t"}, {"reply_to": "r"},
                       {"timestamp": 1700000000}, {"headers": {"a": "b"}}):
            site.channel.basic_publish("amq.topic", f"{kind}.key", b"m", pika.BasicProperties(**fields))
            yield f"{kind}, from {fields}", content(link.receive())
    link = Link(site, declare(site, "q"))
    for name, value, other in (("reply_to", "/queue/r", "reply_to"), ("reply_to", "r", "reply_to"),
                               ("id", "i", "message_id"), ("subject", "s", "type"),
                               ("created", ("timestamp", 1700000000123), "timestamp")):
        link.publish(amqp10.message(b"m", properties=[None] * PROPERTIES.index(name) + [value]))
        yield f"{name} {value} to {other}", getattr(site.take("q")[0], other)
    cases = {"no body": amqp10.section("header", [True]), "a value": amqp10.section("amqp-value", "v")}
    for case, message in cases.items():
        outcome = Link(site, "/amq/queue/q").publish(message)
        yield case, site.take("q")[1] if outcome == "accepted" else outcome


SESSIONS = [amqp10_addresses, amqp10_sections, amqp10_outcomes, amqp10_settle_modes, amqp10_stream_offsets,
            amqp10_and_amqp_0_9_1]
