"""SUBSCRIBE and UNSUBSCRIBE with many filters, and what a subscription without a queue costs many workers."""
import statistics
import struct
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import pytest

from http_api import Api
from metrics import Scrape
from mqtt_raw import SUBACK, SUBSCRIBE, UNSUBACK, UNSUBSCRIBE, Mqtt, text
from waiting import wait_until
from warren import AS_SHIPPED, Cluster

LASTING = {"clean": False, "session_expiry": 600}
NO_SUBSCRIBER, NO_SUBSCRIPTION, NOT_AUTHORIZED, BAD_FILTER, QUOTA_EXCEEDED = 0x10, 0x11, 0x87, 0x8F, 0x97
SUBSCRIPTIONS_MAX = 300
WORKERS = 8


def start(nodes, workers):
    conf = (f"warren.workers = {workers}\nmqtt.max_subscriptions_per_session = {SUBSCRIPTIONS_MAX}\n"
            "mqtt.disconnect_on_unauthorized = false\n")
    return Cluster(nodes, conf, env={"WARREN_PROTOCOLS": "mqtt", **AS_SHIPPED})


@pytest.fixture(scope="module")
def single():
    with start(1, 1) as running:
        yield running


@pytest.fixture(scope="module")
def cluster():
    with start(3, WORKERS) as running:
        yield running


def connect(cluster, client_id="", node="n1", **more):
    client = Mqtt(cluster.port(node, "mqtt"), client_id, **more)
    assert client.connack.reason == 0
    return client


def send_subscribe(client, filters, **properties):
    """`filters` has pairs of a filter and its options."""
    body = b"".join(text(name) + bytes([options]) for name, options in filters)
    client.send(SUBSCRIBE, struct.pack(">H", client.next_id()) + client.properties(properties) + body, 2)


def subscribe(client, filters, **properties):
    send_subscribe(client, filters, **properties)
    return list(client.expect(SUBACK).payload)


def send_unsubscribe(client, names):
    body = b"".join(map(text, names))
    client.send(UNSUBSCRIBE, struct.pack(">H", client.next_id()) + client.properties({}) + body, 2)


def unsubscribe(client, names):
    send_unsubscribe(client, names)
    return list(client.expect(UNSUBACK).payload)


def bindings(cluster, client_id):
    """The end of each queue's name, and the key."""
    prefix = f"mqtt-subscription-{client_id}"
    rows = Api(cluster).get("exchanges/%2F/amq.topic/bindings/source")
    return sorted((row["destination"].removeprefix(prefix), row["routing_key"])
                  for row in rows if row["destination"].startswith(prefix))


def syncs_of(cluster, request):
    def count():
        return Scrape(cluster.port("n1", "prometheus")).total("warren_wal_sync_seconds_count")

    before = count()
    request()
    return count() - before


@pytest.mark.parametrize("session", [{}, LASTING], ids=["clean", "persistent"])
def test_thirty_filters_take_at_most_four_syncs(single, session):
    client_id = f"syncs{len(session)}"
    names = [f"{client_id}/{n}/#" for n in range(30)]
    with connect(single, client_id, **session) as client:
        def subscribing(qos, **properties):
            def request():
                assert subscribe(client, [(name, qos) for name in names], **properties) == [qos] * 30
            return request

        def unsubscribing():
            assert unsubscribe(client, names) == [0] * 30

        # The commits with which a new queue starts go on beside the request, and would be counted.
        assert client.subscribe("first", 1) == 1
        queue = f"queues/%2F/mqtt-subscription-{client_id}qos1"
        wait_until(lambda: Api(single).get(queue).get("consumers") == 1, "the session to consume")
        assert client.unsubscribe("first") == [0]
        syncs = {"new": syncs_of(single, subscribing(1)),
                 "again": syncs_of(single, subscribing(1)),
                 "with other options": syncs_of(single, subscribing(2, subscription_id=7))}
        assert len(bindings(single, client_id)) == 30
        syncs["unsubscribe"] = syncs_of(single, unsubscribing)
        assert bindings(single, client_id) == []
        assert {what: count for what, count in syncs.items() if count > 4} == {}


def test_thirty_shared_subscriptions_are_joined_together(single):
    names = [f"$share/many/joined/{n}" for n in range(30)]
    with connect(single, "first", **LASTING) as first, connect(single, "second") as second:
        def joining(client):
            assert subscribe(client, [(name, 1) for name in names + names[:1]]) == [1] * 31

        assert syncs_of(single, lambda: joining(first)) < len(names)
        assert syncs_of(single, lambda: joining(second)) < len(names) / 2
        assert unsubscribe(first, names) == [0] * 30
        for number in range(30):
            assert first.publish(f"joined/{number}") == 0
            assert second.receive().topic == f"joined/{number}"


