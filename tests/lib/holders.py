"""A consumer in each protocol that takes HELD messages, and acknowledges one only when it is told to."""
import pika

import amqp10_client
import mqtt_raw
import stomp_raw
from stream_client import Chunk
from stream_testing import connect

HELD = 3
PROTOCOLS_ENV = {"WARREN_PROTOCOLS": "stomp mqtt"}
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def amqp10_session(cluster, node):
    return amqp10_client.Client(cluster.port(node)).open().begin()


def stomp_session(cluster, node):
    return stomp_raw.Client(stomp_raw.Tcp(cluster.port(node, "stomp"))).connect()


class Holder:
    """`socket` is the client's, and `held` its deliveries. After `acknowledge`, `take` waits for one more."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    @property
    def address(self):
        return "%s:%d" % self.socket.getsockname()


class Amqp09(Holder):
    def __init__(self, cluster, node, queue, kind, prefetch=HELD, count=None):
        self.connection = cluster.connect(node, heartbeat=0)
        self.socket = self.connection._impl._transport._sock
        self.channel = self.connection.channel()
        self.channel.basic_qos(prefetch_count=prefetch)
        arguments = {"x-stream-offset": "first"} if kind == "stream" else {}
        self.deliveries = self.channel.consume(queue, inactivity_timeout=60, arguments=arguments)
        self.held = []
        for _ in range(prefetch if count is None else count):
            self.take()

    def take(self):
        self.held.append(next(self.deliveries)[0].delivery_tag)

    def acknowledge(self):
        self.channel.basic_ack(self.held.pop(0))

    def close(self):
        self.connection.close()


class Amqp10(Holder):
    def __init__(self, cluster, node, queue, kind):
        self.client = amqp10_session(cluster, node)
        self.socket = self.client.socket
        first = amqp10_client.stream_filter("rabbitmq:stream-offset-spec", "first")
        self.link = self.client.receiver(f"/queues/{queue}", first if kind == "stream" else None)
        self.client.flow(self.link, 0, HELD)
        self.count = HELD
        self.held = [self.client.receive() for _ in range(HELD)]

    def take(self):
        self.client.flow(self.link, self.count, 1)
        self.held.append(self.client.receive())
        self.count += 1

    def acknowledge(self):
        self.client.settle(self.held.pop(0), "accepted")

    def close(self):
        self.client.__exit__()


class Stomp(Holder):
    def __init__(self, cluster, node, queue, kind):
        self.client = stomp_session(cluster, node)
        self.socket = self.client.link.socket
        self.client.call("SUBSCRIBE", id=1, destination=f"/amq/queue/{queue}", ack="client-individual",
                         prefetch_count=HELD, **({"x_stream_offset": "first"} if kind == "stream" else {}))
        self.held = [self.client.expect("MESSAGE") for _ in range(HELD)]

    def take(self):
        self.held.append(self.client.expect("MESSAGE"))

    def acknowledge(self):
        self.client.call("ACK", id=self.held.pop(0).headers["ack"])

    def close(self):
        self.client.close()


class Mqtt(Holder):
    """It resumes a session that `prepare` has made."""

    @staticmethod
    def session(cluster, node, client_id, **more):
        return mqtt_raw.Mqtt(cluster.port(node, "mqtt"), client_id, clean=False, session_expiry=600, **more)

    @classmethod
    def prepare(cls, cluster, node, client_id):
        """Returns the session's queue."""
        with cls.session(cluster, node, client_id) as client:
            client.subscribe(client_id, 1)
            client.disconnect()
        return f"mqtt-subscription-{client_id}qos1"

    def __init__(self, cluster, node, queue, kind):
        client_id = queue.removeprefix("mqtt-subscription-").removesuffix("qos1")
        self.client = self.session(cluster, node, client_id, receive_max=HELD)
        self.socket = self.client.socket
        self.held = [self.client.expect(mqtt_raw.PUBLISH) for _ in range(HELD)]

    def take(self):
        self.held.append(self.client.expect(mqtt_raw.PUBLISH))

    def acknowledge(self):
        self.client.acknowledge(mqtt_raw.PUBACK, self.held.pop(0).id)

    def close(self):
        self.client.__exit__()


class Stream(Holder):
    """It takes one chunk. Credit stands for an acknowledgement."""

    def __init__(self, cluster, node, queue, kind):
        self.client = connect(cluster, node)
        self.socket = self.client.socket
        self.client.subscribe(0, queue, "first", credit=1)
        self.take()

    def take(self):
        self.client.wait(Chunk)

    def acknowledge(self):
        self.client.credit(0)

    def close(self):
        self.client.drop()


CASES = [*((holder, kind) for holder in (Amqp09, Amqp10, Stomp) for kind in ("quorum", "classic", "stream")),
         (Mqtt, "classic"), (Stream, "stream")]


def fill(cluster, node, queue, count, body=b"m", confirmed=1):
    """The last messages are each confirmed before the next, so that a stream has at least as many chunks."""
    with cluster.connect(node) as connection:
        channel = connection.channel()
        for left in range(count, 0, -1):
            if left == min(confirmed, count):
                channel.confirm_delivery()
            channel.basic_publish("", queue, body, PERSISTENT)


def filled_queue(cluster, holder, kind, name, count, **arguments):
    """Declares a queue through n1, from which this kind of consumer can read, and returns its name."""
    if holder is Mqtt:
        name = Mqtt.prepare(cluster, "n1", name)
    else:
        cluster.declare("n1", name, {"x-queue-type": kind, **arguments})
    fill(cluster, "n1", name, count, confirmed=count if holder is Stream else 1)
    return name
