"""What a node has received before a TCP reset is published, in every protocol and on every transport."""
import contextlib
import fcntl
import socket
import struct
import termios
import time

import pytest

import amqp10
import amqp10_client
import amqp_raw
import mqtt_raw
import stomp_raw
from certificates import Identity
from stream_client import StreamClient
from waiting import wait_until
from warren import Cluster

COUNT, BODY = 100, b"m" * 100


def secured(plain, tls):
    return tls.wrap_socket(plain, server_hostname="localhost") if tls else plain


# Each of these logs in, and returns its socket and a function that publishes without waiting.

def amqp(port, tls, queue):
    client = amqp_raw.Broker(port, "").connect()
    client.s, client.is_quiet = secured(client.s, tls), True
    client.login()
    return client.s, lambda n: client.publish("", queue, BODY)


def amqp_1(port, tls, queue):
    client = amqp10_client.Client(port, wrap=lambda plain: secured(plain, tls)).open().begin()
    link = client.sender(f"/queues/{queue}")
    client.input.close()
    return client.socket, lambda n: client.transfer(link, amqp10.message(BODY))


def stream(port, tls, queue):
    client = StreamClient(port, tls=tls)
    client.declare_publisher(0, queue)
    return client.socket, lambda n: client.publish(0, n, [BODY])


def mqtt(port, tls, queue):
    client = mqtt_raw.Mqtt(port, tls=tls)
    return client.socket, lambda n: client.send_message(queue, BODY)


def web_mqtt(port, tls, queue):
    link = stomp_raw.WebSocket(port, headers={"Sec-WebSocket-Protocol": "mqtt"}, tls=tls)
    text = mqtt_raw.text
    link.write(mqtt_raw.packet(mqtt_raw.CONNECT, text("MQTT") + b"\4\xc2\0\0" + text("") + text("guest") * 2))
    assert link.read() == b"\x20\2\0\0"
    link.file.close()
    return link.socket, lambda n: link.write(mqtt_raw.packet(mqtt_raw.PUBLISH, text(queue) + BODY))


def stomp(port, tls, queue):
    client = stomp_raw.Client(stomp_raw.Tcp(port, tls)).connect()
    return client.link.socket, lambda n: client.send("SEND", BODY, destination=f"/amq/queue/{queue}")


def web_stomp(port, tls, queue):
    client = stomp_raw.Client(stomp_raw.WebSocket(port, tls=tls)).connect()
    client.link.file.close()
    return client.link.socket, lambda n: client.send("SEND", BODY, destination=f"/amq/queue/{queue}")


TLS_KEYS = {"amqp": "listeners.ssl.1 = 127.0.0.1:",
            **{name: f"{name}.listeners.ssl.1 = 127.0.0.1:" for name in ("stream", "mqtt", "stomp")},
            **{name: f"{name}.ssl.ip = 127.0.0.1\n{name}.ssl.port = " for name in ("web_mqtt", "web_stomp")}}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """n1 also listens with TLS."""
    authority = Identity(tmp_path_factory.mktemp("tls"), "ca")
    server = authority.issue("server")
    with Cluster(3, "", {"WARREN_PROTOCOLS": "mqtt stomp web_mqtt web_stomp"}) as running:
        running.tls = authority.client_context()
        running.tls_ports = {name: running.sandbox.spare_port() for name in TLS_KEYS}
        running.do("stop", "n1")
        with open(f"{running.root}/n1.conf", "a") as conf:
            conf.writelines(f"{TLS_KEYS[name]}{port}\n" for name, port in running.tls_ports.items())
            conf.writelines(map(server.options, ("ssl_options", "web_mqtt.ssl", "web_stomp.ssl")))
        running.do("start", "n1")
        running.do("await", "n1")
        yield running


@contextlib.contextmanager
def held_by(cluster, cause):
    with contextlib.ExitStack() as stack:
        if cause == "rate":
            cluster.ctl("n1", "set_quota", '{"publish-rate-per-node": 1}')
            stack.callback(cluster.ctl, "n1", "clear_quota")
        for node in {"rate": [], "own-pause": ["n1"], "pause-of-the-others": ["n2", "n3"]}[cause]:
            cluster.do("pause", node)
            stack.callback(cluster.do, "resume", node)
        yield


def reset(client):
    wait_until(lambda: fcntl.ioctl(client, termios.TIOCOUTQ, bytes(4)) == bytes(4), "the node's kernel",
               step_s=0.005)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


@pytest.mark.parametrize("cause", ["rate", "own-pause", "pause-of-the-others"])
def test_publishes_that_wait_in_the_kernel_survive_a_reset(cluster, cause):
    clients = {}
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        for log_in in (amqp, amqp_1, stream, mqtt, web_mqtt, stomp, web_stomp):
            listener = log_in.__name__.removesuffix("_1")
            for tls in (None, cluster.tls):
                queue = f"{cause}-{log_in.__name__}-{'tls' if tls else 'plain'}"
                kind = "stream" if log_in is stream else "quorum"
                channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
                channel.queue_bind(queue, "amq.topic", queue)
                port = cluster.tls_ports[listener] if tls else cluster.port("n1", listener)
                clients[queue] = log_in(port, tls, queue)

    with held_by(cluster, cause):
        for numbers in (range(3), range(3, COUNT)):
            time.sleep(0.1)  # The first three make the node stop reading.
            for _, publish in clients.values():
                for number in numbers:
                    publish(number)
        for client, _ in clients.values():
            reset(client)

    def incomplete():
        counts = {row["name"]: row["messages"] for row in cluster.json("n1", "list_queues")}
        return {queue: counts[queue] for queue in clients if counts[queue] != COUNT}

    wait_until(lambda: not incomplete(), "all messages", step_s=0.5, details=incomplete)
    wait_until(lambda: not cluster.json("n1", "list_connections"), "the connections to end")