def test_each_filter_has_its_own_reason_code_and_retained_messages(cluster):
    api = Api(cluster)
    api.put("users/narrow", {"password": "secret", "tags": ""})
    api.put("permissions/%2F/narrow", {"configure": ".*", "write": ".*", "read": ".*"})
    api.put("topic-permissions/%2F/narrow", {"exchange": "amq.topic", "write": ".*", "read": "^open"})
    with connect(cluster) as publisher:
        for topic in ("open/a", "open/b", "open/c", "closed/a"):
            assert publisher.publish(topic, b"kept", retain=True) < 0x80
        with connect(cluster, "codes", "n2", user="narrow", password="secret", **LASTING) as client:
            filters = [("open/c", 1), ("closed/a", 1), ("open/#/x", 1), ("open/a", 0), ("$share/g/open/s", 1),
                       ("open/b", 2), ("open/twice", 0), ("open/twice", 1)]
            assert subscribe(client, filters) == [1, NOT_AUTHORIZED, BAD_FILTER, 0, 1, 2, 0, 1]
            assert [client.receive().topic for _ in range(3)] == ["open/c", "open/a", "open/b"]
            assert bindings(cluster, "codes") == [
                ("qos0", "open.a"), ("qos1", "open.b"), ("qos1", "open.c"), ("qos1", "open.twice")]
            names = ["open/a", "closed/a", "$share/g/open/s", "open/b", "open/a", "open/#/x"]
            assert unsubscribe(client, names) == [0, NO_SUBSCRIPTION, 0, 0, NO_SUBSCRIPTION, BAD_FILTER]
            assert bindings(cluster, "codes") == [("qos1", "open.c"), ("qos1", "open.twice")]


def test_the_limit_of_subscriptions_counts_the_filters_of_the_same_packet(single):
    with connect(single, "limit", **LASTING) as client:
        reasons = subscribe(client, [(f"limit/{n}", 1) for n in range(SUBSCRIPTIONS_MAX + 2)])
        assert reasons == [1] * SUBSCRIPTIONS_MAX + [QUOTA_EXCEEDED] * 2
        assert len(bindings(single, "limit")) == SUBSCRIPTIONS_MAX


def test_a_filter_keeps_the_binding_that_another_with_its_key_leaves_in_the_same_packet(single):
    """"*" is an ordinary character in a filter, and "+" becomes "*" in a key."""
    with connect(single, "key", version=4, clean=False) as client, connect(single) as publisher:
        assert subscribe(client, [("key/*", 0)]) == [0]
        assert subscribe(client, [("key/+", 0), ("key/*", 1)]) == [0, 1]
        assert publisher.publish("key/a", b"m") == 0
        assert client.receive().topic == "key/a"


@pytest.mark.parametrize("others", [0, 20])
@pytest.mark.parametrize("twins", [("a/*", "a/+"), ("a.b/*", "a.b/+"), (f"a/{'b' * 300}", f"a/{'c' * 300}")],
                         ids=["asterisk", "dot", "long"])
def test_a_binding_goes_with_the_last_filter_that_has_its_key(single, twins, others):
    """A session with more than a few subscriptions looks them up in an index."""
    client_id = f"twins{others}-{len(twins[0])}"
    with connect(single, client_id, version=4) as client:
        assert set(subscribe(client, [(name, 1) for name in ["first", *map(str, range(others))]])) == {1}
        for first, last in (twins, twins[::-1]):
            assert subscribe(client, [(name, 1) for name in twins]) == [1, 1]
            unsubscribe(client, [first])
            assert len(bindings(single, client_id)) == others + 2
            unsubscribe(client, [last])
            assert len(bindings(single, client_id)) == others + 1


@pytest.mark.parametrize("qos", [0, 1])
def test_an_unsubscribe_removes_a_binding_that_has_outlasted_its_subscription(single, qos):
    """A node that crashes in the middle of a request leaves such a binding."""
    client_id = f"outlasted{qos}"
    with connect(single, client_id, **LASTING) as client, connect(single) as publisher:
        assert subscribe(client, [(f"{client_id}/kept", 0), (f"{client_id}/+/c", 1)]) == [0, 1]
        for key in ("kept", "left"):
            target = f"bindings/%2F/e/amq.topic/q/mqtt-subscription-{client_id}qos{qos}"
            Api(single).expect(201, "POST", target, {"routing_key": f"{client_id}.{key}.#"})
        names = [f"{client_id}/{end}" for end in ("left/#", "kept/#", "left/#", "*/c")]
        assert unsubscribe(client, names) == [NO_SUBSCRIPTION] * 4
        assert bindings(single, client_id) == [("qos0", f"{client_id}.kept"), ("qos1", f"{client_id}.*.c")]
        assert publisher.publish(f"{client_id}/left") == NO_SUBSCRIBER
        assert publisher.publish(f"{client_id}/kept") == 0
        assert client.receive().topic == f"{client_id}/kept"


