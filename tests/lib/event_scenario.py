"""Steps that cause internal events and traced messages. They run against RabbitMQ for the recording
(tests/monitoring/record_events.py), and against Warren for the comparison (test_events.py, test_tracing.py).
"""
import contextlib
import json
import re
import socket
from pathlib import Path

import pika

import amqp10
import amqp10_client
from http_api import Api
from mqtt_raw import Mqtt
from stomp_raw import Client as Stomp
from stream_client import StreamClient
from waiting import wait_until

RECORDING = Path(__file__).resolve().parents[1] / "monitoring" / "rabbitmq_events.json"
EVENTS, TRACE = "amq.rabbitmq.event", "amq.rabbitmq.trace"
ALL = {"configure": ".*", "write": ".*", "read": ".*"}


def recorded(part):
    return json.loads(RECORDING.read_text())[part]


def connect(broker, node="n1", vhost="/", login=("guest", "guest"), **more):
    return pika.BlockingConnection(pika.ConnectionParameters(
        "127.0.0.1", broker.port(node, "amqp"), vhost, pika.PlainCredentials(*login), heartbeat=0,
        socket_timeout=60, stack_timeout=60, **more))


def generalise(value, name=""):
    """Replaces what differs between two runs by the name of its type."""
    if name in ("timestamp_in_ms", "connected_at", "port", "peer_port", "pid", "node", "client_properties"):
        return f"<{'int' if isinstance(value, int) else type(value).__name__}>"
    if isinstance(value, dict):
        return {key: generalise(item, key) for key, item in value.items()}
    if isinstance(value, list):
        return [generalise(item) for item in value]
    if isinstance(value, str):
        return re.sub(r"^<.+[.]\d+[.]\d+>$", "<str>", re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", value))
    return value if isinstance(value, (int, float, type(None))) else repr(value)


def await_event_exchange(cluster):
    """The nodes declare it a moment after its vhost is created."""
    wait_until(lambda: {"name": EVENTS} in cluster.json("n1", "list_exchanges", "name"), "the event exchange")


class Listener:
    """A queue that is bound to an exchange."""

    def __init__(self, broker, exchange, key="#", node="n1", vhost="/"):
        self.connection = connect(broker, node, vhost)
        self.channel = self.connection.channel()
        self.queue = self.channel.queue_declare("", exclusive=True).method.queue
        self.channel.queue_bind(self.queue, exchange, key)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with contextlib.suppress(pika.exceptions.AMQPError):
            self.connection.close()

    def take(self):
        """The messages that have arrived, each as (routing key, properties, body)."""
        found = []
        while (got := self.channel.basic_get(self.queue, auto_ack=True))[0]:
            found.append((got[0].routing_key, got[1], got[2]))
        return found


def describe(message):
    key, properties, body = message
    fields = {name: value for name, value in vars(properties).items() if value is not None}
    if "timestamp" in fields:
        fields["timestamp"] = "<int>"
    return {"key": key, "body": body.decode("latin-1"), **generalise(fields)}


def event_steps(broker):
    """Takes one step at a time, and yields its name."""
    api = Api(broker)
    api.put("vhosts/seen", {"description": "watched", "tags": ["a"]})
    yield "add a vhost"
    api.put("users/ann", {"password": "first-secret", "tags": "monitoring"})
    yield "add a user"
    api.expect(204, "PUT", "users/ann", {"password": "second-secret", "tags": "administrator"})
    yield "change a password and tags"
    api.put("permissions/seen/ann", ALL)
    yield "set permissions"
    api.put("topic-permissions/seen/ann", {"exchange": "amq.topic", "write": "^a", "read": "^b"})
    yield "set topic permissions"
    api.expect(204, "DELETE", "topic-permissions/seen/ann")
    yield "clear topic permissions"
    api.expect(204, "PUT", "vhost-limits/seen/max-queues", {"value": 50})
    yield "set a vhost limit"
    api.expect(204, "DELETE", "vhost-limits/seen/max-queues")
    yield "clear a vhost limit"
    api.put("global-parameters/colour", {"value": {"name": "red"}})
    yield "set a global parameter"
    api.expect(204, "DELETE", "global-parameters/colour")
    yield "clear a global parameter"
    with contextlib.suppress(pika.exceptions.AMQPConnectionError):
        connect(broker, login=("ann", "wrong-secret"))
    yield "fail to log in"
    connection = connect(broker, vhost="seen", login=("ann", "second-secret"),
                         client_properties={"connection_name": "named"})
    yield "connect"
    channel = connection.channel()
    yield "open a channel"
    yield from topology_steps(api, channel)
    channel.close()
    yield "close a channel"
    channel = connection.channel()
    channel.queue_declare("own", exclusive=True)
    channel.basic_consume("own", lambda *_: None, auto_ack=True, exclusive=True, consumer_tag="last")
    yield "consume from an exclusive queue"
    connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)  # Closing would cancel the consumer first.
    yield "lose a connection that has a consumer"
    api.expect(204, "PUT", "users/ann", {"password_hash": "", "tags": "administrator"})
    yield "clear a password"
    api.expect(204, "DELETE", "permissions/seen/ann")
    yield "clear permissions"
    api.expect(204, "DELETE", "users/ann")
    yield "delete a user"
    api.expect(204, "DELETE", "vhosts/seen")
    yield "delete a vhost"


