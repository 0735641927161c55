"""MQTT on three nodes. Expected values come from the specifications and from docs/reference/mqtt.md."""
import json
import queue
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import paho.mqtt.client as paho
import pika
import pytest
from proton import Message
from proton.utils import BlockingConnection

import mqtt_raw
from http_api import Api
from metrics import Scrape
from mqtt_raw import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Mqtt, packet, text
from paho_client import paho_client
from waiting import LIMIT_S, wait_until
from warren import Cluster, build

CONF = "mqtt.durable_queue_type = quorum\nmqtt.retained_message_store.max_size_bytes = 100000\n"
LASTING = {"clean": False, "session_expiry": 600}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, CONF, env={"WARREN_PROTOCOLS": "mqtt web_mqtt"}) as running:
        yield running


@pytest.fixture(scope="module")
def connect(cluster):
    def connect_to(node, client_id="", **more):
        return Mqtt(cluster.port(node, "mqtt"), client_id, **more)

    for node in ("n1", "n2", "n3"):  # A new cluster raises its level a moment after it has formed.
        wait_until(lambda node=node: connect_to(node).connack.reason == 0, f"{node} to accept MQTT")
    return connect_to


def queue_names(cluster):
    return [q["name"] for q in cluster.json("n1", "list_queues", "name")]


def add_user(cluster, connect, name, read=".*", write=".*"):
    api = Api(cluster)
    api.put(f"users/{name}", {"password": "secret", "tags": ""})
    api.put(f"permissions/%2F/{name}", {"configure": ".*", "write": ".*", "read": ".*"})
    api.put(f"topic-permissions/%2F/{name}", {"exchange": "amq.topic", "write": write, "read": read})
    return {"user": name, "password": "secret"}


@pytest.mark.parametrize("version", ["31", "311", "5"])
def test_mosquitto_clients_exchange_messages(cluster, connect, version):
    def command(program, node, *more):
        return [program, "-h", "127.0.0.1", "-p", str(cluster.port(node, "mqtt")), "-V", version, *more]

    for qos in "012":
        subprocess.run(
            command("mosquitto_pub", "n1", "-t", f"tool{version}/{qos}", "-q", qos, "-r", "-m", qos),
            check=True,
            timeout=LIMIT_S,
        )
    done = subprocess.run(
        command("mosquitto_sub", "n2", "-t", f"tool{version}/+", "-q", "2", "-C", "3", "-F", "%t %q %p"),
        check=True,
        timeout=LIMIT_S,
        capture_output=True,
        text=True,
    )
    assert sorted(done.stdout.splitlines()) == [f"tool{version}/{qos} {qos} {qos}" for qos in "012"]


@pytest.mark.parametrize(
    ("protocol", "kind"), [(paho.MQTTv311, "mqtt"), (paho.MQTTv5, "mqtt"), (paho.MQTTv31, "web_mqtt")]
)
def test_paho_gets_every_qos_in_order(cluster, connect, protocol, kind):
    events = queue.Queue()
    client = paho_client(
        f"paho{protocol}", protocol=protocol, transport="tcp" if kind == "mqtt" else "websockets"
    )
    client.ws_set_options(path="/ws")
    client.on_connect = lambda *_: client.subscribe(f"paho{protocol}/#", 2)
    client.on_subscribe = lambda *_: events.put("subscribed")
    client.on_message = lambda _client, _data, m: events.put((m.qos, int(m.payload)))
    client.connect("127.0.0.1", cluster.port("n3", kind))
    client.loop_start()
    try:
        assert events.get(timeout=LIMIT_S) == "subscribed"
        assert {"client_id": f"paho{protocol}"} in cluster.json("n1", f"list_{kind}_connections", "client_id")
        for qos in range(3):
            for i in range(30):
                client.publish(f"paho{protocol}/x", str(i), qos)
            assert [events.get(timeout=LIMIT_S) for _ in range(30)] == [(qos, i) for i in range(30)]
    finally:
        client.disconnect()
        client.loop_stop()


