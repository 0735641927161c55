"""Real MQTT clients on two nodes, while the third, which leads their queues, is killed."""
import subprocess
import threading
from contextlib import ExitStack

import pytest

from mqtt_raw import Mqtt
from paho_client import paho_client
from waiting import wait_until
from warren import Cluster, top

pytestmark = [pytest.mark.long, pytest.mark.keeps_vhost("the clients go through one kill together")]
COUNT = 600
NAMES = ("mqttjs-tcp", "mqttjs-websocket", "paho", "mosquitto")


class Programs:
    """A program that publishes the lines of its input, and one that prints messages. They may be the same."""

    def __init__(self, stack, *commands):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        running = [stack.enter_context(subprocess.Popen(command, cwd=top, **pipes)) for command in commands]
        for process in running:
            stack.callback(process.kill)
        self.publisher, self.got = running[0], []
        threading.Thread(target=self.read, args=(running[-1].stdout,), daemon=True).start()

    def read(self, output):
        for line in output:
            self.got.append(line.strip())

    def publish(self, text):
        print(text, file=self.publisher.stdin)

    def is_acknowledged(self):
        self.publisher.stdin.close()
        return "acknowledged" in self.got or self.publisher.poll() == 0


class Paho:
    def __init__(self, stack, ports):
        self.got, self.sent = [], []
        self.publisher, subscriber = paho_client(), paho_client("paho", clean_session=False)
        subscriber.on_message = lambda _client, _data, m: self.got.append(m.payload.decode())
        for client, port in zip((self.publisher, subscriber), ports):
            client.connect("127.0.0.1", port)
            client.loop_start()
            stack.callback(client.loop_stop)
            stack.callback(client.disconnect)

    def publish(self, text):
        self.sent.append(self.publisher.publish("paho", text, 1))

    def is_acknowledged(self):
        return all(message.is_published() for message in self.sent)


def start_clients(stack, cluster):
    def mqttjs(name, kind, url, version):
        urls = [url % cluster.port(node, kind) for node in ("n1", "n3")]
        return Programs(stack, ["node", "tests/mqtt/mqttjs_client.js", *urls, version, name])

    def mosquitto(program, node, *more):
        return [program, "-L", f"mqtt://127.0.0.1:{cluster.port(node, 'mqtt')}/mosquitto", "-q", "1", *more]

    return {
        "mqttjs-tcp": mqttjs("mqttjs-tcp", "mqtt", "mqtt://127.0.0.1:%d", "5"),
        "mqttjs-websocket": mqttjs("mqttjs-websocket", "web_mqtt", "ws://127.0.0.1:%d/ws", "4"),
        "paho": Paho(stack, [cluster.port(node, "mqtt") for node in ("n1", "n3")]),
        "mosquitto": Programs(
            stack,
            mosquitto("mosquitto_pub", "n1", "-l"),
            mosquitto("mosquitto_sub", "n3", "-c", "-i", "mosquitto"),
        ),
    }


@pytest.fixture(scope="module")
def clients():
    settings = {"conf": "mqtt.durable_queue_type = quorum\n", "env": {"WARREN_PROTOCOLS": "mqtt web_mqtt"}}
    with Cluster(3, **settings) as cluster, ExitStack() as stack:
        for node in ("n1", "n2", "n3"):
            wait_until(lambda node=node: Mqtt(cluster.port(node, "mqtt")).connack.reason == 0)
        for name in NAMES:
            with Mqtt(cluster.port("n2", "mqtt"), name, session_expiry=3600) as c:
                assert c.subscribe(name, 1) == 1
            cluster.lead(f"mqtt-subscription-{name}qos1", "n2")
        running = start_clients(stack, cluster)
        for number in range(COUNT):
            for client in running.values():
                client.publish(str(number))
            if number == COUNT // 6:
                wait_until(lambda: all(client.got for client in running.values()), "messages to flow")
            if number == COUNT // 2:
                cluster.do("kill", "n2")
        yield running


@pytest.mark.parametrize("name", NAMES)
def test_every_message_is_acknowledged_and_delivered(clients, name):
    client = clients[name]
    wait_until(client.is_acknowledged, "every acknowledgement")
    expected = [str(number) for number in range(COUNT)]
    wait_until(lambda: set(expected) <= set(client.got), "every message", details=lambda: len(client.got))
    assert [text for text in dict.fromkeys(client.got) if text != "acknowledged"] == expected
