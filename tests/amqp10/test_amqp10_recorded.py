"""Management links and version 1 addresses answer as those of RabbitMQ 4.3 do.

To record again, run this file with the AMQP port of a RabbitMQ node that permits amqp_address_v1, and an
empty virtual host.
"""
import re
import sys
from pathlib import Path

import amqp10
from amqp10_client import Client, Management, Response, condition, described, split, uint
from warren import Cluster

RECORDED = Path(__file__).with_name("amqp10_recorded.txt")
CLASSIC = {"x-queue-type": "classic"}
BINDING = {"source": "x", "destination_queue": "a b/c", "binding_key": "k;1+ é", "arguments": {}}
BINDING_QUERY = "/bindings?src=x&dstq=a+b%2Fc&key=k%3B1%2B+%C3%A9"
BINDING_PATH = "/bindings/src=x;dstq=a%20b%2Fc;key=k%3B1%2B%20%C3%A9;args="
REQUESTS = [
    ("GET", "/queues/a%20b%2Fc"),
    ("PUT", "/queues/a%20b%2Fc", {"arguments": CLASSIC}),
    ("PUT", "/queues/a%20b%2Fc", {"durable": True, "arguments": CLASSIC}),
    ("PUT", "/queues/a%20b%2Fc", {"auto_delete": True, "arguments": CLASSIC}),
    ("PUT", "/queues/a%20b%2Fc", {"exclusive": True, "arguments": CLASSIC}),
    ("GET", "/queues/a%20b%2Fc"),
    ("PUT", "/queues/quorum", {"arguments": {"x-queue-type": "quorum", "x-max-length": 5}}),
    ("PUT", "/queues/stream", {"arguments": {"x-queue-type": "stream"}}),
    ("PUT", "/queues/client.gen-1", {"exclusive": True, "auto_delete": True, "durable": False}),
    ("PUT", "/queues/bad", {"arguments": {"x-queue-type": "classic", "x-max-length": "five"}}),
    ("PUT", "/queues/bad", {"exclusive": True, "arguments": {"x-queue-type": "quorum"}}),
    ("PUT", "/queues/", {}),
    ("PUT", "/queues/amq.own", {}),
    ("PUT", "/queues/line%0Abreak", {}),
    ("DELETE", "/queues/quorum/messages"),
    ("DELETE", "/queues/stream/messages"),
    ("DELETE", "/queues/missing/messages"),
    ("PUT", "/exchanges/x", {}),
    ("PUT", "/exchanges/x", {"type": "direct"}),
    ("PUT", "/exchanges/x", {"type": "topic"}),
    ("PUT", "/exchanges/y", {"type": "unknown"}),
    ("PUT", "/exchanges/y", {"type": "headers", "internal": True, "arguments": {"alternate-exchange": "x"}}),
    ("PUT", "/exchanges/amq.topic", {"type": "topic"}),
    ("PUT", "/exchanges/amq.own", {}),
    ("PUT", "/exchanges/", {}),
    ("POST", "/bindings", BINDING),
    ("GET", BINDING_QUERY),
    ("DELETE", BINDING_PATH),
    ("DELETE", BINDING_PATH),
    ("GET", BINDING_QUERY),
    ("POST", "/bindings", {"source": "x", "destination_exchange": "y", "binding_key": "",
                           "arguments": {"n": 1}}),
    ("GET", "/bindings?src=x&dste=y&key="),
    ("GET", "/bindings?src=missing&dste=y&key="),
    ("DELETE", "/bindings/src=x;dste=y;key=;args=unknown"),
    ("POST", "/bindings", BINDING | {"source": "missing"}),
    ("POST", "/bindings", BINDING | {"destination_queue": "missing"}),
    ("POST", "/bindings", BINDING | {"source": ""}),
    ("DELETE", "/exchanges/y"),
    ("DELETE", "/exchanges/y"),
    ("DELETE", "/exchanges/amq.topic"),
    ("DELETE", "/exchanges/"),
    ("DELETE", "/queues/quorum"),
    ("DELETE", "/queues/quorum"),
]
DURABLE = uint(1)
# A source, and a target and a subject that lead to it.
VERSION_1 = [("bare", "bare", None), ("/queue/with%2Fslash", "/amq/queue/with%2Fslash", "ignored"),
             ("/amq/queue/bare", "/queue", "bare"), ("/topic/a.*", "/topic/a.b", None),
             ("/exchange/amq.direct/k", "/exchange/amq.direct", "k"),
             ("/exchange/amq.direct/k2", "/exchange/amq.direct/k2", "ignored"),
             ("/queues/bare", "/queue/bare", None)]


def show(triple):
    """A value with its types, and without what depends on the node or is the broker's choice."""
    _, kind, value = triple
    if kind == "map":
        pairs = sorted((show(key), item) for key, item in zip(value[::2], value[1::2]))
        hidden = ("string:leader", "string:replicas", "string:vhost")
        shown = (f"{key}={item[1] if key in hidden else show(item)}" for key, item in pairs)
        return "{" + ", ".join(shown) + "}"
    if kind == "list":
        return "[" + ", ".join(map(show, value)) + "]"
    text = value.decode() if isinstance(value, bytes) else str(value)
    return f"{kind}:{re.sub(';args=.+', ';args=HASH', text)}"


def observe(port, vhost):
    lines = []
    with Client(port).open(f"vhost:{vhost}").begin() as c:
        manage = Management(c)
        for request in REQUESTS:
            response = manage(*request)
            assert isinstance(response, Response) and response.id == manage.count, (request, response)
            body = amqp10.decode_at(response.encoded, 0)[0]
            lines.append(f"{request}: {response.status} {show(body) if response.status < 400 else body[1]}")
        for source, target, subject in VERSION_1:
            receiver = c.attach(True, described("source", source, DURABLE), mode=1)
            sender = c.attach(False, described("target", target, DURABLE))
            c.expect("flow")
            outcome = c.publish(sender, amqp10.message(b"m", properties=[None, None, None, subject]))
            c.flow(receiver, 0, 1)
            annotations = split(c.receive().message)[1]
            lines.append(f"{target} to {source}: {outcome.name} {annotations[b'x-exchange']} "
                         f"{annotations[b'x-routing-key']}")
        queue = manage("GET", "/queues/with%2Fslash").body
        lines.append(f"declared by its address: {queue[b'type']} {queue[b'durable']} {queue[b'exclusive']}")
        for is_receiver, address in ((True, "/amq/queue/missing"), (False, "/exchange/missing")):
            c.attach(is_receiver, described("source" if is_receiver else "target", address, DURABLE))
            lines.append(f"{address}: {condition(c.expect('detach'))}")
    return lines


def test_answers_match_the_recording():
    with Cluster(1, conf="deprecated_features.permit.amqp_address_v1 = true\n") as node:
        assert observe(node.port("n1"), "/") == RECORDED.read_text().splitlines()


if __name__ == "__main__":
    RECORDED.write_text("\n".join(observe(int(sys.argv[1]), sys.argv[2])) + "\n")