@pytest.mark.parametrize(
    "flags", [[], ["--confirm", "50"], ["--confirm", "50", "--flag", "persistent"]], ids=" ".join
)
def test_warren_perf_reaches_every_subscriber(cluster, connect, flags):
    uris = ",".join(f"mqtt://127.0.0.1:{cluster.port(node, 'mqtt')}" for node in ("n1", "n2"))
    done = subprocess.run(
        [f"{build}/warren-perf", "--uris", uris, "-y", "3", "-C", "200", "-D", "200", "--json", *flags],
        check=True,
        timeout=LIMIT_S,
        capture_output=True,
    )
    result = json.loads(done.stdout)
    assert (result["sent"], result["confirmed"], result["received"]) == (200, 200 if flags else 0, 600)


@pytest.mark.parametrize("qos", [0, 1])
def test_filters_match_as_the_specification_says(connect, qos):
    topics = ["f", "f/a", "f/a.b", "f/a/b", "f//b", "/f", "$f/a", "f/*", "f.a"]
    expected = {
        "f/+": ["f/a", "f/a.b", "f/*"],
        "f/#": ["f", "f/a", "f/a.b", "f/a/b", "f//b", "f/*"],
        "f/a.b": ["f/a.b"],
        "+/a": ["f/a"],
        "+/f": ["/f"],
        "f/+/b": ["f/a/b", "f//b"],
        "$f/#": ["$f/a"],
        "f/*": ["f/*"],
        "f/a": ["f/a"],
    }
    subscribers = {f: connect(f"n{i % 3 + 1}") for i, f in enumerate(expected)}
    for topic_filter, s in subscribers.items():
        assert s.subscribe(topic_filter, qos) == s.subscribe("end", qos) == qos
    with connect("n1") as p:
        for topic in topics:
            p.publish(topic)
        p.publish("end", b"end")
    assert {f: [m.topic for m in s.receive_until(b"end")] for f, s in subscribers.items()} == expected
    for s in subscribers.values():
        s.disconnect()


@pytest.mark.parametrize(("qos", "session"), [(0, {}), (1, {}), (0, LASTING), (2, LASTING)])
def test_long_topics_and_filters_work(cluster, connect, qos, session):
    front = f"{'é' * 150}/{qos}.{len(session)}"
    topics = [f"{front}/a/x", f"long/{'b' * 4000}/x"]
    with connect("n2", **session) as s, connect("n1") as p, cluster.connect("n1") as amqp:
        channel = amqp.channel()
        name = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(name, "amq.topic", "#.a.x")
        assert [s.subscribe(f, qos) for f in (f"{front}/a/+", f"{front}/b", "long/+/x")] == [qos] * 3
        s.unsubscribe(f"{front}/b")
        for topic in (f"{front}/b", *topics):
            p.publish(topic)
        assert [s.receive().topic for _ in topics] == topics
        assert channel.basic_get(name)[0].routing_key == "é" * 127
        s.disconnect(session_expiry=0)


def test_a_qos_0_subscriber_has_no_queue_and_is_listed(cluster, connect):
    with connect("n2", "light", version=4) as s, connect("n3") as p:
        s.subscribe("light/#")
        p.publish("light/1", b"x")
        assert s.receive().qos == 0
        assert not [name for name in queue_names(cluster) if "light" in name]
        assert [
            c["protocol"]
            for c in Api(cluster).get("connections")
            if c["client_properties"].get("client_id") == "light"
        ] == ["MQTT 3-1-1"]
        assert {"client_id": "light", "subscriptions": 1} in cluster.json(
            "n1", "list_mqtt_connections", "client_id", "subscriptions"
        )
        wait_until(
            lambda: Scrape(cluster.port("n2", "prometheus")).total("warren_mqtt_direct_deliveries_total") > 0
        )
        assert s.unsubscribe("light/#") == []


