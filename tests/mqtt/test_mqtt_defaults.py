"""MQTT clients with their default settings, on a cluster with its default settings, while nodes stop."""
import pytest

from mqtt_raw import PUBACK, PUBREC, Mqtt
from paho_client import paho_client
from waiting import wait_until
from warren import Cluster

PAHO_WINDOW = 20
LASTING = {"clean": False, "session_expiry": 600}


@pytest.fixture(scope="module")
def cluster():
    # A slow machine may need more than ten seconds to start a node. test_stopped_queues.c tests that bound.
    conf = "queue_leader_locator = client-local\nwarren.stopped_queue_wait = infinity\n"
    with Cluster(3, conf, env={"WARREN_PROTOCOLS": "mqtt"}) as running:
        yield running


def connect(cluster, node, client_id="", **more):
    def attempt():
        try:
            client = Mqtt(cluster.port(node, "mqtt"), client_id, **more)
        except ConnectionError:
            return None
        return client if client.connack.reason == 0 else client.socket.close()

    return wait_until(attempt, f"{node} to accept {client_id!r}")


def start(cluster, node):
    cluster.do("start", node)
    cluster.do("await", node)


def test_paho_goes_on_after_a_crash_of_its_subscribers_node(cluster):
    with connect(cluster, "n3", "sleeper", **LASTING) as subscriber:
        assert subscriber.subscribe("jobs", 1) == 1
        subscriber.disconnect()
    paho, ends = paho_client(), []
    paho.on_disconnect = lambda *_: ends.append(True)
    paho.connect("127.0.0.1", cluster.port("n1", "mqtt"))
    paho.loop_start()
    payloads = [b"%d" % i for i in range(3 * PAHO_WINDOW)]
    acknowledged = []
    paho.on_publish = lambda _client, _data, number, *_: acknowledged.append(number)
    try:
        cluster.do("kill", "n3")
        for payload in payloads:
            paho.publish("jobs", payload, 1)
        wait_until(lambda: ends, "the broker to close the connection")
    finally:
        start(cluster, "n3")
    wait_until(lambda: len(acknowledged) == len(payloads), "every PUBACK")
    paho.disconnect()
    paho.loop_stop()
    with connect(cluster, "n3", "sleeper", **LASTING) as subscriber:
        assert [subscriber.receive().payload for _ in payloads] == payloads


@pytest.mark.parametrize("qos, retain", [(1, False), (1, True), (2, False)])
def test_paho_waits_for_the_stopped_node_of_a_subscriber_and_repeats_nothing(cluster, qos, retain):
    def reasons():
        rows = cluster.json("n1", "list_connections", "state", "blocked_reason")
        return [row["blocked_reason"] for row in rows if row["state"] == "blocked"]

    with connect(cluster, "n3", "sleeper", **LASTING) as sleeper:
        assert sleeper.subscribe("readings", 1) == 1
        sleeper.disconnect()
    payloads = [b"%d" % i for i in range(3 * PAHO_WINDOW)]
    paho, ends = paho_client(), []
    paho.on_disconnect = lambda *_: ends.append(True)
    paho.connect("127.0.0.1", cluster.port("n1", "mqtt"))
    paho.loop_start()
    with connect(cluster, "n2", "awake") as awake:
        assert awake.subscribe("readings", 1) == 1
        cluster.do("stop", "n3")
        try:
            for payload in payloads:
                paho.publish("readings", payload, qos, retain)
            wait_until(lambda: ends or reasons(), "the publisher to wait")
            assert not ends and "mqtt-subscription-sleeperqos1" in reasons()[0]
        finally:
            start(cluster, "n3")
        assert [awake.receive().payload for _ in payloads] == payloads
    with connect(cluster, "n3", "sleeper", **LASTING) as sleeper:
        assert [sleeper.receive().payload for _ in payloads] == payloads
    assert not ends
    paho.disconnect()
    paho.loop_stop()


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize("qos", [1, 2])
def test_a_refusal_closes_an_older_client_after_the_answers_to_its_stored_messages(cluster, version, qos):
    with cluster.connect("n2") as amqp:
        channel = amqp.channel()
        for name, more in ("full", {"x-max-length": 0, "x-overflow": "reject-publish"}), ("open", {}):
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": "classic", **more})
            channel.queue_bind(name, "amq.topic", name)
        with connect(cluster, "n1", "old", version=version) as old:
            ids = {topic: [] for topic in ("open", "full")}
            for topic in ["open", "full", *["open"] * 5]:
                ids[topic].append(old.send_message(topic, qos=qos))
            answers = []
            with pytest.raises(ConnectionError):
                while True:
                    answers.append(old.expect(PUBACK if qos == 1 else PUBREC).id)
        assert answers and answers == ids["open"][:len(answers)]
        assert channel.queue_declare("open", passive=True).method.message_count == len(answers)


def test_a_shared_subscription_outlasts_the_node_of_its_first_member(cluster):
    with connect(cluster, "n3", "first") as first, connect(cluster, "n1", "second") as second:
        assert [member.subscribe("$share/g/t/#", 1) for member in (first, second)] == [1, 1]
        cluster.do("stop", "n3")
        try:
            with connect(cluster, "n2") as publisher:
                assert publisher.publish("t/1", b"job") == 0
            assert second.receive().payload == b"job"
        finally:
            start(cluster, "n3")


def test_the_retained_will_of_a_clean_session_is_published_when_its_node_is_killed(cluster):
    will = {"topic": "status", "payload": "offline", "retain": True}
    with connect(cluster, "n1", "watcher") as watcher, connect(cluster, "n3", "device", will=will) as device:
        assert watcher.subscribe("status", 1) == 1
        assert device.publish("status", b"online", retain=True) == 0
        assert watcher.receive().payload == b"online"
        cluster.do("kill", "n3")
        try:
            assert watcher.receive().payload == b"offline"
            with connect(cluster, "n2", "latecomer") as latecomer:
                assert latecomer.subscribe("status", 1) == 1
                assert latecomer.receive().payload == b"offline"
        finally:
            start(cluster, "n3")