def topology_steps(api, channel):
    for name in ("source", "target"):
        channel.exchange_declare(name, "topic", durable=True, arguments={"colour": "red"})
    yield "declare exchanges"
    for kind in ("classic", "quorum", "stream"):
        channel.queue_declare(kind, durable=True, arguments={"x-queue-type": kind})
        yield f"declare a {kind} queue"
        channel.basic_qos(prefetch_count=7)
        channel.basic_consume(kind, lambda *_: None, consumer_tag=kind, arguments={"colour": "red"})
        yield f"consume from a {kind} queue"
    channel.queue_bind("classic", "source", "a.#", {"size": 3})
    channel.exchange_bind("target", "source", "b.#")
    yield "bind"
    policy = {"pattern": "^classic$", "definition": {"max-length": 9}, "apply-to": "queues", "priority": 2}
    for kind in ("policies", "operator-policies"):
        api.put(f"{kind}/seen/short", policy)
        yield f"set one of the {kind}"
        api.expect(204, "DELETE", f"{kind}/seen/short")
        yield f"clear one of the {kind}"
    channel.basic_cancel("stream")
    yield "cancel a consumer"
    channel.exchange_delete("target")
    yield "delete the destination of a binding"
    channel.queue_unbind("classic", "source", "a.#", {"size": 3})
    yield "unbind"
    for kind in ("classic", "quorum", "stream"):
        channel.queue_delete(kind)
        yield f"delete a {kind} queue"


def protocol_steps(broker):
    """The same for the other protocols, each with a consumer."""
    Api(broker).put("queues/%2F/shared", {"durable": True, "arguments": {"x-queue-type": "stream"}})
    yield "declare a queue over HTTP"
    with Mqtt(broker.port("n1", "mqtt"), "device", version=4) as client:
        yield "connect with MQTT"
        client.disconnect()
    yield "leave with MQTT"
    with Stomp(broker.port("n1", "stomp")).connect() as client:
        yield "connect with STOMP"
        client.call("SUBSCRIBE", id="one", destination="/amq/queue/shared", ack="client", prefetch_count=5)
        yield "subscribe with STOMP"
    yield "leave with STOMP"
    with amqp10_client.Client(broker.port("n1", "amqp")).open().begin() as client:
        yield "connect with AMQP 1.0"
        client.receiver("/queues/shared")
        yield "attach with AMQP 1.0"
    yield "leave with AMQP 1.0"
    with StreamClient(broker.port("n1", "stream")) as client:
        yield "connect with the stream protocol"
        client.subscribe(1, "shared")
        yield "subscribe with the stream protocol"
    yield "leave with the stream protocol"
    Api(broker).expect(204, "DELETE", "queues/%2F/shared")
    yield "delete a queue over HTTP"


FULL = pika.BasicProperties(
    content_type="text/plain", content_encoding="utf-8", headers={"a": 1, "CC": ["copy"], "BCC": ["hidden"]},
    delivery_mode=2, priority=3, correlation_id="c", reply_to="r", expiration="600000", message_id="m",
    timestamp=1700000000, type="t", user_id="guest", app_id="app", cluster_id="cluster")


def trace_steps(broker):
    """Tracing must be on in the default vhost."""
    with connect(broker) as connection:
        channel = connection.channel()
        for queue in ("traced", "copy"):
            channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "classic"})
        channel.queue_bind("traced", "amq.topic", "a.#")
        channel.basic_publish("", "traced", "grüße".encode(), FULL)
        yield "publish with every property"
        channel.basic_publish("amq.topic", "nowhere", b"lost")
        yield "publish without a route"
        channel.basic_reject(channel.basic_get("traced")[0].delivery_tag)
        yield "get"
        next(channel.consume("traced", auto_ack=True))
        channel.cancel()
        yield "deliver again"
        Api(broker).publish("traced", "by HTTP")
        yield "publish over HTTP"
        Api(broker).take("traced")
        yield "get over HTTP"
        with Mqtt(broker.port("n1", "mqtt"), "device", version=4) as client:
            client.publish("a/b", b"by MQTT")
            yield "publish with MQTT"
        with Stomp(broker.port("n1", "stomp")).connect() as client:
            client.call("SUBSCRIBE", id="one", destination="/amq/queue/traced")
            client.expect("MESSAGE")
            yield "deliver with STOMP"
            client.call("UNSUBSCRIBE", id="one")
            client.call("SEND", b"by STOMP", destination="/amq/queue/traced")
            yield "publish with STOMP"
        with amqp10_client.Client(broker.port("n1", "amqp")).open().begin() as client:
            client.publish(client.sender("/queues/copy"), b"\0\x53\x75" + amqp10.encode(b"by AMQP 1.0"))
            yield "publish with AMQP 1.0"
            client.flow(client.receiver("/queues/traced", mode=1), 0, 1)
            client.receive()
            yield "deliver with AMQP 1.0"
        with Mqtt(broker.port("n1", "mqtt"), "device", version=4) as client:
            for qos in (1, 0):
                client.subscribe(f"b/{qos}", qos)
                channel.basic_publish("amq.topic", f"b.{qos}", b"to MQTT")
                client.receive()
                yield f"deliver with MQTT at QoS {qos}"
        for queue in ("traced", "copy"):
            channel.queue_delete(queue)


def is_like(message, wanted):
    """Warren may give more headers than RabbitMQ."""
    return {**message,
            "headers": {name: message["headers"].get(name) for name in wanted["headers"]}} == wanted


def expect(listener, wanted, what):
    """Waits for exactly these described messages, in any order."""
    got = []

    def has_all():
        got.extend(describe(message) for message in listener.take())
        return len(got) >= len(wanted)

    wait_until(has_all, what, details=lambda: f"{got} instead of {wanted}")
    for message in wanted:
        match = next((other for other in got if is_like(other, message)), None)
        assert match, f"{what}: {message} is not among {got}"
        got.remove(match)
    assert got == [], what
