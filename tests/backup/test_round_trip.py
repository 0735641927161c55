"""A generated cluster comes back whole from a backup, and from its exported definitions.

ROUND_TRIP_SEED=n chooses the first seed.
"""

import json
import os
import random
from contextlib import contextmanager

import pytest

import field_values
from generated_vhost import GeneratedVhost, ask, drain, log_in, publish
from http_api import Api, path
from stream_client import StreamClient
from waiting import wait_until
from warren import Cluster

SEED = int(os.environ.get("ROUND_TRIP_SEED", "1"))
LOWER_MESSAGE_SIZE = "max_message_size = 1024\n"
LISTINGS = {"list_queues": ["name", "type", "durable", "auto_delete", "arguments", "policy",
                            "operator_policy"],
            "list_exchanges": ["name", "type", "durable", "auto_delete", "internal", "arguments"],
            "list_bindings": []}


def in_any_order(rows):
    return sorted(json.dumps(row, sort_keys=True) for row in rows)


def exported(cluster):
    document = json.loads(cluster.ctl("n1", "-q", "export_definitions", "-").stdout)
    document["users"] = [user for user in document["users"] if user["name"] != "guest"]
    return {key: in_any_order(rows) for key, rows in document.items() if isinstance(rows, list)}


def listed(cluster, vhost):
    """These show the type of each argument, which an export does not."""
    return {verb: in_any_order(cluster.json("n1", verb, "-p", vhost.name, *columns))
            for verb, columns in LISTINGS.items()}


def is_exportable(queue):
    return not queue.startswith(b"amq.gen")


def check_shown_values(cluster, vhost):
    rows = Api(cluster).get(path("bindings", vhost.name, "e", "x0", "q", "q0"))
    shown = {row["routing_key"]: row["arguments"] for row in rows}
    for i, edge in enumerate(field_values.EDGES):
        expected = repr({"v": field_values.shown(edge)}).replace("None", "'undefined'")  # As in RabbitMQ.
        assert repr(shown[f"edge{i}"]) == expected, edge
    for queue in vhost.queues:
        if b"\0" not in queue.name:
            page = cluster.json("n1", "browse", "-p", vhost.name, queue.name.decode(), "--limit", 100)
            assert len(page["messages"]) >= len(queue.having("ready"))


def check_bindings(cluster, connection, vhost, is_kept):
    """An unbind finds its binding only if every argument has the type and the value that it had."""
    def count():
        return sum(row["source"] != "" for row in Api(cluster).get(path("bindings", vhost.name)))

    kept = [(method, fields) for method, fields in vhost.bindings if is_kept(fields.get("queue", b""))]
    assert count() == len(kept)
    for method, fields in kept:
        ask(connection, method.replace("bind", "unbind"), **fields)
    wait_until(lambda: count() == 0, "the bindings to go", limit_s=20)


def check_messages(cluster, connection, vhost):
    rows = cluster.json("n1", "list_queues", "-p", vhost.name, "name", "messages_delayed")
    delayed = {row["name"]: row["messages_delayed"] for row in rows}
    for queue in vhost.queues:
        assert delayed[queue.name.decode()] == len(queue.having("delayed", "retry")), queue.name
        wanted = sorted(queue.having("unacked", "ready"), key=lambda m: -m.priority)
        got = drain(connection, queue.name)
        assert len(got) == len(wanted), f"{queue.name} has {len(got)} of {len(wanted)} messages"
        assert got == [(m.body, m.properties) for m in wanted], queue.name
        if queue.consumed_id:
            assert publish(connection, queue.name, b"again", {"message_id": queue.consumed_id})
            assert drain(connection, queue.name) == [], f"{queue.name} has forgotten an id"