def test_overlapping_subscriptions_give_one_delivery_with_all_their_ids(connect):
    with connect("n1") as c:
        c.subscribe("overlap/#", 0, subscription_id=1)
        c.subscribe("overlap/+", 1, subscription_id=300)
        c.subscribe("overlap/a", 2 | mqtt_raw.NO_LOCAL, subscription_id=3)
        c.publish("overlap/a", b"1", qos=2)
        c.publish("overlap/b", b"end")
        assert [(m.qos, m.properties) for m in c.receive_until(b"end")] == [
            (1, {"subscription_id": [1, 300]})
        ]
        assert c.unsubscribe("overlap/+") == [0] and c.unsubscribe("overlap/+") == [0x11]
        assert c.publish("overlap/b", b"2") == 0 and c.receive().qos == 0
    wait_until(lambda: connect("n2").publish("nobody/listens") == 0x10, "a message without subscribers")


def test_properties_survive_and_are_converted(cluster, connect):
    properties = {
        "format": 1,
        "content_type": "text/plain",
        "response_topic": "a/b",
        "correlation": b"c1",
        "user": [("k", "1"), ("CC", "x"), ("k", "2")],
    }
    with connect("n2") as s, connect("n1") as p, cluster.connect("n1") as amqp:
        channel = amqp.channel()
        name = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(name, "amq.topic", "convert.out")
        s.subscribe("convert/out", 1)
        s.subscribe("convert/direct")
        p.publish("convert/out", b"body", expiry=1000, alias=2, **properties)
        got = s.receive().properties
        assert 900 < got.pop("expiry") <= 1000 and got == properties
        method, header, body = channel.basic_get(name, auto_ack=True)
        assert (
            method.routing_key,
            body,
            header.content_type,
            header.correlation_id,
            header.delivery_mode,
            header.expiration,
        ) == ("convert.out", b"body", "text/plain", "c1", 2, "1000000")
        assert header.headers == {"k": "1", "x-reply-to-topic": "a.b"} and header.timestamp
        p.publish("", b"by alias", alias=2)
        assert s.receive().topic == "convert/out"

        channel.tx_select()
        for key, qos in (("convert.out", 1), ("convert.direct", 0)):
            channel.basic_publish(
                "amq.topic",
                key,
                b"back",
                pika.BasicProperties(
                    content_type="t",
                    correlation_id="c2",
                    delivery_mode=2,
                    expiration="600000",
                    headers={"n": 7, "b": True, "table": {"a": 1}, "x-reply-to-topic": "r.s"},
                ),
            )
            channel.tx_commit()
            m = s.receive()
            assert (m.topic, m.qos, m.payload) == (key.replace(".", "/"), qos, b"back")
            assert m.properties == {
                "content_type": "t",
                "correlation": b"c2",
                "response_topic": "r/s",
                "user": [("b", "true"), ("n", "7")],
            }


def test_a_session_moves_to_another_node_with_its_packet_ids(cluster, connect):
    with connect("n1", "mover", **LASTING) as first, connect("n3") as p:
        assert not first.connack.present
        first.subscribe("mover/+", 2, subscription_id=9)
        for payload, qos in ((b"done", 1), (b"one", 1), (b"two", 2), (b"received", 2)):
            p.publish("mover/x", payload, qos)
        first.receive()
        one, two, received = (first.expect(PUBLISH) for _ in range(3))
        first.acknowledge(PUBREC, received.id)
        first.expect(PUBREL)
        with connect("n2", "mover", **LASTING) as second:
            assert second.connack.present and first.end() == 0x8E
            assert second.expect(PUBREL).id == received.id
            second.acknowledge(PUBCOMP, received.id)
            p.publish("mover/y", b"end")
            assert [(m.payload, m.id, m.dup, m.properties) for m in second.receive_until(b"end")] == [
                (b"one", one.id, True, {"subscription_id": [9]}),
                (b"two", two.id, True, {"subscription_id": [9]}),
            ]
    assert "mqtt-subscription-moverqos1" in queue_names(cluster)
    with connect("n3", "mover") as clean:
        assert not clean.connack.present
    wait_until(lambda: "mqtt-subscription-moverqos1" not in queue_names(cluster))


