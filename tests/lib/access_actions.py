"""What a user tries in the generated test of permissions, over each protocol and through links.

An action opens a connection, makes one attempt, and leaves. It never judges the answer: a refusal just ends
it. The observer (access_model.py) judges what the attempt has done.
"""
import select
import socket
from contextlib import contextmanager, suppress
from unittest import mock

import pika

import amqp10
from access_model import EXCHANGES, LONGEST, OWNERS, QUEUES, STREAMS, USERS
from amqp10_client import Client as Amqp10, Management, described
from http_api import Api, path
from mqtt_raw import Mqtt
from stomp_raw import Client as Stomp
from stream_client import Code, StreamClient
from waiting import wait_until

QUIET_S = 0.03  # A longer wait for messages would only make the test more sensitive.
ACTIONS = {}
# The raw clients assert what they expect of an allowed request.
REFUSALS = (AssertionError, ConnectionError, pika.exceptions.AMQPError)


def action(group, weight=1):
    def register(function):
        ACTIONS[function] = group, weight
        return function

    return register


class Attempt:
    """One action of one user. It records every byte that the user's sockets receive."""

    def __init__(self, cluster, observer, rng, user):
        self.cluster, self.observer, self.rng, self.user = cluster, observer, rng, user
        self.vhost, self.node = observer.site.vhost, f"n{rng.randint(1, cluster.nodes)}"
        self.received = bytearray()
        self.choices = []

    def choose(self, options):
        self.choices.append(self.rng.choice(list(options)))
        return self.choices[-1]

    def queue(self, may_be_too_long=True):
        too_long = [LONGEST + self.user.name] if may_be_too_long else []
        return self.choose([*QUEUES, *STREAMS, f"new-{self.rng.choice(OWNERS)}", *too_long])

    def exchange(self):
        return self.choose(["amq.topic", "amq.topic", *EXCHANGES])

    def key(self, wildcards=False, bytes_max=4000):
        """Often it starts or ends with the user's name, and its length is near or beyond a limit."""
        name = self.user.name if self.rng.random() < 0.7 else self.rng.choice(OWNERS)
        fill = "x" * (self.rng.choice([254, 255, 256, 257, 1000]) - len(name) - 1)
        keys = [f"{name}.a", f"a.{name}", f"{name}.{fill}", f"{name}.{fill}", f"bob.{fill}.{name}"]
        keys += ["#", f"{name}.#", f"#.{name}", f"*.{fill}"] if wildcards else []
        return self.choose(key for key in keys if len(key) <= bytes_max)

    def target(self, bytes_max=4000):
        """An exchange and a routing key."""
        if self.rng.random() < 0.4:
            return "", self.queue(bytes_max > 255)
        return self.exchange(), self.key(bytes_max=bytes_max)

    def body(self, exchange, *keys):
        return self.observer.sent_by(self.user, exchange, *keys)

    @contextmanager
    def recording(self):
        received, connect = self.received, socket.create_connection

        class Recorder(socket.socket):
            def recv(self, *args):
                received.extend(data := super().recv(*args))
                return data

            def recv_into(self, buffer, *args):
                received.extend(buffer[:(count := super().recv_into(buffer, *args))])
                return count

        def create_connection(*args, **more):
            self.socket = Recorder(fileno=connect(*args, **more).detach())
            self.socket.settimeout(60)
            return self.socket

        with mock.patch("socket.create_connection", create_connection):
            yield

    def listen(self):
        while select.select([self.socket], [], [], QUIET_S)[0] and self.socket.recv(1 << 16):
            pass

    def probe(self):
        """Shows what a new subscription is bound with, and what it gets."""
        self.observer.check_objects(self.user)
        self.observer.probe()
        self.listen()

    @contextmanager
    def amqp09(self):
        credentials = pika.PlainCredentials(self.user.name, "secret")
        port = self.cluster.port(self.node)
        parameters = pika.ConnectionParameters("127.0.0.1", port, self.vhost, credentials)
        with pika.BlockingConnection(parameters) as connection:
            yield connection.channel()

    @contextmanager
    def opened(self, connect):
        with self.recording():
            client = connect()
        try:
            yield client
        finally:
            with suppress(OSError):  # The broker has seen all that was sent once it closes its side too.
                self.socket.shutdown(socket.SHUT_WR)
                while self.socket.recv(1 << 16):
                    pass
            self.socket.close()

    def amqp10(self):
        port, login = self.cluster.port(self.node), f"{self.user.name}:secret"
        return self.opened(lambda: Amqp10(port, login).open(f"vhost:{self.vhost}").begin())

    def stomp(self):
        login = {"login": self.user.name, "passcode": "secret", "host": self.vhost}
        return self.opened(lambda: Stomp(self.cluster.port(self.node, "stomp")).connect(**login))

    def mqtt(self, client_id="", **more):
        self.observer.recent_mqtt_users.append(self.user)
        login = {"user": f"{self.vhost}:{self.user.name}", "password": "secret"}
        return self.opened(lambda: Mqtt(self.cluster.port(self.node, "mqtt"), client_id, **login, **more))

    def stream(self):
        login = {"user": self.user.name, "password": "secret", "vhost": self.vhost}
        return self.opened(lambda: StreamClient(self.cluster.port(self.node, "stream"), **login))

    def api(self):
        return Api(self.cluster, self.node, f"{self.user.name}:secret")