def check_dead_letters(cluster, connection, vhost):
    Api(cluster).expect(204, "DELETE", path("vhost-limits", vhost.name, "max-queues"))
    ask(connection, "queue.declare", queue="letters", durable=True)
    ask(connection, "queue.bind", queue="letters", exchange="dead")
    wanted, got = sorted(m.body for queue in vhost.queues for m in queue.having("dead")), []
    wait_until(lambda: got.extend(drain(connection, "letters")) or len(got) >= len(wanted), "the letters")
    assert sorted(body for body, _ in got) == wanted
    assert all(b"rejected" in properties for _, properties in got)


def read_streams(cluster, vhost):
    found = {}
    for name in vhost.streams:
        with StreamClient(cluster.port("n1", "stream"), vhost=vhost.name) as client:
            messages = []
            tracking = client.query_offset("reader", name)[1], client.query_sequence("writer", name)[1]
            client.subscribe(0, name)
            while not messages or messages[-1][1] != b"last":
                messages += client.read(1)
            found[name] = messages, tracking
    return found


@contextmanager
def cleaned(cluster, names):
    yield
    for name in names:
        for kind in ("vhosts", "users", "global-parameters"):
            Api(cluster).expect(204, "DELETE", path(kind, name))


def check_export(source, target, vhosts, file):
    source.ctl("n1", "export_definitions", file)
    target.ctl("n1", "import_definitions", file)
    assert exported(target) == exported(source)
    for cluster in source, target:
        cluster.ctl("n1", "diff_definitions", file)
    for vhost in vhosts:
        connection = log_in(target, vhost.name)
        for queue in vhost.queues:
            if is_exportable(queue.name):
                ask(connection, "queue.declare", queue=queue.name, passive=True)
                ask(connection, "queue.declare", queue=queue.name, durable=True, arguments=queue.arguments)
        check_bindings(target, connection, vhost, is_exportable)
        connection.close()


def check_backup(source, target, vhosts, file):
    saved = source.json("n1", "backup", file)
    streams = [read_streams(source, vhost) for vhost in vhosts]
    restored = target.json("n1", "restore", file)
    assert exported(target) == exported(source)
    count = sum(len(queue.messages) for vhost in vhosts for queue in vhost.queues)
    for vhost, wanted in zip(vhosts, streams):
        assert listed(target, vhost) == listed(source, vhost)
        check_shown_values(target, vhost)
        assert read_streams(target, vhost) == wanted
        count += sum(len(messages) for messages, _ in wanted.values())
        connection = log_in(target, vhost.name)
        check_messages(target, connection, vhost)
        check_bindings(target, connection, vhost, lambda queue: True)
        check_dead_letters(target, connection, vhost)
        connection.close()
    assert saved["messages"] == restored["messages"] == count


def round_trip(source, target, seed, queues, tmp_path):
    print(f"ROUND_TRIP_SEED={seed}")
    rng, names = random.Random(seed), [f"v{seed}", f"w/{seed}"]
    with cleaned(source, names):
        vhosts = [GeneratedVhost(source, name, rng, queues) for name in names]
        with cleaned(target, names):
            check_backup(source, target, vhosts, tmp_path / "backup")
        with cleaned(target, names):
            check_export(source, target, vhosts, tmp_path / "definitions.json")
        for vhost in vhosts:
            vhost.holder.close()


def test_a_generated_cluster_comes_back(tmp_path):
    with Cluster(1) as source, Cluster(1, LOWER_MESSAGE_SIZE) as target:
        round_trip(source, target, SEED, 10, tmp_path)


@pytest.mark.alone
@pytest.mark.parametrize("nodes", [(3, 1), (1, 3)], ids=["3-to-1", "1-to-3"])
def test_many_generated_clusters_come_back(tmp_path, nodes):
    with Cluster(nodes[0]) as source, Cluster(nodes[1], LOWER_MESSAGE_SIZE) as target:
        for seed in range(SEED + 100 * nodes[0], SEED + 100 * nodes[0] + 15):
            round_trip(source, target, seed, 24, tmp_path)