def test_a_repeated_qos_2_message_is_routed_once(connect):
    with connect("n3") as s:
        s.subscribe("once", 1)
        with connect("n1", "repeater", **LASTING) as p:
            p.send_message("once", b"1", 2, packet_id=5)
            p.expect(PUBREC)
        with connect("n2", "repeater", **LASTING) as p:
            p.publish("once", b"1", 2, packet_id=5, dup=True)
            p.publish("once", b"2", 2, packet_id=5)
            p.publish("once", b"end")
            p.acknowledge(PUBREL, 77)
            assert p.expect(PUBCOMP).reason == 0x92
        assert [m.payload for m in s.receive_until(b"end")] == [b"1", b"2"]


def test_a_session_expires_and_publishes_its_delayed_will(cluster, connect):
    with connect("n3") as s:
        s.subscribe("brief/will", 1)
        with connect(
            "n1",
            "brief",
            session_expiry=1,
            will={"topic": "brief/will", "payload": "gone", "qos": 1, "will_delay": 3600},
        ) as c:
            c.subscribe("brief/x", 1)
        assert s.receive().payload == b"gone"
    wait_until(lambda: "mqtt-subscription-briefqos1" not in queue_names(cluster))
    assert not connect("n2", "brief", clean=False).connack.present


@pytest.mark.parametrize("session", [{}, LASTING], ids=["clean", "lasting"])
def test_a_will_is_published_unless_the_client_disconnects_normally(connect, session):
    def with_will(node, payload, **more):
        return connect(
            node,
            f"testator{len(session)}",
            will={"topic": "will/x", "payload": payload, "qos": 2, **more},
            **session,
        )

    with connect("n3") as s:
        s.subscribe("will/x", 2)
        with_will("n1", "normal").disconnect()
        with_will("n2", "asked for").disconnect(4)
        assert s.receive().payload == b"asked for"
        taken = with_will("n1", "taken over")
        with with_will("n2", "vanished"):
            assert taken.end() == 0x8E and s.receive().payload == b"taken over"
        assert s.receive().payload == b"vanished"
        if session:
            with_will("n1", "delayed", will_delay=3600).socket.close()
            with_will("n2", "end").socket.close()
            assert s.receive().payload == b"end"


def test_retained_messages_are_replicated_matched_and_bounded(connect):
    with connect("n1") as p, connect("n2") as s:
        for topic, payload in (
            ("kept/a", b"old"),
            ("kept/a", b"new"),
            ("kept/b/c", b"c"),
            ("kept/d", b"d"),
            ("kept/d", b""),
        ):
            p.publish(topic, payload, retain=True)
        p.publish("kept/expired", b"x", retain=True, expiry=0)
        assert p.publish("kept/large", bytes(100000), retain=True) == 0x97
        s.subscribe("kept/#", 1)
        assert sorted((m.topic, m.payload, m.retain) for m in (s.receive(), s.receive())) == [
            ("kept/a", b"new", True),
            ("kept/b/c", b"c", True),
        ]
        s.subscribe("kept/#", 1 | mqtt_raw.RETAINED_IF_NEW)
        s.subscribe("kept/a", 1 | mqtt_raw.RETAINED_NEVER | mqtt_raw.RETAIN_AS_PUBLISHED)
        p.publish("kept/a", b"1", retain=True)
        p.publish("kept/e", b"2", retain=True)
        assert [(m.payload, m.retain) for m in (s.receive(), s.receive())] == [(b"1", True), (b"2", False)]


def test_a_shared_subscription_gives_each_message_to_one_member(cluster, connect):
    with connect("n1", receive_max=1) as a, connect("n2", "member", receive_max=1, **LASTING) as b, connect(
        "n3"
    ) as p:
        assert a.subscribe("$share/g/jobs/+", 1) == b.subscribe("$share/g/jobs/+", 1) == 1
        p.publish("jobs/x", b"1")
        p.publish("jobs/x", b"2")
        held = a.expect(PUBLISH)
        assert {held.payload, b.receive().payload} == {b"1", b"2"}
        a.disconnect()
        assert b.receive().payload == held.payload
        b.disconnect()
        p.publish("jobs/x", b"while away")
    with connect("n3", "member", **LASTING) as b:
        assert b.receive().payload == b"while away"
        assert b.unsubscribe("$share/g/jobs/+") == [0]
    wait_until(lambda: "mqtt-shared-g/jobs/+" not in queue_names(cluster))