@pytest.mark.parametrize("prefix", ["", "$share/g/"], ids=["own", "shared"])
def test_an_unsubscribe_that_is_repeated_after_a_takeover_leaves_nothing(cluster, prefix):
    client_id = f"repeated{len(prefix)}"
    names = [f"{prefix}{client_id}/{n}" for n in range(5)]

    def is_nothing_routed():
        rows = Api(cluster).get("exchanges/%2F/amq.topic/bindings/source")
        return not any(row["routing_key"].startswith(client_id) for row in rows)

    for _ in range(10):
        with connect(cluster, client_id, **LASTING) as first:
            assert subscribe(first, [(name, 1) for name in names]) == [1] * len(names)
            send_unsubscribe(first, names)
            with connect(cluster, client_id, **LASTING) as second:
                assert set(unsubscribe(second, names)) <= {0, NO_SUBSCRIPTION}
        wait_until(is_nothing_routed, "the bindings to go")


@pytest.mark.parametrize("session", [{}, LASTING], ids=["clean", "persistent"])
def test_topics_keep_their_order_while_many_filters_change_their_qos(cluster, session):
    client_id = f"order{len(session)}"
    topics = [f"{client_id}/{n}" for n in range(12)]
    plans = [[1] * 12, [0] * 12, [0, 1] * 6, [1, 0] * 6, [1] * 12]
    each = 5
    with connect(cluster, client_id, "n2", **session) as client, connect(cluster, node="n3") as publisher:
        assert subscribe(client, [(topic, 0) for topic in topics]) == [0] * 12
        for step, plan in enumerate(plans):
            send_subscribe(client, zip(topics, plan))
            for number in range(step * each, (step + 1) * each):
                for topic in topics:
                    publisher.send_message(topic, b"%d" % number)
                assert publisher.publish(f"{client_id}/nobody") == NO_SUBSCRIBER
            assert list(client.expect(SUBACK).payload) == plan
        received = defaultdict(list)
        for _ in range(len(topics) * len(plans) * each):
            message = client.receive()
            received[message.topic].append(int(message.payload))
        assert received == {topic: list(range(len(plans) * each)) for topic in topics}


def test_every_worker_routes_by_a_subscription_without_a_queue_once_it_is_answered(cluster):
    with ExitStack() as stack:
        publishers = [stack.enter_context(connect(cluster, node=node))
                      for node in ("n1", "n3") for _ in range(WORKERS)]
        client = stack.enter_context(connect(cluster))
        for number, publisher in enumerate(publishers):
            topic = f"direct{number}/a"
            assert client.subscribe(topic) == 0
            assert publisher.publish(topic, b"m") == 0
            assert client.receive().topic == topic
            assert client.unsubscribe(topic) == [0]
            assert publisher.publish(topic, b"m") == NO_SUBSCRIBER


def wake_ups(pid):
    """Of each worker thread."""
    counts = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        lines = (task / "status").read_text().splitlines()
        status = dict(line.split(":\t", 1) for line in lines if ":\t" in line)
        if status["Name"].startswith("worker"):
            counts[task.name] = int(status["voluntary_ctxt_switches"])
    return counts


def test_a_subscription_without_a_queue_leaves_most_workers_asleep(cluster):
    requests = 1000  # Their announcements fill the list that idle workers have not read.
    pids = [cluster.pid(node) for node in ("n1", "n2")]
    with connect(cluster) as client:
        before = [wake_ups(pid) for pid in pids]
        for number in range(requests // 2):
            assert client.subscribe(f"asleep/{number}") == 0
            assert client.unsubscribe(f"asleep/{number}") == [0]
        for pid, earlier in zip(pids, before):
            woken = [count - earlier[task] for task, count in wake_ups(pid).items()]
            assert statistics.median(woken) < requests / 2, woken
        assert client.subscribe("asleep/last") == 0
        with connect(cluster, node="n2") as publisher:
            assert publisher.publish("asleep/0") == NO_SUBSCRIBER
            assert publisher.publish("asleep/last") == 0
