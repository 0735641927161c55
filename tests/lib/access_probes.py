"""Tries one action as one user on each protocol, for the table in tests/access/test_access_control.py.

A probe is a context manager that logs in and opens a vhost. That and each of its actions either succeeds or
raises Refused, and any other answer of the broker fails the test. An action is left out where the protocol
has no such thing.
"""
from contextlib import contextmanager

import pika

import amqp10_client
import mqtt_raw
import stomp_raw
from http_api import Api, path
from stream_client import Code, StreamClient

PROTOCOLS = {"WARREN_PROTOCOLS": "mqtt stomp"}  # The environment of a cluster with all listeners.


class Refused(Exception):
    pass


def judge(answer, allowed, *refused):
    if answer in refused:
        raise Refused(answer)
    assert answer == allowed


class Probe:
    def __init__(self, cluster, user, password, vhost):
        self.cluster, self.user, self.password, self.vhost = cluster, user, password, vhost
        self.close = lambda: None

    def __enter__(self):
        try:
            self.log_in()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()


class Amqp091(Probe):
    def log_in(self):
        parameters = self.cluster.parameters("n1", virtual_host=self.vhost)
        parameters.credentials = pika.PlainCredentials(self.user, self.password)
        try:
            self.connection = pika.BlockingConnection(parameters)
        except pika.exceptions.AMQPConnectionError as error:
            assert "(403)" in str(error) or "(530)" in str(error), error
            raise Refused from error
        self.close = self.connection.close

    @contextmanager
    def channel(self):
        channel = self.connection.channel()
        channel.confirm_delivery()
        try:
            yield channel
        except pika.exceptions.ChannelClosedByBroker as error:
            judge(error.reply_code, None, 403)

    def declare(self, name):
        with self.channel() as channel:
            channel.queue_declare(name, durable=True)

    def publish(self, name):
        with self.channel() as channel:
            channel.basic_publish(name, "", b"m")

    def consume(self, name):
        with self.channel() as channel:
            channel.basic_consume(name, print)

    def publish_topic(self, key):
        with self.channel() as channel:
            channel.basic_publish("amq.topic", key, b"m")

    def bind_topic(self, key):
        with self.channel() as channel:
            channel.queue_bind("mine", "amq.topic", key)


class Stream(Probe):
    def log_in(self):
        self.client = StreamClient(self.cluster.port("n1", "stream"), login=False)
        self.close = self.client.drop
        self.client.peer_properties()
        self.client.sasl_handshake()
        response = f"\0{self.user}\0{self.password}".encode()
        judge(self.client.authenticate(response), Code.OK, Code.AUTHENTICATION_FAILURE)
        self.client.tune()
        judge(self.client.open(self.vhost), Code.OK, Code.VHOST_ACCESS)

    def declare(self, name):
        judge(self.client.create(f"{name}-stream"), Code.OK, Code.ACCESS_REFUSED)

    def publish(self, name):
        judge(self.client.declare_publisher(1, f"{name}-stream"), Code.OK, Code.ACCESS_REFUSED)
        self.client.write(1, 1, [b"m"])

    def consume(self, name):
        judge(self.client.subscribe(1, f"{name}-stream"), Code.OK, Code.ACCESS_REFUSED)


class Amqp10(Probe):
    def log_in(self):
        self.client = amqp10_client.Client(self.cluster.port("n1"), f"{self.user}:{self.password}")
        self.close = self.client.__exit__
        judge(self.client.outcome, 0, 1)
        self.client.socket.sendall(amqp10_client.HEADER)
        self.client.send("open", "probe", f"vhost:{self.vhost}")
        assert self.client.input.read(8) == amqp10_client.HEADER
        judge(self.client.read() is not None, True, False)
        self.client.send("begin", None, *map(amqp10_client.uint, (0, 100, 100)))
        self.expect("begin")

    def expect(self, name):
        """A refusal may end the link, the session or the connection."""
        while (frame := self.client.read()).name != name:
            if frame.name in ("detach", "end", "close"):
                judge(amqp10_client.condition(frame), None, "amqp:unauthorized-access", "amqp:not-allowed")
        return frame

    def attach(self, is_receiver, address):
        ends = [
            amqp10_client.described("source", address if is_receiver else None),
            amqp10_client.described("target", None if is_receiver else address),
        ]
        zero = amqp10_client.uint(0)
        self.client.send("attach", "link", zero, is_receiver, None, None, *ends, None, None, zero)
        if not self.expect("attach").fields[5 if is_receiver else 6]:
            self.expect("an error")

    def declare(self, name):
        answer = amqp10_client.Management(self.client)("PUT", f"/queues/{name}-amqp10", {})
        is_refused = not isinstance(answer, amqp10_client.Response)
        judge(amqp10_client.condition(answer) if is_refused else answer.status, 201,
              "amqp:unauthorized-access")

    def send_to(self, address):
        self.attach(False, address)
        self.expect("flow")
        self.client.transfer(0, b"\0\x53\x75\xa0\1m")
        outcome = self.expect("disposition").fields[4]
        if outcome.name == "rejected":
            judge(amqp10_client.condition(outcome), None, "amqp:unauthorized-access")

    def publish(self, name):
        self.send_to(f"/exchanges/{name}")

    def consume(self, name):
        self.attach(True, f"/queues/{name}")

    def publish_topic(self, key):
        self.send_to(f"/exchanges/amq.topic/{key}")