def test_the_limits_of_a_client_are_kept(connect):
    with connect("n1", receive_max=1, packet_max=100) as s, connect("n2") as p:
        s.subscribe("small", 1)
        for payload in (bytes(100), b"1", b"2"):
            p.publish("small", payload)
        first = s.expect(PUBLISH)
        s.ping()
        assert first.payload == b"1" and not s.early
        s.acknowledge(PUBACK, first.id)
        assert s.receive().payload == b"2"


def test_a_burst_keeps_its_order_and_does_not_wait_for_a_subscriber(connect):
    numbers = range(1, 2001)
    with connect("n1") as stalled, connect("n1") as c, ThreadPoolExecutor(1) as pool:
        assert stalled.subscribe("burst", 1) == c.subscribe("burst", 1) == 1
        publishers = [connect("n1") for _ in range(3)]  # One of them shares a worker with the subscriber.
        for p in publishers:
            received = pool.submit(lambda: [int(c.receive().payload) for _ in numbers])
            for n in numbers:
                p.send_message("burst", b"%200d" % n, qos=1)
            assert [p.expect(PUBACK).id for _ in numbers] == received.result() == list(numbers)
            p.disconnect()


def test_only_a_large_packet_is_charged_as_an_unfinished_message(cluster, connect):
    def used():
        metrics = Scrape(cluster.port("n1", "prometheus"))
        return metrics.total("warren_memory_share_used_bytes", kind="partial_messages")

    large = packet(PUBLISH, text("unfinished") + b"\0\1\0" + bytes(600000), 2)
    ping = packet(mqtt_raw.PINGREQ)
    with connect("n1") as c:
        c.socket.sendall(large[:-1])
        wait_until(lambda: used() >= 600000)
        c.socket.sendall(large[-1:] + ping[:1])
        c.expect(PUBACK)
        wait_until(lambda: used() == 0, "the beginning of a small packet to be charged as input")
        c.socket.sendall(ping[1:])
        c.expect(mqtt_raw.PINGRESP)


def test_a_lasting_session_is_refused_filters_that_its_record_cannot_hold(connect):
    filters = [f"{n:03}/" + "x" * 4092 for n in range(129)]
    with connect("n1", "wordy", **LASTING) as c:
        c.send(mqtt_raw.SUBSCRIBE, b"\0\1\0" + b"".join(text(f) + b"\1" for f in filters), 2)
        assert list(c.expect(mqtt_raw.SUBACK).payload) == [1] * 128 + [0x97]
        assert c.unsubscribe(filters[0]) == [0]
        assert c.subscribe(filters[-1], 1) == 1
        c.disconnect(session_expiry=0)


def test_each_version_is_listed_under_the_name_that_rabbitmq_gives_it(cluster, connect):
    with connect("n1", "v3", version=3), connect("n1", "v4", version=4), connect("n1", "v5"):
        listed = Api(cluster).get("connections")
        names = {c["client_properties"].get("client_id"): c["protocol"] for c in listed}
        assert [names[i] for i in ("v3", "v4", "v5")] == ["MQTT 3-1", "MQTT 3-1-1", "MQTT 5-0"]


def test_the_broker_uses_as_many_topic_aliases_as_the_client_takes(connect):
    with connect("n1", alias_max=1) as c:
        c.subscribe("alias/+", 1)
        for topic in ("alias/a", "alias/b", "alias/a"):
            c.publish(topic)
        assert [(m.topic, m.properties) for m in (c.receive() for _ in range(3))] == [
            ("alias/a", {"alias": 1}),
            ("alias/b", {}),
            ("", {"alias": 1}),
        ]


