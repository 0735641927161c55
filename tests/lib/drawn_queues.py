"""Queues with random arguments, policies and states, and a ledger of the messages that are in them.

The ledger is written from the publishers' confirms, and is compared with what consumers get afterwards. It
takes no count from the broker. All of this works on Warren and on RabbitMQ, unless it says otherwise.
"""
import random
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

import pika

import amqp10
import amqp10_client
import stomp_raw
from http_api import Api, path
from mqtt_raw import Mqtt
from tenants import connect
from waiting import wait_until

HOUR_MS = 3600000
BODY_BYTES = 20
PROTOCOLS = ("amqp091", "amqp10", "stomp", "mqtt")


class Site:
    """A new vhost on a Cluster or a RabbitMQ. `protocols` are those that the broker listens for."""

    def __init__(self, broker, vhost: str, protocols: tuple[str, ...] = PROTOCOLS, is_warren: bool = True):
        self.broker, self.vhost, self.protocols, self.is_warren = broker, vhost, protocols, is_warren
        self.api = Api(broker)
        self.connections: list[pika.BlockingConnection] = []
        self.create()

    def create(self) -> None:
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        self.api.request("PUT", path("vhosts", self.vhost))
        self.api.request("PUT", path("permissions", self.vhost, "guest"), everything)

    def delete(self) -> None:
        for connection in self.connections:
            with suppress(pika.exceptions.AMQPError):
                connection.close()
        self.connections = []
        self.api.request("DELETE", path("vhosts", self.vhost))

    def channel(self, node: str = "n1"):
        self.connections.append(connect(self.broker, node, self.vhost, "guest", "guest"))
        channel = self.connections[-1].channel()
        channel.confirm_delivery()
        return channel


@dataclass
class Queue:
    """`settings` are policy keys. Those in `by_policy` are set by a policy, and the others as arguments."""
    name: str
    kind: str
    settings: dict = field(default_factory=dict)
    by_policy: set[str] = field(default_factory=set)
    has_priorities: bool = False
    has_delays: bool = False

    ready: list[str] = field(default_factory=list)  # The ledger: bodies, in the order of their confirms.
    delayed: list[str] = field(default_factory=list)
    held: dict[str, int] = field(default_factory=dict)  # The delivery tags of unacknowledged bodies.
    holder: pika.adapters.blocking_connection.BlockingChannel | None = None
    published: int = 0

    @property
    def bodies(self) -> list[str]:
        return [*self.held, *self.ready, *self.delayed]

    def has_room(self) -> bool:
        """A quorum queue also counts the properties, so a limit in bytes is filled only in part."""
        count = len(self.ready) + len(self.delayed) + 1
        size = BODY_BYTES if self.kind == "classic" else 400
        return (count <= self.settings.get("max-length", count)
                and count * size <= self.settings.get("max-length-bytes", count * size))


def draw_queue(rng: random.Random, name: str, kinds=("classic", "quorum"), is_warren=True) -> Queue:
    """Nothing expires or comes due during a test. A caller may add a short TTL or expiry."""
    queue = Queue(name, rng.choice(kinds))
    if queue.kind == "stream":
        return queue
    limits = [{}, {"max-length": rng.randint(1, 30)}, {"max-length-bytes": rng.randint(20, 3000)}]
    queue.settings = rng.choices(limits, [2, 3, 1])[0]
    if queue.settings and rng.random() < 0.35:
        queue.settings["overflow"] = "reject-publish"
    for key in "message-ttl", "expires":
        if rng.random() < 0.2:
            queue.settings[key] = HOUR_MS
    if queue.kind == "quorum" and rng.random() < 0.3:
        queue.settings["delivery-limit"] = 1
    queue.by_policy = {key for key in queue.settings if rng.random() < 0.4}
    queue.has_priorities = rng.random() < 0.3
    queue.has_delays = is_warren and rng.random() < 0.2
    return queue


def declare(rng: random.Random, site: Site, queue: Queue) -> None:
    definition = {key: queue.settings[key] for key in sorted(queue.by_policy)}
    if definition:
        policy = {"pattern": f"^{queue.name}$", "definition": definition, "apply-to": "queues"}
        site.api.put(path("policies", site.vhost, queue.name), policy)
    arguments = {f"x-{key}": value for key, value in queue.settings.items() if key not in queue.by_policy}
    if queue.has_priorities and queue.kind == "classic":
        arguments["x-max-priority"] = 5
    if queue.has_delays:
        arguments["x-delayed-delivery"] = True
    channel = site.channel(f"n{rng.randint(1, site.broker.nodes)}")
    channel.queue_declare(queue.name, durable=True, arguments={"x-queue-type": queue.kind, **arguments})
    channel.queue_bind(queue.name, "amq.topic", queue.name)


