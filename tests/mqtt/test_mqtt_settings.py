"""MQTT on one node whose settings are not the defaults (docs/reference/mqtt.md)."""
import socket
import struct

import pika
import pytest

from http_api import Api
from metrics import Scrape
from mqtt_raw import CONNECT, DISCONNECT, Mqtt, packet, text
from stomp_raw import BINARY, CLOSE, WebSocket
from waiting import wait_until
from warren import Cluster

CONF = """\
vm_memory_high_watermark.absolute = 512MiB
mqtt.exchange = things
mqtt.sparkplug = true
mqtt.max_keep_alive_seconds = 3000
mqtt.mailbox_soft_limit = 20
mqtt.message_interceptors.incoming.set_client_id_annotation.enabled = true
mqtt.retained_message_store.max_messages = 6
mqtt.session_store.max_size_bytes = 12000
mqtt.default_user = quiet:device
mqtt.default_pass = of-device
"""


def connect(node, client_id="", vhost="/", **more):
    return Mqtt(node.port("n1", "mqtt"), client_id, user=f"{vhost}:guest", **more)


@pytest.fixture(scope="module")
def single():
    with Cluster(1, CONF, env={"WARREN_PROTOCOLS": "mqtt web_mqtt"}) as cluster:
        yield cluster


@pytest.fixture
def node(single):
    api = Api(single)
    api.put("vhosts/quiet")
    api.put("vhosts/closed")
    for vhost in ("%2F", "quiet", "closed"):
        exchange = {"type": "topic", "durable": True, "internal": vhost == "closed"}
        api.put(f"exchanges/{vhost}/things", exchange)
    wait_until(lambda: connect(single, vhost="closed").connack.reason == 0)
    yield single
    for vhost in ("quiet", "closed"):
        api.expect(204, "DELETE", f"vhosts/{vhost}")


def scrape(node):
    return Scrape(node.port("n1", "prometheus"))


@pytest.mark.parametrize("qos", [0, 1])
def test_sparkplug_keeps_the_version_in_one_word(node, qos):
    with connect(node, "edge") as c, node.connect("n1") as amqp:
        channel = amqp.channel()
        channel.confirm_delivery()
        name = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(name, "things", "*.group.NDATA")
        c.subscribe("spBv1.0/group/+", qos)
        c.publish("spBv1.0/group/NDATA", user=[("x-opt-mqtt-client-id", "forged")])
        assert c.receive().topic == "spBv1.0/group/NDATA"
        method, properties, _ = channel.basic_get(name)
        assert method.routing_key == "spBv1___0.group.NDATA"
        assert properties.headers == {"x-opt-mqtt-client-id": "edge", "x-mqtt-topic": "spBv1.0/group/NDATA"}
        channel.basic_publish("things", "spBv1___0.group.NCMD", b"", pika.BasicProperties(delivery_mode=2))
        assert c.receive().topic == "spBv1.0/group/NCMD"


def test_the_soft_limit_counts_the_messages_that_wait_for_a_full_socket(node):
    with connect(node) as slow, connect(node) as p:
        slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        slow.subscribe("slow")
        before = scrape(node).total("warren_mqtt_messages_dropped_total")

        def drops():
            for _ in range(50):
                p.publish("slow", bytes(10000))
            return scrape(node).total("warren_mqtt_messages_dropped_total") > before

        wait_until(drops)
        waiting = [row["send_pend"] for row in node.json("n1", "list_connections", "send_pend")]
        assert 0 < max(waiting) < 300000


def test_a_vhost_keeps_its_part_of_the_limits_when_another_has_used_them_up(node):
    with connect(node) as greedy, connect(node, vhost="quiet") as quiet:
        assert [greedy.publish(f"r/{i}", b"x", retain=True) == 0x97 for i in range(7)] == [False] * 6 + [True]
        assert [quiet.publish(f"r/{i}", b"x", retain=True) == 0x97 for i in range(3)] == [False, False, True]
        assert greedy.publish("r/0", b"y", retain=True) != 0x97
    assert [connect(node, f"{i}" * 1200, session_expiry=600).connack.reason for i in range(3)] == [0, 0, 0x97]
    assert connect(node, "small", "quiet", session_expiry=600).connack.reason == 0


def test_nothing_of_a_client_reaches_an_internal_exchange(node):
    with connect(node, vhost="closed") as s:
        s.subscribe("#")
        will = {"topic": "will", "payload": "x", "retain": True}
        with connect(node, "outsider", "closed", will=will) as c:
            c.send_message("kept", b"x", retain=True)
            assert c.end() == 0x83
        node.await_log("n1", "the will of MQTT client 'outsider' is dropped")
        s.subscribe("#")
        s.ping()
        assert not s.early


def test_large_wills_are_charged_and_refused_when_memory_is_short(node):
    def used():
        return scrape(node).total("warren_memory_share_used_bytes", kind="mqtt")

    clients, will = [], {"topic": "large", "payload": bytes(60000)}
    while (c := connect(node, will=will)).connack.reason == 0:
        clients.append(c)
        assert len(clients) * 60000 < 0.08 * (512 << 20)
    assert c.connack.reason == 0x97 and used() >= len(clients) * 60000 > 0
    assert connect(node, will={"topic": "small", "payload": "x"}).connack.reason == 0
    for c in clients:
        c.disconnect()
    wait_until(lambda: used() < 60000)


def test_a_long_keep_alive_is_shortened(node):
    answers = [connect(node, keep_alive=seconds).connack for seconds in (0, 3000, 3001)]
    assert [a.properties.get("server_keep_alive") for a in answers] == [3000, None, 3000]


def test_metrics_have_a_label_for_each_version(node):
    def received():
        now = scrape(node)
        name = "rabbitmq_global_messages_received_total"
        return [now.total(name, protocol=label) for label in ("mqtt310", "mqtt311", "mqtt50")]

    before = received()
    for count, version in enumerate((3, 4, 5), 1):
        with connect(node, "counted", version=version) as c:
            for _ in range(count):
                c.publish("counted")
    assert [now - then for now, then in zip(received(), before)] == [1, 2, 3]


@pytest.mark.parametrize(("last", "status"), [(packet(DISCONNECT), 1000), (packet(0), 1002)])
def test_a_protocol_error_closes_a_websocket_with_1002(node, last, status):
    link = WebSocket(node.port("n1", "web_mqtt"), "/ws", {"Sec-WebSocket-Protocol": "mqttv3.1"})
    assert link.headers["Sec-WebSocket-Protocol"] == "mqttv3.1"
    link.write(packet(CONNECT, text("MQTT") + b"\4\xc2\0\0" + text("web") + text("guest") * 2) + last)
    assert link.message() == (BINARY, b"\x20\2\0\0")
    assert link.message() == (CLOSE, struct.pack(">H", status))


def test_an_anonymous_client_is_the_default_user_and_never_guest(node):
    def anonymous():
        return Mqtt(node.port("n1", "mqtt"), "nameless", user=None, password=None)

    assert anonymous().connack.reason == 0x86
    node.ctl("n1", "add_user", "device", "of-device")
    node.ctl("n1", "set_permissions", "-p", "quiet", "device", ".*", ".*", ".*")
    with anonymous() as client:
        assert client.connack.reason == 0
        assert {"user": "device", "vhost": "quiet"} in node.json("n1", "list_connections", "user", "vhost")
