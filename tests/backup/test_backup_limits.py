"""Whatever a cluster can hold, a backup brings back. Limits apply to what arrives afterwards."""

import json
import sys
import time

import pika
import pytest

from generated_vhost import EVERYTHING, ask, drain, log_in, publish
from http_api import Api, path
from stream_client import StreamClient
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")
KINDS = ["classic", "quorum"]


class Vhost:
    """A vhost of one test, with a connection."""

    def __init__(self, cluster, name, tmp_path):
        self.cluster, self.name, self.file, self.api = cluster, name, tmp_path / "backup", Api(cluster)
        self.api.put(path("vhosts", name))
        self.api.request("PUT", path("permissions", name, "guest"), EVERYTHING)
        self.connection = log_in(cluster, name)

    def declare(self, queue, kind, **arguments):
        named = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
        ask(self.connection, "queue.declare", queue=queue, durable=True,
            arguments={"x-queue-type": kind, **named})

    def publish(self, queue, numbers, **properties):
        properties["delivery_mode"] = 2
        return [publish(self.connection, queue, b"%02d" % n, properties) for n in numbers]

    def hold(self, queue, numbers):
        for number in numbers:
            self.publish(queue, [number])
            ask(self.connection, "basic.get", queue=queue)

    def drain(self, queue):
        return [int(body) for body, _ in drain(self.connection, queue)]

    def length(self, queue):
        return ask(self.connection, "queue.declare", queue=queue, passive=True).message_count

    def back_up_and_delete(self):
        self.cluster.ctl("n1", "backup", self.file)
        self.api.expect(204, "DELETE", path("vhosts", self.name))

    def restore(self):
        count = self.cluster.json("n1", "restore", self.file)["messages"]
        self.connection = log_in(self.cluster, self.name)
        return count

    def round_trip(self):
        self.back_up_and_delete()
        return self.restore()


@pytest.fixture
def vhost(single, tmp_path):
    made = Vhost(single, tmp_path.name, tmp_path)
    yield made
    made.api.request("DELETE", path("vhosts", made.name))


def restart(vhost):
    vhost.cluster.ctl("n1", "force_checkpoint")
    for verb in ("stop", "start", "await"):
        vhost.cluster.do(verb, "n1")
    vhost.connection = log_in(vhost.cluster, vhost.name)


@pytest.mark.parametrize("kind", KINDS)
def test_unacknowledged_messages_come_back_above_the_length_limit(vhost, kind):
    vhost.declare("q", kind, max_length=10)
    vhost.hold("q", range(10))
    vhost.publish("q", range(10, 20))
    assert vhost.round_trip() == 20 and vhost.length("q") == 20
    restart(vhost)
    vhost.publish("q", [20])
    assert vhost.drain("q") == list(range(1, 21))
    vhost.publish("q", range(30))
    assert vhost.drain("q") == list(range(20, 30))


def test_a_lower_limit_applies_to_restored_messages(vhost):
    vhost.declare("q", "quorum", max_length=3)
    vhost.hold("q", range(5))
    assert vhost.round_trip() == 5 and vhost.length("q") == 5
    vhost.api.put(path("policies", vhost.name, "lower"), {"pattern": "", "definition": {"max-length": 1}})
    wait_until(lambda: vhost.length("q") == 1, "the policy to shorten the queue")


@pytest.mark.parametrize("kind", KINDS)
def test_a_full_queue_that_refuses_publishes_comes_back_and_refuses_again(vhost, kind):
    vhost.declare("q", kind, max_length=10, overflow="reject-publish")
    vhost.declare("z", kind)
    vhost.hold("q", range(3))
    taken = 3 + sum(vhost.publish("q", range(3, 20)))
    vhost.publish("z", [0])
    assert vhost.round_trip() == taken + 1
    assert vhost.publish("q", [99]) == [False]
    assert (vhost.drain("q"), vhost.drain("z")) == (list(range(taken)), [0])


def test_a_vhost_with_more_queues_than_its_limit_is_restored_and_imported(vhost, tmp_path):
    for name in "abc":
        vhost.declare(name, "classic")
    vhost.api.expect(204, "PUT", path("vhost-limits", vhost.name, "max-queues"), {"value": 2})
    vhost.cluster.ctl("n1", "export_definitions", tmp_path / "all.json")
    vhost.round_trip()
    assert len(vhost.api.get(path("queues", vhost.name))) == 3
    vhost.api.expect(204, "DELETE", path("vhosts", vhost.name))
    vhost.cluster.ctl("n1", "import_definitions", tmp_path / "all.json")
    assert len(vhost.api.get(path("queues", vhost.name))) == 3
    vhost.api.expect(400, "PUT", path("queues", vhost.name, "d"), {"durable": True})
    refusal = vhost.api.expect(400, "POST", path("definitions", vhost.name), {"queues": [{"name": "d"}]})
    assert "limit of 2 queues" in refusal["reason"]


def test_doubles_keep_their_digits(vhost):
    doubles = {"largest": sys.float_info.max, "sum": 0.1 + 0.2, "short": 0.1}
    vhost.declare("q", "classic")
    ask(vhost.connection, "queue.bind", queue="q", exchange="amq.headers",
        arguments=doubles | {"list": [1, 2]})
    vhost.round_trip()
    text = vhost.cluster.ctl("n1", "list_bindings", "-p", vhost.name, "--formatter", "json").stdout
    [arguments] = [row["arguments"] for row in json.loads(text) if row["source_name"]]
    shown = {key: value for key, _, value in arguments}
    assert shown == doubles | {"list": [["signedint", 1], ["signedint", 2]]}
    assert "0.1]" in text


