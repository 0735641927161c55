"""The data of each release opens whole: every queue type and every state of a message that the release has.

Each state is made twice. The first copy goes into snapshots and segments; the second stays in the WAL.
"""
import json
import time
from pathlib import Path

import pika
import pytest

from raw_client import login
from stream_client import Code
from stream_testing import connect
from waiting import wait_until
from warren import Cluster, build, release_build

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
PLACES = ("flushed", "recent")
DAY_MS = 86_400_000
LARGE = bytes(range(256)) * 6000
HEADERS = {"text": "süß", "number": -7, "table": {"list": [1, "two", True]}}


def confirming(connection):
    channel = connection.channel()
    channel.confirm_delivery()
    return channel


def put(channel, queue, body, **properties):
    channel.basic_publish("", queue, body, pika.BasicProperties(**{"delivery_mode": 2, **properties}))


def declare(channel, queue, kind, **arguments):
    arguments = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind, **arguments})


def get(channel, queue):
    return wait_until(lambda: (got := channel.basic_get(queue))[0] and got, f"a message in {queue}")


def take_all(channel, queue):
    """Returns (redelivered, properties, body) of each ready message."""
    taken = []
    while (got := channel.basic_get(queue, auto_ack=True))[0]:
        taken.append((got[0].redelivered, got[1], got[2]))
    return taken


def bodies(channel, queue):
    return [body for _, _, body in take_all(channel, queue)]


def column(cluster, queue, name):
    return next(row[name] for row in cluster.json("n1", "list_queues", "name", name) if row["name"] == queue)


class Basics:
    """Acknowledged, held, returned and ready messages, priorities and large bodies."""

    @staticmethod
    def make(cluster, channel, name, kind):
        declare(channel, name, kind)
        for body in (b"acknowledged", b"held", b"returned"):
            put(channel, name, body)
        put(channel, name, b"ready", headers=HEADERS, content_type="text/plain", message_id="id")
        put(channel, name, LARGE)
        acknowledged, _, returned = (get(channel, name)[0].delivery_tag for _ in range(3))
        channel.basic_ack(acknowledged)
        channel.basic_reject(returned)
        declare(channel, f"{name}-priority", kind, **({"max_priority": 9} if kind == "classic" else {}))
        for priority in (1, 9):
            put(channel, f"{name}-priority", b"%d" % priority, priority=priority)
        put(channel, name, b"last")

    @staticmethod
    def check(cluster, channel, name, kind):
        wait_until(lambda: column(cluster, name, "messages_ready") == 5, f"the held message of {name}")
        found = {body: (redelivered, properties) for redelivered, properties, body in take_all(channel, name)}
        assert set(found) == {b"held", b"returned", b"ready", LARGE, b"last"}
        assert [body for body in found if body not in (b"held", b"returned")] == [b"ready", LARGE, b"last"]
        assert found[b"held"][0] and found[b"returned"][0]
        ready = found[b"ready"][1]
        assert (ready.content_type, ready.message_id) == ("text/plain", "id")
        assert HEADERS.items() <= ready.headers.items()
        if kind == "quorum":
            assert found[b"returned"][1].headers["x-delivery-count"] == 1
        assert bodies(channel, f"{name}-priority") == [b"9", b"1"]


class Times:
    """Messages that are delayed or have a TTL, and the ids that a queue remembers."""

    @staticmethod
    def make(cluster, channel, name, kind):
        declare(channel, name, kind, delayed_delivery=True, deduplication_window=DAY_MS)
        put(channel, name, b"tomorrow", headers={"x-delay": DAY_MS})
        put(channel, name, b"consumed", message_id="once")
        channel.basic_ack(get(channel, name)[0].delivery_tag)
        put(channel, name, b"lives a day", expiration=str(DAY_MS))
        put(channel, name, b"soon", headers={"x-delay": 3000})
        declare(channel, f"{name}-brief", kind, dead_letter_exchange="", dead_letter_routing_key=name)
        put(channel, f"{name}-brief", b"expires", expiration=str(DAY_MS))

    @staticmethod
    def check(cluster, channel, name, kind):
        put(channel, name, b"duplicate", message_id="once")
        cluster.ctl("n1", "set_policy", name, f"^{name}-brief$", '{"message-ttl": 1}')
        wait_until(lambda: column(cluster, name, "messages_ready") == 3, f"the due messages of {name}")
        found = {body: properties for _, properties, body in take_all(channel, name)}
        assert set(found) == {b"lives a day", b"soon", b"expires"}
        assert found[b"lives a day"].expiration == str(DAY_MS)
        assert found[b"expires"].headers["x-death"][0]["original-expiration"] == str(DAY_MS)
        assert column(cluster, name, "messages_delayed") == 1


