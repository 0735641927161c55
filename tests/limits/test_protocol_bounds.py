"""What MQTT and STOMP clients can make a node hold or loop over (docs/reference/limits.md)."""
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from http_api import Api
from metrics import Scrape
from mqtt_raw import PUBLISH, SUBACK, SUBSCRIBE, UNSUBACK, UNSUBSCRIBE, Mqtt, packet, text, varint
from stomp_raw import Client
from turns import no_stall
from waiting import wait_until
from warren import WORKERS, Cluster

CONF = """\
vm_memory_high_watermark.absolute = 1GiB
consumer_max_per_channel = 3
mqtt.session_store.max_size_bytes = 20000
"""
LARGE = bytes(7 << 20)


@pytest.fixture(scope="module")
def node():
    with Cluster(1, CONF, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as cluster:
        wait_until(lambda: Mqtt(cluster.port("n1", "mqtt")).connack.reason == 0)
        yield cluster


@pytest.fixture
def connect(node):
    with ExitStack() as clients:
        yield lambda *args, **more: clients.enter_context(Mqtt(node.port("n1", "mqtt"), *args, **more))


def scrape(node):
    return Scrape(node.port("n1", "prometheus"))


def used(node, kind):
    return scrape(node).total("warren_memory_share_used_bytes", kind=kind)


def subscribe_widely(client):
    filters = b"".join(text(f"wide/{i}") + b"\0" for i in range(1000))
    client.send(SUBSCRIBE, struct.pack(">HB", 1, 0) + filters, 2)
    assert client.expect(SUBACK).payload == bytes(1000)


def test_a_packet_with_many_filters_is_handled_in_slices(node, connect):
    c = connect()
    subscribe_widely(c)
    with no_stall(node, target_ms=250):
        c.send(UNSUBSCRIBE, struct.pack(">HB", 2, 0) + text("wide/xyz") * 60000, 2)
        assert len(c.expect(UNSUBACK).payload) == 60000


def test_messages_for_many_filters_are_matched_in_slices_and_keep_their_order(node, connect):
    subscribers = [connect() for _ in range(4)]
    for s in subscribers:
        subscribe_widely(s)
    with no_stall(node, target_ms=250):
        payloads = [b"%d" % i for i in range(3000)]
        publishes = (packet(PUBLISH, text("wide/0") + b"\0" + p) for p in payloads)
        connect().socket.sendall(b"".join(publishes))
        for s in subscribers:
            assert [s.receive().payload for _ in payloads] == payloads


def test_large_lists_of_filters_and_properties_are_refused(connect):
    c = connect()
    c.socket.sendall(bytes([SUBSCRIBE << 4 | 2]) + varint(2 << 20))
    assert c.end() == 0x95
    c = connect()
    c.send_message("properties", user=[("a", "b" * 60000)] * 20)
    assert c.end() == 0x95


def silent_subscribers(node, connect, topic, qos):
    """More of them than the share for output has room for copies of LARGE."""
    limit = scrape(node).total("warren_memory_share_limit_bytes", kind="output")
    subscribers = [connect() for _ in range(int(limit) // len(LARGE) + 12)]
    for s in subscribers:
        s.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        assert s.subscribe(topic, qos) == qos
    return subscribers


def test_a_large_message_is_not_copied_for_any_number_of_subscribers(node, connect):
    def outcomes():
        now = scrape(node)
        return [now.total(f"warren_mqtt_{name}_total") for name in ("direct_deliveries", "messages_dropped")]

    subscribers = silent_subscribers(node, connect, "large", 0)
    sent, dropped = outcomes()
    publisher = connect()
    publisher.publish("large", LARGE)
    wait_until(lambda: outcomes() == [sent + len(subscribers), dropped], "all to get it", details=outcomes)
    assert used(node, "output") < (WORKERS + 1) * len(LARGE)
    for i, s in enumerate(silent_subscribers(node, connect, "other", 0)):  # Each holds a message of its own.
        s.subscribe(f"other/{i}")
        publisher.publish(f"other/{i}", LARGE, qos=1)
    wait_until(lambda: sum(outcomes()) == sent + dropped + 2 * len(subscribers), "each to be sent or dropped")
    limit = scrape(node).total("warren_memory_share_limit_bytes", kind="output")
    assert used(node, "output") < limit + limit / 16 + 2 * WORKERS * len(LARGE)


def test_large_messages_from_queues_wait_for_memory_and_all_arrive(node, connect):
    subscribers = silent_subscribers(node, connect, "queued", 1)
    assert connect().publish("queued", LARGE) == 0
    with ThreadPoolExecutor(len(subscribers)) as pool:
        assert all(pool.map(lambda s: len(s.receive().payload) == len(LARGE), subscribers))


def test_wills_cannot_grow_the_stored_sessions_without_a_bound(node):
    def session(i, **more):
        return Mqtt(node.port("n1", "mqtt"), f"grows-{i}", clean=False, session_expiry=600, **more)

    for i in range(4):
        session(i).disconnect()
    will = {"topic": "will", "payload": bytes(30000), "will_delay": 600}
    clients = [session(i, will=will) for i in range(4)]
    assert [c.connack.reason for c in clients] == [0, 0x97, 0x97, 0x97]  # The first passes the limit.


def test_a_client_id_does_not_let_a_reader_delete_an_exclusive_queue(node):
    api = Api(node)
    api.put("users/reader", {"password": "secret", "tags": ""})
    api.put("permissions/%2F/reader", {"configure": "", "write": "", "read": ".*"})
    login = {"user": "reader", "password": "secret"}
    with node.connect("n1") as amqp:
        amqp.channel().queue_declare("mqtt-subscription-ownedqos1", exclusive=True)
        assert Mqtt(node.port("n1", "mqtt"), "owned", clean=False, **login).connack.reason == 0x87


def test_stomp_reply_queues_count_as_consumers(node):
    with Client(node.port("n1", "stomp")).connect() as c:
        for i in range(3):
            c.call("SEND", destination="/topic/asked", reply_to=f"/temp-queue/{i}")
        assert c.refused("SEND", destination="/topic/asked", reply_to="/temp-queue/3") == "not_allowed"


def test_a_large_stomp_frame_that_an_alarm_holds_counts_as_arriving(node):
    with Client(node.port("n1", "stomp")).connect() as c:
        node.ctl("n1", "set_disk_free_limit", "1000000GB")
        try:
            wait_until(lambda: Api(node).request("GET", "health/checks/alarms").status == 503)
            c.send("SEND", b"x" * (1 << 20), destination="/topic/held", receipt="held")
            wait_until(lambda: {"state": "blocked"} in node.json("n1", "list_connections", "state"))
            wait_until(lambda: used(node, "partial_messages") >= 1 << 20 > used(node, "input"))
        finally:
            node.ctl("n1", "set_disk_free_limit", "1MB")
        c.expect("RECEIPT")