def test_edited_arguments_are_not_overridden_by_their_exact_form(vhost):
    vhost.declare("q", "classic", created=("T", 5))
    document = vhost.api.get(path("definitions", vhost.name))
    document["queues"][0]["arguments"]["x-created"] = 6
    assert "differ" in vhost.api.expect(400, "POST", path("definitions", vhost.name), document)["reason"]


@pytest.mark.parametrize("kind", KINDS)
def test_a_queue_remembers_its_ids_after_a_restore(vhost, kind):
    for name in ("empty", "filled"):
        vhost.declare(name, kind, deduplication_window=3_600_000)
        vhost.publish(name, [1], message_id="one")
    vhost.drain("empty")
    assert vhost.round_trip() == 1
    restart(vhost)
    for name in ("empty", "filled"):
        vhost.publish(name, [11], message_id="one")
        vhost.publish(name, [2], message_id="two")
    assert (vhost.drain("empty"), vhost.drain("filled")) == ([2], [1, 2])


def test_a_message_that_was_held_beyond_its_ttl_comes_back(vhost):
    vhost.declare("q", "quorum", message_ttl=3000)
    vhost.hold("q", [1])
    time.sleep(3.1)
    assert vhost.round_trip() == 1 and vhost.drain("q") == [1]


@pytest.mark.long
def test_the_age_of_a_restored_stream_counts_from_the_restore(vhost):
    def first_offset():
        with StreamClient(vhost.cluster.port("n1", "stream"), vhost=vhost.name) as client:
            client.subscribe(0, "log")
            return client.read(1)[0][0]

    def write(first, count):
        with StreamClient(vhost.cluster.port("n1", "stream"), vhost=vhost.name) as client:
            client.declare_publisher(0, "log")
            for i in range(count):
                client.write(0, first + i, [bytes(600)])

    vhost.declare("log", "stream", max_age="5s", stream_max_segment_size_bytes=1000)
    write(1, 6)
    vhost.back_up_and_delete()
    time.sleep(5.1)
    assert vhost.restore() == 6
    write(7, 1)
    assert first_offset() == 0
    wait_until(lambda: write(8, 1) or first_offset() >= 6, "retention to resume", step_s=0.5)


def test_a_stream_whose_name_is_not_utf_8_comes_back(vhost):
    port = vhost.cluster.port("n1", "stream")
    with StreamClient(port, vhost=vhost.name) as client:
        client.create(b"log\xff")
        client.declare_publisher(0, b"log\xff")
        client.write(0, 1, [b"a"])
    assert vhost.round_trip() == 1
    assert vhost.cluster.json("n1", "restore", "--overwrite", vhost.file)["messages"] == 1
    with StreamClient(port, vhost=vhost.name) as client:
        client.subscribe(0, b"log\xff")
        assert client.read(1) == [(0, b"a")]


def test_one_vhost_is_saved_or_restored(vhost, tmp_path):
    other, ctl = Vhost(vhost.cluster, "other", tmp_path), vhost.cluster.json
    for each in (vhost, other):
        each.declare("q", "quorum")
        each.publish("q", [1])
    assert ctl("n1", "backup", "-p", "other", tmp_path / "one")["messages"] == 1
    assert vhost.cluster.ctl("n1", "backup", "-p", "absent", tmp_path / "no", check=False).returncode == 65
    vhost.back_up_and_delete()
    for words in ([tmp_path / "one"], ["-p", "other", vhost.file]):
        other.api.expect(204, "DELETE", path("vhosts", "other"))
        assert ctl("n1", "restore", *words)["messages"] == 1
        assert sorted(v["name"] for v in other.api.get("vhosts")) == ["/", "other"]
        assert len(drain(log_in(vhost.cluster, "other"), "q")) == 1
    other.api.expect(204, "DELETE", path("vhosts", "other"))


def fill(cluster, node, queue, arguments, count=1):
    cluster.declare(node, queue, arguments)
    with cluster.connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for _ in range(count):
            channel.basic_publish("", queue, b"m", pika.BasicProperties(delivery_mode=2))


def lengths(cluster):
    return {q["name"]: q["messages"] for q in cluster.json("n1", "list_queues", "name", "messages")}


@pytest.mark.long
def test_a_queue_that_is_down_can_be_left_out_and_stops_no_other(tmp_path):
    with Cluster(3) as cluster:
        for node, name in [("n1", "a"), ("n3", "down"), ("n1", "z")]:
            fill(cluster, node, name, {"x-queue-type": "classic"})
        cluster.ctl("n1", "backup", tmp_path / "whole")
        cluster.do("kill", "n3")
        assert cluster.ctl("n1", "backup", tmp_path / "part", check=False).returncode == 69
        saved = cluster.json("n1", "backup", "--skip-unavailable", tmp_path / "part")
        assert saved["messages"] == 2 and [q["name"] for q in saved["missing"]] == ["down"]
        assert "'down' in vhost '/'" in cluster.ctl("n1", "restore", "--check", tmp_path / "part").stderr

        for name in "az":
            cluster.ctl("n1", "delete_queue", name)
        refused = cluster.ctl("n1", "restore", tmp_path / "whole", check=False)
        assert "'down' in vhost '/': it is down" in refused.stderr
        assert cluster.json("n1", "restore", "--keep-existing", tmp_path / "whole")["messages"] == 2
        assert cluster.json("n1", "restore", "--overwrite", tmp_path / "whole")["messages"] == 3
        assert lengths(cluster) == {"a": 1, "down": 1, "z": 1}
