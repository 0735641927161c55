"""Publishes one message to each of several queues and reports what became of it."""
import time

from raw_client import PERSISTENT, login
from stream_client import Code, Confirm, MetadataUpdate, PublishError, StreamClient

CONFIRMED, REFUSED, BLOCKED, UNROUTED, SILENT = "confirmed", "refused", "blocked", "unrouted", "no answer"


def publish_to_each(cluster, node, queues, body, limit_s):
    """Over AMQP 0-9-1, with a channel for each queue. Returns the outcome by queue."""
    queues = list(queues)
    connection = login(cluster, node, channels=len(queues))
    try:
        for channel in range(1, len(queues) + 1):
            connection.call(channel, "confirm.select")
        for channel, queue in enumerate(queues, 1):
            connection.publish("", queue, body, PERSISTENT, channel, mandatory=True)
        outcomes, deadline, otherwise = {}, time.monotonic() + limit_s, SILENT
        names = {"basic.ack": CONFIRMED, "basic.nack": REFUSED, "channel.close": REFUSED,
                 "basic.return": UNROUTED}
        while len(outcomes) < len(queues) and otherwise == SILENT:
            method = connection.recv(max(deadline - time.monotonic(), 0.001))
            if method is None:
                break
            if method.name in names:
                outcomes.setdefault(queues[method.channel - 1], names[method.name])
            elif method.name in ("connection.blocked", "connection.close"):
                otherwise = BLOCKED if method.name == "connection.blocked" else REFUSED
        return {queue: outcomes.get(queue, otherwise) for queue in queues}
    finally:
        connection.drop()


def publish_to_stream(cluster, node, stream, body, limit_s):
    """Over the stream protocol. Returns the outcome."""
    client = StreamClient(cluster.port(node, "stream"), timeout=limit_s)
    try:
        if client.declare_publisher(0, stream) != Code.OK:
            return REFUSED
        client.publish(0, 1, [body])
        event = client.wait(Confirm, PublishError, MetadataUpdate)
        return CONFIRMED if isinstance(event, Confirm) else REFUSED
    except TimeoutError:
        return SILENT
    finally:
        client.drop()


def read_until(cluster, node, queue, kind, wanted, limit_s=60):
    """Consumes until every wanted body has come, or none has for `limit_s`. Returns all bodies in order."""
    missing, bodies = set(wanted), []
    with cluster.connect(node) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=500)
        arguments = {"x-stream-offset": "first"} if kind == "stream" else None
        deliveries = channel.consume(queue, arguments=arguments, inactivity_timeout=limit_s)
        while missing:
            method, _, body = next(deliveries, (None, None, None))  # It ends if the broker cancels.
            if method is None:
                break
            channel.basic_ack(method.delivery_tag)
            bodies.append(body)
            missing.discard(body)
    return bodies