class Deaths:
    """Dead letters that have arrived, the counts of drops, and a transient message."""

    @staticmethod
    def make(cluster, channel, name, kind):
        declare(channel, f"{name}-dead", kind)
        declare(channel, name, kind, dead_letter_exchange="", dead_letter_routing_key=f"{name}-dead")
        put(channel, name, b"rejected")
        channel.basic_reject(get(channel, name)[0].delivery_tag, requeue=False)
        wait_until(lambda: column(cluster, f"{name}-dead", "messages_ready") == 1, "the dead letter")
        put(channel, f"{name}-dead", b"behind it")
        declare(channel, f"{name}-short", kind, max_length=2)
        for body in (b"1", b"2", b"3"):
            put(channel, f"{name}-short", body)
        put(channel, name, b"transient", delivery_mode=1)

    @staticmethod
    def check(cluster, channel, name, kind):
        (_, properties, body), _ = take_all(channel, f"{name}-dead")
        death = properties.headers["x-death"][0]
        assert (body, death["queue"], death["reason"], death["count"]) == (b"rejected", name, "rejected", 1)
        assert column(cluster, f"{name}-short", "dropped")["maxlen"] == 1
        put(channel, f"{name}-short", b"4")
        assert bodies(channel, f"{name}-short") == [b"3", b"4"]
        assert bodies(channel, name) == ([b"transient"] if kind == "quorum" else [])


class Retries:
    """An at-least-once dead letter that has no route yet, and a delayed retry."""

    @staticmethod
    def make(cluster, channel, name, kind):
        declare(channel, name, kind, dead_letter_exchange="", dead_letter_routing_key=f"{name}-target",
                dead_letter_strategy="at-least-once", overflow="reject-publish", delayed_retry_type="all",
                delayed_retry_min=DAY_MS)
        for body, requeue in ((b"no route", False), (b"retried", True)):
            put(channel, name, body)
            channel.basic_reject(get(channel, name)[0].delivery_tag, requeue=requeue)
        wait_until(lambda: column(cluster, name, "messages_delayed") == 1, "the delayed retry")

    @staticmethod
    def check(cluster, channel, name, kind):
        declare(channel, f"{name}-target", kind)
        assert get(channel, f"{name}-target")[2] == b"no route"
        assert column(cluster, name, "messages_delayed") == 1
        assert bodies(channel, name) == []


class Streams:
    """Several segments, a publisher's sequence, a stored offset, filter values and a super stream."""
    BODIES = [b"%03d" % number * 500 for number in range(20)]

    @staticmethod
    def make(cluster, channel, name, kind):
        with connect(cluster) as client:
            assert client.create(name, {"stream-max-segment-size-bytes": "5000"}) == Code.OK
            assert client.declare_publisher(0, name, "writer") == Code.OK
            for number, body in enumerate(Streams.BODIES):
                client.write(0, number + 1, [body], ["odd" if number % 2 else "even"])
            client.store_offset("reader", name, 7)
            assert client.query_offset("reader", name) == (Code.OK, 7)
            partitions = [f"{name}-0", f"{name}-1"]
            assert client.create_super_stream(f"{name}-all", partitions, ["0", "1"]) == Code.OK
        put(channel, name, b"over AMQP", message_id="id")

    @staticmethod
    def check(cluster, channel, name, kind):
        for node in NODES:
            with connect(cluster, node) as client:
                assert client.subscribe(0, name, "first") == Code.OK
                assert [body for _, body in client.read(21)] == [*Streams.BODIES, b"over AMQP"]
        with connect(cluster) as client:
            assert client.query_offset("reader", name) == (Code.OK, 7)
            assert client.query_sequence("writer", name) == (Code.OK, 20)
            assert client.partitions(f"{name}-all") == (Code.OK, [f"{name}-0", f"{name}-1"])
            assert client.subscribe(0, name, "first", properties={"filter.0": "odd"}) == Code.OK
            assert [body for _, body in client.read(10)] == Streams.BODIES[1::2]
        put(channel, name, b"new")