class Publishers(ExitStack):
    """Publishes to one queue by any protocol, and waits for each confirm."""

    def __init__(self, site: Site, queue: Queue):
        super().__init__()
        self.site, self.queue, self.senders = site, queue, {}
        self.channel = site.channel()

    def send(self, protocol: str, body: str, **properties) -> None:
        if protocol == "amqp091":
            self.channel.basic_publish("", self.queue.name, body,
                                       pika.BasicProperties(delivery_mode=2, **properties))
            return
        if protocol not in self.senders:
            self.senders[protocol] = getattr(self, f"open_{protocol}")()
        self.senders[protocol](body.encode())

    def open_amqp10(self):
        client = self.enter_context(amqp10_client.Client(self.site.broker.port("n1")))
        client.open(f"vhost:{self.site.vhost}").begin()
        handle = client.sender(f"/queues/{self.queue.name}")
        durable = amqp10.section("header", [True])
        return lambda body: client.publish(handle, durable + amqp10.section("data", body))

    def open_stomp(self):
        link = stomp_raw.Tcp(self.site.broker.port("n1", "stomp"))
        client = self.enter_context(stomp_raw.Client(link).connect(host=self.site.vhost))
        destination = f"/amq/queue/{self.queue.name}"
        return lambda body: client.call("SEND", body, destination=destination, persistent="true")

    def open_mqtt(self):
        port, user = self.site.broker.port("n1", "mqtt"), f"{self.site.vhost}:guest"
        client = self.enter_context(Mqtt(port, f"{self.site.vhost}-{self.queue.name}", user=user))
        return lambda body: client.publish(self.queue.name, body)


def publish(rng: random.Random, site: Site, queue: Queue, most: int) -> None:
    """Stops at the queue's limit, so that everything that is confirmed stays.

    An exact limit in bytes is filled by AMQP 0-9-1, where it is known what counts towards it.
    """
    protocols = rng.sample(site.protocols, min(2, len(site.protocols)))
    with Publishers(site, queue) as publishers:
        for _ in range(most):
            if not queue.has_room():
                break
            queue.published += 1
            body = f"{queue.name}-{queue.published}".ljust(BODY_BYTES, ".")
            if queue.has_delays and rng.random() < 0.3:
                publishers.send("amqp091", body, headers={"x-delay": HOUR_MS})
                queue.delayed.append(body)
                continue
            if queue.has_priorities or (queue.kind == "classic" and "max-length-bytes" in queue.settings):
                publishers.send("amqp091", body, priority=rng.randint(0, 5))
            else:
                publishers.send(rng.choice(protocols), body)
            queue.ready.append(body)


def hold(site: Site, queue: Queue, most: int) -> None:
    """Leaves messages unacknowledged. Under a delivery limit, they are on their last delivery."""
    queue.holder = channel = site.channel()
    returned = set()
    while queue.ready and len(queue.held) < most:
        delivery, _, body = wait_until(lambda: (got := channel.basic_get(queue.name))[0] and got)
        if "delivery-limit" in queue.settings and body not in returned:
            returned.add(body)
            channel.basic_reject(delivery.delivery_tag)
        else:
            queue.ready.remove(body.decode())
            queue.held[body.decode()] = delivery.delivery_tag
    # A get may be answered before its commit, and a dry run reads what is committed. This awaits the commit.
    channel.queue_declare(queue.name, passive=True)


def fill(rng: random.Random, site: Site, queue: Queue, most: int = 40) -> Queue:
    """Declares the queue. With what a consumer holds, it may end above its limit."""
    declare(rng, site, queue)
    publish(rng, site, queue, rng.randint(0, most))
    if queue.kind != "stream" and rng.random() < 0.4:
        hold(site, queue, rng.randint(1, 6))
        if queue.settings.get("overflow") != "reject-publish" or queue.kind == "classic":
            publish(rng, site, queue, rng.randint(0, 6))
    return queue


def finish_held(queue: Queue) -> Counter[str]:
    """Acknowledges what the test's consumer still holds, and returns that."""
    try:
        for tag in queue.held.values():
            queue.holder.basic_ack(tag)
        if queue.holder:
            queue.holder.close()
    except pika.exceptions.AMQPError:
        return Counter()  # The command has closed it, so its messages have gone back.
    return Counter(list(queue.held))


def read_stream(channel, name: str) -> Counter[str]:
    channel.basic_publish("", name, b"end")
    channel.basic_qos(prefetch_count=1000)
    found: Counter[str] = Counter()
    for _, _, body in channel.consume(name, arguments={"x-stream-offset": "first"}):
        if body == b"end":
            break
        found[body.decode()] += 1
    return found


def drain(site: Site, queue: Queue) -> Counter[str]:
    """Takes all that the queue has at this site. A queue that does not exist has nothing."""
    channel, found = site.channel(), Counter[str]()
    try:
        channel.queue_declare(queue.name, passive=True)
    except pika.exceptions.ChannelClosedByBroker:
        return found
    if queue.kind == "stream":
        return read_stream(channel, queue.name)
    while (got := channel.basic_get(queue.name, auto_ack=True))[0]:
        found[got[2].decode()] += 1
    if site.is_warren:  # No consumer can get these.
        route = path("queues", site.vhost, queue.name, "messages") + "?state=delayed&limit=10000"
        found.update(m["payload"] for m in site.api.get(route)["messages"])
    return found