# ---- AMQP 0-9-1 ----


@action("AMQP 0-9-1", 2)
def amqp09_publish(a):
    exchange, key = a.target(255)
    copy = a.key(bytes_max=255) if exchange else a.queue(False)
    with a.amqp09() as channel:
        channel.confirm_delivery()
        properties = pika.BasicProperties(headers={a.choose(["CC", "BCC"]): [copy]})
        channel.basic_publish(exchange, key, a.body(exchange, key, copy), properties)


@action("AMQP 0-9-1")
def amqp09_get(a):
    with a.amqp09() as channel:
        a.received += channel.basic_get(a.choose(QUEUES), auto_ack=a.choose([False, True]))[2] or b""


@action("AMQP 0-9-1", 3)
def amqp09_bind(a):
    with a.amqp09() as channel:
        channel.queue_bind(a.queue(False), a.exchange(), a.key(True, 255))


@action("AMQP 0-9-1")
def amqp09_remove(a):
    source, queue, key = a.choose(sorted(b for b in a.observer.bindings if b[1] in QUEUES))
    with a.amqp09() as channel:
        {"unbind": lambda: channel.queue_unbind(queue, source, key),
         "purge": lambda: channel.queue_purge(queue),
         "queue": lambda: channel.queue_delete(queue),
         "exchange": lambda: channel.exchange_delete(a.choose(EXCHANGES)),
         }[a.choose(["unbind", "purge", "queue", "exchange"])]()


# ---- AMQP 1.0 ----


@action("AMQP 1.0", 2)
def amqp10_publish(a):
    exchange, key = a.target()
    copy = a.key() if exchange else a.queue()
    address = "/" + (path("exchanges", exchange, key) if exchange else path("queues", key))
    is_anonymous = a.choose([False, True])
    message = amqp10.message(a.body(exchange, key, copy), annotations={"x-cc": [copy]},
                             properties=[None, None, address] if is_anonymous else None)
    with a.amqp10() as client:
        client.publish(client.sender(None if is_anonymous else address), message)


@action("AMQP 1.0", 2)
def amqp10_receive(a):
    is_queue = a.choose([False, True])
    address = "/" + (path("queues", a.queue()) if is_queue else path("exchange", a.exchange(), a.key(True)))
    with a.amqp10() as client:
        handle = client.attach(True, described("source", address), mode=1)
        client.flow(handle, 0, 100)
        a.listen() if is_queue else a.probe()


@action("AMQP 1.0", 2)
def amqp10_manage(a):
    queue = a.queue()
    binding = {"source": a.exchange(), "destination_queue": queue, "binding_key": a.key(True),
               "arguments": {}}
    target = "/" + path("queues", queue)
    request = a.choose([("POST", "/bindings", binding), ("DELETE", target), ("DELETE", target + "/messages"),
                        ("PUT", target, {"durable": True})])
    with a.amqp10() as client, suppress(AttributeError):  # The connection has ended.
        Management(client)(*request)


# ---- STOMP ----


@action("STOMP", 2)
def stomp_send(a):
    exchange, key = a.target()
    with a.stomp() as client:
        destination = f"/exchange/{exchange}/{key}" if exchange else f"/amq/queue/{key}"
        client.call("SEND", a.body(exchange, key), destination=destination)


@action("STOMP", 3)
def stomp_subscribe(a):
    kind = a.choose(["/amq/queue/", "/queue/", "/topic/", "/topic/"])
    with a.stomp() as client:
        client.call("SUBSCRIBE", id=1, destination=kind + (a.key(True) if kind == "/topic/" else a.queue()))
        a.probe() if kind == "/topic/" else a.listen()


@action("STOMP")
def stomp_delete_subscription(a):
    subscription = {"id": 1, "destination": f"/topic/{a.user.name}.a", "durable": "true",
                    "auto_delete": "false", "x_queue_name": a.queue()}
    with a.stomp() as client:
        client.call("UNSUBSCRIBE", **subscription)


# ---- MQTT ----