CONTENTS = {
    "1a3e3d4": [(Basics, "quorum")],
    "98634b1": [(part, kind) for part in (Basics, Times, Deaths) for kind in ("quorum", "classic")]
    + [(Retries, "quorum"), (Streams, "stream")],
}
CONTENTS["4e51b21f"] = CONTENTS["705f345b"] = CONTENTS["bacab0d3"] = CONTENTS["98634b1"]
CONTENTS["55042441"] = CONTENTS["2c9fa478"] = CONTENTS["d8922e82"] = CONTENTS["98634b1"]


def name_of(place, part, kind):
    return f"{place}-{part.__name__}-{kind}"


def make_topology(cluster, channel, release):
    declare(channel, "routed", "quorum")
    channel.exchange_declare("events", "topic", durable=True)
    channel.queue_bind("routed", "events", "order.#")
    cluster.ctl("n1", "add_user", "app", "secret")
    cluster.ctl("n1", "set_permissions", "app", "^app", "^events$", ".*")
    if release != "1a3e3d4":
        cluster.ctl("n1", "add_vhost", "other", "--default-queue-type", "stream")
        cluster.ctl("n1", "set_policy", "limit", "^routed$", '{"max-length": 1}')
        cluster.ctl("n1", "set_vhost_limits", "-p", "other", '{"max-queues": 5}')
        cluster.ctl("n1", "set_global_parameter", "site", '{"name": "east"}')


def check_topology(cluster, channel, release):
    client = login(cluster, response=b"\0app\0secret")
    client.call(1, "confirm.select")
    for body in (b"1", b"2"):
        client.publish("events", "order.new", body)
        assert client.recv().name == "basic.ack"
    assert client.call(1, "queue.declare", queue="forbidden", durable=True).reply_code == 403
    client.drop()
    assert bodies(channel, "routed") == ([b"1", b"2"] if release == "1a3e3d4" else [b"2"])


def definitions(cluster):
    exported = json.loads(cluster.ctl("n1", "-q", "export_definitions", "-").stdout)
    return {key: sorted(json.dumps(entry, sort_keys=True) for entry in value)
            for key, value in exported.items() if isinstance(value, list)}


def flush(cluster, channel):
    """Writes until every WAL file that exists now has been flushed into segments."""
    before = [path for node in NODES for path in Path(cluster.root, node, "wal").glob("wal-*")]
    declare(channel, "filler", "quorum")
    deadline = time.monotonic() + 60
    while any(path.exists() for path in before):
        assert time.monotonic() < deadline, "the WAL files stay"
        put(channel, "filler", bytes(200_000))
        channel.queue_purge("filler")


@pytest.mark.parametrize("release, end", [("1a3e3d4", "kill"), ("98634b1", "kill"), ("98634b1", "stop"),
                                          ("d8922e82", "kill"), ("d8922e82", "stop"),
                                          ("2c9fa478", "kill"), ("2c9fa478", "stop"),
                                          ("bacab0d3", "kill"), ("bacab0d3", "stop"),
                                          ("705f345b", "kill"), ("705f345b", "stop"),
                                          ("4e51b21f", "kill"), ("4e51b21f", "stop"),
                                          ("55042441", "kill"), ("55042441", "stop")])
def test_the_data_of_a_release_opens_whole(release, end):
    conf = "warren.wal_file_bytes = 1MiB\n"
    with Cluster(3, conf, env={"WARREN_BUILD": release_build(release)}) as cluster:
        channel = confirming(cluster.connect("n1"))
        make_topology(cluster, channel, release)
        for place in PLACES:
            for part, kind in CONTENTS[release]:
                part.make(cluster, channel, name_of(place, part, kind), kind)
            if place == "flushed":
                flush(cluster, channel)
        before = release != "1a3e3d4" and definitions(cluster)
        for node in NODES:
            cluster.do(end, node)

        cluster.env["WARREN_BUILD"] = build
        cluster.do("start-all")
        assert not before or definitions(cluster) == before
        with cluster.connect("n2") as connection:
            channel = confirming(connection)
            check_topology(cluster, channel, release)
            for place in PLACES:
                for part, kind in CONTENTS[release]:
                    part.check(cluster, channel, name_of(place, part, kind), kind)