def test_a_subscriber_that_does_not_read_loses_messages_and_delays_nobody(cluster, connect):
    with connect("n1") as s, connect("n1") as p:
        s.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        s.subscribe("flood")

        def drops():
            p.publish("flood", bytes(4 << 20))
            return (
                Scrape(cluster.port("n1", "prometheus")).total("warren_mqtt_messages_dropped_total") > before
            )

        before = Scrape(cluster.port("n1", "prometheus")).total("warren_mqtt_messages_dropped_total")
        wait_until(drops, step_s=0.2)


def test_a_wrong_login_is_refused_after_three_seconds(connect):
    def refusal(login):
        began = time.monotonic()
        return connect("n1", **login).connack.reason, time.monotonic() - began >= 2.9

    logins = [{"password": "wrong", "version": v} for v in (3, 4, 5)]
    logins += [{"password": None}, {"user": "nowhere:guest"}]
    with ThreadPoolExecutor(len(logins)) as pool:
        assert list(pool.map(refusal, logins)) == [(reason, True) for reason in (4, 4, 0x86, 0x86, 0x86)]


def test_connect_is_refused_with_the_right_code(connect):
    assert connect("n1", version=4, clean=False).connack.reason == 2
    assert connect("n1", version=6).connack.reason == 1
    assert connect("n1", auth_method="SCRAM").connack.reason == 0x8C
    assert connect("n1", receive_max=0).connack.reason == 0x82
    assert connect("n1", alias=1).connack.reason == 0x81
    assert connect("n1", will={"topic": "a/+", "payload": ""}).connack.reason == 0x90
    with connect("n1", user=None, password=None, session_expiry=2**32 - 1) as anonymous:
        assert (
            anonymous.connack.properties["assigned_id"]
            and anonymous.connack.properties["session_expiry"] == 2**32 - 1
        )
    with connect("n1", "é" * 300, user="/:guest", **LASTING) as long_id:
        assert long_id.subscribe("long", 1) == 1


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\x30\xff\xff\xff\xff\x01", 0x81),
        (b"\x30\xff\xff\xff\x7f", 0x95),
        (packet(0), 0x82),
        (packet(12, b"x"), 0x81),
        (packet(3, text("a") + b"\0\1\0", 6), 0x81),
        (packet(3, text("a") + b"\0\0\0", 2), 0x82),
        (packet(3, text(b"\xff") + b"\0"), 0x81),
        (packet(3, text("a/+") + b"\0"), 0x90),
        (packet(3, text("b" * 4097) + b"\0"), 0x90),
        (packet(3, text("c/" * 256) + b"\0"), 0x90),
        (packet(3, text("") + b"\0"), 0x82),
        (packet(3, text("a") + b"\3\x23\0\x11"), 0x94),
        (packet(8, b"\0\1\0", 2), 0x82),
        (packet(8, b"\0\1\0" + text("a") + b"\0"), 0x81),
        (packet(14, b"\0\5\x11\0\0\0\1"), 0x82),
    ],
    ids=lambda value: value[:8].hex() if isinstance(value, bytes) else hex(value),
)
def test_bad_input_ends_only_its_connection(connect, data, reason):
    with connect("n1") as other, connect("n1") as c:
        c.socket.sendall(data)
        assert c.end() == reason
        assert [other.subscribe(f) for f in ("a/#/b", "a+", "", "$share/g", "$share/+/a")] == [0x8F] * 5


def test_a_silent_client_is_closed(connect):
    assert connect("n1", keep_alive=1).end() == 0x8D


def test_topic_permissions_know_the_client_id(cluster, connect):
    login = add_user(cluster, connect, "device", read="^{client_id}\\.", write="^{client_id}\\.")
    with connect("n1", "d1", **login) as c:
        assert c.subscribe("d1/#") == 0 and c.publish("d1/a.b", b"x") == 0 and c.receive().topic == "d1/a.b"
        c.send_message("d2/x")
        assert c.end() == 0x87
    with connect("n1", ".*", **login) as c:
        assert c.subscribe("d1/#", 1) == 0x87 and c.end() == 0x87
    with connect("n1") as s:
        s.subscribe("+/will")
        connect("n1", "d1", will={"topic": "d2/will", "payload": "forged"}, **login).disconnect(4)
        connect("n1", "d1", will={"topic": "d1/will", "payload": "own"}, **login).disconnect(4)
        assert s.receive().payload == b"own"
    with connect("n2", "d1", **login) as c:
        c.subscribe("d1/#")
        Api(cluster).expect(
            204, "PUT", "topic-permissions/%2F/device", {"exchange": "amq.topic", "write": "", "read": ""}
        )
        assert c.end() == 0x87