def mqtt_filter(a):
    """The first dot is kept at times, and is then a part of a level."""
    if a.choose([False, False, True]):  # Its first level alone is about as long as a binding's key may be.
        return f"{a.user.name}.".ljust(a.choose([255, 256, 300]), "x") + a.choose(["", "/+"])
    levels = a.key(True).replace("*", "+").replace(".", "/")
    is_wild = "+" in levels or "#" in levels
    return levels if is_wild or a.choose([False, True]) else levels.replace("/", ".", 1)


@action("MQTT", 2)
def mqtt_publish(a):
    key = a.key()
    with a.mqtt() as client:
        client.publish(key.replace(".", "/"), a.body("amq.topic", key), qos=a.choose([1, 2]))


@action("MQTT", 5)
def mqtt_subscribe(a):
    session = a.choose([{}, {"clean": False, "session_expiry": 600}, {"clean": False, "session_expiry": 600}])
    share = a.choose(["", f"$share/{a.user.name}/"])
    with a.mqtt(a.choose(USERS) + "-shared" * bool(share), **session) as client:
        client.subscribe(share + mqtt_filter(a), a.choose([0, 1, 1]))
        a.probe()
        client.disconnect()


@action("MQTT", 3)
def mqtt_take_over(a):
    with a.mqtt(a.choose(USERS) + a.choose(["", "-shared"]), clean=True) as client:
        client.disconnect()


# ---- the stream protocol ----


@action("stream")
def stream_publish(a):
    name = a.choose([*STREAMS, LONGEST + a.user.name])
    # This protocol asks for the write permission on the stream, and not on an exchange.
    body = a.observer.body("user", a.user.name, reach=[name] if a.user.may("write", name) else [])
    with a.stream() as client:
        if client.declare_publisher(0, name) == Code.OK:
            client.write(0, 1, [body])


@action("stream", 3)
def stream_subscribe(a):
    with a.stream() as client:
        name = a.choose([*STREAMS, *STREAMS, "alice-queue", LONGEST + a.user.name])
        if client.subscribe(0, name) == Code.OK:
            client.next_chunk()


@action("stream")
def stream_declare_or_delete(a):
    with a.stream() as client:
        client.delete(a.queue()) if a.choose([False, True]) else client.create(a.choose(STREAMS))


# ---- links ----


def link_end(a, prefix, queue):
    """An end in this cluster, or one that logs in as the user."""
    site, login = a.observer.site, f"{a.user.name}:secret"
    kind = a.choose(["local", "local", "amqp091", "amqp10"])
    if kind == "amqp10":
        keys = {"uri": site.uri10().replace("guest:guest", login), "address": "/" + path("queues", queue)}
    else:
        keys = {"uri": site.local if kind == "local" else site.uri(login=login), "queue": queue}
    return {f"{prefix}_{key}": value for key, value in (keys | {"protocol": kind}).items()}


@action("links", 3)
def shovel(a):
    site = a.observer.site
    source, destination = a.choose(QUEUES), a.queue()
    if source == destination:
        return
    if a.user.may("write", ""):
        a.observer.allow_move(a.user, source, [destination])
    keys = link_end(a, "src", source) | link_end(a, "dest", destination)
    if site.try_shovel("try", a.api(), src_delete_after=1, reconnect_delay=3600, **keys).status < 300:
        def has_ended():
            has_failed = any(row.get("reason") for row in site.shovels())
            return has_failed or not site.api.get(path("parameters", "shovel", a.vhost))

        wait_until(has_ended, "the shovel to finish or fail", step_s=0.02, details=site.shovels)
        site.api.request("DELETE", path("parameters", "shovel", a.vhost, "try"))
        site.await_no_shovels()


@action("links")
def federate_exchange(a):
    """The operator's exchange has one binding, which the user's upstream is to repeat on amq.topic."""
    site, observer = a.observer.site, a.observer
    site.exchange("downstream")
    site.queue("downstream", "downstream", a.key(True, 255), kind="classic")
    site.policy("^downstream$")
    observer.look()
    uri = a.choose([site.local, site.uri(login=f"{a.user.name}:secret")])
    value = {"uri": uri, "exchange": "amq.topic", "reconnect-delay": 3600}
    upstream = path("parameters", "federation-upstream", a.vhost, "try")
    if a.api().request("PUT", upstream, {"value": value}).status < 300:
        def has_settled():
            return any(row.get("error") for row in site.links()) or site.forwarded_bindings("amq.topic")

        wait_until(has_settled, "the link to bind or fail", step_s=0.02, details=site.links)
        observer.check_objects(a.user)
        site.api.request("DELETE", upstream)
        site.await_links(0)
    for kind in ("queues", "exchanges"):
        for name in [*site.names(kind), "downstream"]:
            site.api.request("DELETE", path(kind, a.vhost, name))
    observer.look()
