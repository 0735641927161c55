"""An hour of all five protocols, links, quotas and restarts: `make soak-protocols`.

Each round makes a vhost with links and a quota, sends messages through everything, and deletes it. n1 never
restarts, so that a leak adds up there. Memory, descriptors and disk must end where they were after the first
sixth of the time. PROTOCOL_SOAK_S sets the length.
"""
import itertools
import os
import statistics
import time

import pytest

import amqp10
from holders import CASES, PROTOCOLS_ENV, Mqtt, amqp10_session, fill, filled_queue, stomp_session
from load import data_of
from mqtt_raw import Mqtt as Device
from shovels import ShovelSite
from stream_testing import connect
from waiting import wait_until
from warren import Cluster

SOAK_S = float(os.environ.get("PROTOCOL_SOAK_S", "3600"))
pytestmark = pytest.mark.timeout(SOAK_S + 900)
NODES = ("n1", "n2", "n3")
KINDS = ("quorum", "classic", "stream")
ROUND_S, ROUNDS_PER_RESTART, COUNT, MIB = 5, 12, 20, 1 << 20
GROWTH_MAX = {"memory": 4 * MIB, "descriptors": 4, "disk": 16 * MIB}
CONF = "warren.wal_file_bytes = 4MiB\nwarren.memtable_bytes = 4MiB\n"


def declare_lasting_queues(cluster):
    retention = {"x-max-length-bytes": 500_000, "x-stream-max-segment-size-bytes": 100_000}
    with cluster.connect("n1") as connection:
        for kind in KINDS:
            cluster.declare("n1", kind, {"x-queue-type": kind, **(retention if kind == "stream" else {})})
            connection.channel().queue_bind(kind, "amq.topic", "all")
    cluster.ctl("n1", "set_quota", '{"max-messages": 1000000, "publish-rate-per-node": 1000}')


def publish_by_every_protocol(cluster, node, body):
    with (amqp10_session(cluster, node) as client, stomp_session(cluster, node) as stomp,
          Device(cluster.port(node, "mqtt"), "sensor") as device, connect(cluster, node) as stream):
        link = client.sender("/exchanges/amq.topic/all")
        for _ in range(COUNT):
            client.publish(link, amqp10.message(body))
            stomp.call("SEND", body, destination="/topic/all", persistent="true")
            device.publish("all", body)
        stream.declare_publisher(0, "stream")
        stream.write(0, 1, [amqp10.message(body)] * COUNT)
    for queue in "quorum", "classic":
        fill(cluster, node, queue, COUNT, body)
        with cluster.connect(node) as connection:
            deliveries = connection.channel().consume(queue, auto_ack=True, inactivity_timeout=60)
            assert [got for _, _, got in itertools.islice(deliveries, 4 * COUNT)] == [body] * 4 * COUNT


def consume_by_every_protocol(cluster, node, number):
    """Each consumer leaves while it holds messages."""
    for holder, kind in CASES:
        name = f"{holder.__name__}-{kind}-{number}"
        queue = filled_queue(cluster, holder, kind, name, 5)
        with holder(cluster, node, queue, kind) as consumer:
            consumer.acknowledge()
            consumer.take()
        if holder is Mqtt:
            with Device(cluster.port(node, "mqtt"), name) as device:  # A clean start ends the session.
                device.disconnect()
        else:
            cluster.ctl(node, "delete_queue", queue)


def pass_through_links(cluster, number):
    """A shovel feeds an exchange, which a second vhost federates. The first is held to a rate."""
    up, down = (ShovelSite(cluster, f"{name}-{number}") for name in ("up", "down"))
    cluster.ctl("n1", "set_quota", "-p", f"up-{number}", '{"publish-rate-per-node": 20}')
    for site in up, down:
        site.exchange("x")
    down.queue("out", "x")
    down.upstream("up", up.uri())
    down.policy("^x$", upstream="up")
    up.await_keys("x", "#")
    up.queue("in")
    up.fill("in", [b"%d" % n for n in range(COUNT)])
    up.shovel("feed", **up.side("src", "amqp091", "in"), dest_uri=up.uri(), dest_exchange="x")
    down.await_ready("out", COUNT)
    for name in "down", "up":
        cluster.ctl("n1", "delete_vhost", f"{name}-{number}")


def restart(cluster, node, how):
    for command in how, "start", "await":
        cluster.do(command, node)
    wait_until(lambda: all(len(cluster.json(n, "cluster_status")["running_nodes"]) == 3 for n in NODES))


def measure(cluster, node):
    return {"memory": cluster.memory(node), "disk": data_of(cluster, node)[1],
            "descriptors": len(os.listdir(f"/proc/{cluster.pid(node)}/fd"))}


def test_memory_descriptors_and_disk_return_to_where_they_were():
    restarts = itertools.cycle(itertools.product(NODES[1:], ("kill", "stop")))
    early, late = [], []
    with Cluster(3, CONF, env=PROTOCOLS_ENV) as cluster:
        declare_lasting_queues(cluster)
        begun = time.monotonic()
        for number, node in enumerate(itertools.cycle(NODES), 1):
            publish_by_every_protocol(cluster, node, b"%01000d" % number)
            consume_by_every_protocol(cluster, node, number)
            pass_through_links(cluster, number)
            time.sleep(max(0.0, begun + number * ROUND_S - time.monotonic()))
            share = (time.monotonic() - begun) / SOAK_S
            if share >= 1 / 6 and (share < 1 / 4 or not early):
                early.append({n: measure(cluster, n) for n in NODES})
            if share >= 11 / 12:
                late.append({n: measure(cluster, n) for n in NODES})
            if share >= 1:
                break
            if number % ROUNDS_PER_RESTART == 0:
                restart(cluster, *next(restarts))
    grown = []
    for node, (what, allowed) in itertools.product(NODES, GROWTH_MAX.items()):
        before, after = (statistics.median(row[node][what] for row in rows) for rows in (early, late))
        print(f"# {node} {what}: {before:.0f} at first, and {after:.0f} after {number} rounds")
        if after - before > allowed:
            grown.append((node, what, before, after))
    assert not grown