class Mqtt(Probe):
    BAD_LOGIN, NOT_AUTHORIZED, NO_SUBSCRIBER = 0x86, 0x87, 0x10

    def log_in(self):
        port, user = self.cluster.port("n1", "mqtt"), f"{self.vhost}:{self.user}"
        self.client = mqtt_raw.Mqtt(port, "probe", user=user, password=self.password)
        self.close = self.client.__exit__
        judge(self.client.connack.reason, 0, self.BAD_LOGIN, self.NOT_AUTHORIZED)

    def publish_topic(self, key):
        self.client.send_message(key.replace(".", "/"), b"m", qos=1)
        judge(self.client.read().reason & ~self.NO_SUBSCRIBER, 0, self.NOT_AUTHORIZED)

    def bind_topic(self, key):
        judge(self.client.subscribe(key.replace(".", "/"), 1), 1, self.NOT_AUTHORIZED)


class Stomp(Probe):
    def log_in(self):
        self.client = stomp_raw.Client(self.cluster.port("n1", "stomp"))
        self.close = self.client.close
        headers = {"accept_version": "1.2", "host": self.vhost, "login": self.user, "passcode": self.password}
        self.client.send("CONNECT", **headers)
        frame = self.client.read()
        judge(frame.headers.get("message", frame.command), "CONNECTED", "Bad CONNECT")

    def call(self, command, **headers):
        self.client.send(command, receipt="r", **headers)
        frame = self.client.read()
        judge(frame.headers.get("message", frame.command), "RECEIPT", "access_refused")

    def declare(self, name):
        self.call("SUBSCRIBE", id=1, destination=f"/queue/{name}-stomp")

    def publish(self, name):
        self.call("SEND", destination=f"/exchange/{name}/key")

    def consume(self, name):
        self.call("SUBSCRIBE", id=1, destination=f"/amq/queue/{name}")

    def publish_topic(self, key):
        self.call("SEND", destination=f"/topic/{key}")

    def bind_topic(self, key):
        self.call("SUBSCRIBE", id=1, destination=f"/topic/{key}")


class Http(Probe):
    def log_in(self):
        self.api = Api(self.cluster, login=f"{self.user}:{self.password}")
        self.call(200, "GET", path("queues", self.vhost))
        assert [vhost["name"] for vhost in self.api.get("vhosts")] == [self.vhost]

    def call(self, status, method, target, body=None):
        judge(self.api.request(method, target, body).status, status, 401)

    def send_to(self, exchange, key):
        message = {"routing_key": key, "properties": {}, "payload": "m", "payload_encoding": "string"}
        self.call(200, "POST", path("exchanges", self.vhost, exchange, "publish"), message)

    def declare(self, name):
        self.call(201, "PUT", path("queues", self.vhost, f"{name}-http"), {"durable": True})

    def publish(self, name):
        self.send_to(name, "")

    def consume(self, name):
        options = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
        self.call(200, "POST", path("queues", self.vhost, name, "get"), options)

    def publish_topic(self, key):
        self.send_to("amq.topic", key)

    def bind_topic(self, key):
        self.call(
            201, "POST", path("bindings", self.vhost, "e", "amq.topic", "q", "mine"), {"routing_key": key}
        )


PROBES = (Amqp091, Amqp10, Mqtt, Stream, Stomp, Http)