def test_vhosts_are_separate_and_take_their_records_with_them(cluster, connect):
    api = Api(cluster)
    api.put("vhosts/other")
    with connect("n1", "twin") as here, connect("n1", "twin", user="other:guest", **LASTING) as there:
        there.publish("apart", b"there", retain=True)
        there.ping()
        here.subscribe("apart/#")
        here.publish("apart", b"here")
        assert here.receive().payload == b"here"
        api.expect(204, "DELETE", "vhosts/other")
        assert there.end() == 0x98
    api.put("vhosts/other")
    with connect("n1", "twin", user="other:guest", **LASTING) as there:
        assert not there.connack.present
        there.subscribe("apart")
        there.publish("apart", b"new")
        assert there.receive().payload == b"new"


def test_a_message_finds_a_binding_that_another_worker_has_just_made(cluster, connect):
    with cluster.connect("n1") as amqp:
        channel = amqp.channel()
        channel.queue_declare("just-bound", exclusive=True)
        for i in range(20):
            with connect("n1") as p:
                channel.queue_bind("just-bound", "amq.topic", f"just-bound.{i}")
                assert p.publish(f"just-bound/{i}", b"x") == 0
        wait_until(lambda: channel.queue_declare("just-bound", passive=True).method.message_count == 20)


def test_an_alarm_holds_publishes_and_wills(cluster, connect):
    with connect("n1", "alarmed") as p, connect("n1") as s:
        s.subscribe("alarmed/will")
        cluster.ctl("n1", "set_vm_memory_high_watermark", "absolute", "1")
        try:
            wait_until(lambda: Api(cluster).request("GET", "health/checks/alarms").status == 503)

            def is_blocked():
                p.send_message("alarmed")
                return any(c["state"] == "blocked" for c in cluster.json("n1", "list_connections", "state"))

            wait_until(is_blocked)
            p.send_message("alarmed", qos=1)
            for session in ({}, LASTING):
                connect("n1", will={"topic": "alarmed/will", "payload": "late"}, **session).disconnect(4)
            time.sleep(0.5)
            s.ping()
            assert not s.early
        finally:
            cluster.ctl("n1", "set_vm_memory_high_watermark", "0.6")
        p.expect(PUBACK)
        assert s.receive().payload == s.receive().payload == b"late"


def test_amqp_1_0_clients_exchange_messages_with_mqtt_clients(cluster, connect):
    with connect("n1") as c, cluster.connect("n1") as amqp:
        channel = amqp.channel()
        channel.queue_declare("for-proton", durable=True)
        channel.queue_bind("for-proton", "amq.topic", "proton.in")
        c.subscribe("proton/out", 1)
        c.publish("proton/in", b"in", content_type="text/plain", user=[("k", "v")])
        proton = BlockingConnection(f"amqp://guest:guest@127.0.0.1:{cluster.port('n1')}", timeout=LIMIT_S)
        try:
            m = proton.create_receiver("/queues/for-proton").receive()
            assert (bytes(m.body), m.durable, m.content_type) == (b"in", True, "text/plain")
            assert m.properties == {"k": "v"}
            sent = Message(body=b"out", inferred=True, durable=True, correlation_id="c", properties={"n": 7})
            proton.create_sender("/exchanges/amq.topic/proton.out").send(sent)
        finally:
            proton.close()
        m = c.receive()
        assert (m.topic, m.qos, m.payload) == ("proton/out", 1, b"out")
        assert m.properties == {"correlation": b"c", "user": [("n", "7")]}
