"""What listings say of a queue's memory, messages and consumers follows what happens to the queue.

Clients use n1, and n2 is asked. A restart of n1 leaves the messages on disk only.
"""
import time

import pika
import pytest

from http_api import Api
from waiting import wait_until

FIFO = ["classic", "quorum"]
STAMP = 1_700_000_000


@pytest.fixture
def channel(cluster):
    with cluster.connect("n1") as connection:
        opened = connection.channel()
        opened.confirm_delivery()
        yield opened


@pytest.fixture
def queue(request):
    return request.node.name.replace("[", "-").replace("]", "")


def declare(channel, queue, kind, **arguments):
    named = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind} | named)


def publish(channel, queue, size=10, **properties):
    channel.basic_publish("", queue, bytes(size), pika.BasicProperties(**{"delivery_mode": 2} | properties))


def shown(cluster, queue, condition=lambda _: True, **expected):
    """Waits until n2 shows the queue so. A field that is expected to be None may be absent."""
    row = {}

    def matches():
        answer = Api(cluster, "n2").request("GET", f"queues/%2F/{queue}")
        row.clear()
        row.update(answer.body if answer.status == 200 else {})
        return "memory" in row and all(row.get(k) == v for k, v in expected.items()) and condition(row)

    wait_until(matches, f"{queue} to have {expected}", details=lambda: row)
    return row


def test_the_delivery_limit_is_the_one_in_effect(cluster, channel, queue):
    declare(channel, queue, "quorum")
    shown(cluster, queue, delivery_limit=20)
    for limit, value in ((3, 3), (-1, "unlimited")):
        cluster.ctl("n1", "set_policy", queue, f"^{queue}$", f'{{"delivery-limit": {limit}}}')
        shown(cluster, queue, delivery_limit=value)
        assert cluster.queue_row("n2", queue, "delivery_limit")["delivery_limit"] == value


@pytest.mark.parametrize("kind, category, node", [("classic", "queue_procs", "n1"),
                                                  ("quorum", "quorum_queue_procs", "n2"),
                                                  ("stream", "stream_queue_procs", "n2")])
def test_a_replica_counts_towards_the_memory_of_its_node(cluster, channel, queue, kind, category, node):
    def counted():
        memory = Api(cluster, node).get(f"nodes/{node}@localhost/memory")["memory"]
        assert sum(n for n in memory.values() if isinstance(n, int)) == memory["total"]["rss"]
        return memory[category]

    before = counted()
    declare(channel, queue, kind)
    for _ in range(100):
        publish(channel, queue)
    wait_until(lambda: counted() > before + 800, f"{category} to rise")
    channel.queue_delete(queue)
    wait_until(lambda: counted() < before + 800, f"{category} to fall")


def test_memory_rises_and_falls_with_the_messages(cluster, channel, queue):
    declare(channel, queue, "classic")
    empty = shown(cluster, queue, lambda row: row["memory"] > 0, messages_ram=0)["memory"]
    for _ in range(20):
        publish(channel, queue, 10_000, delivery_mode=1)  # Transient messages stay in memory.
    channel.basic_get(queue)
    shown(cluster, queue, lambda row: 200_000 < row["memory"] < 250_000, messages_ram=20, disk_writes=0,
          messages_ready_ram=19, messages_unacknowledged_ram=1, message_bytes_ram=200_000,
          messages_persistent=0)
    channel.basic_ack(0, multiple=True)
    channel.queue_purge(queue)
    shown(cluster, queue, lambda row: row["memory"] < empty + 10_000, messages_ram=0, message_bytes_ram=0)


@pytest.mark.parametrize("kind", FIFO)
def test_the_head_moves_on_when_a_message_is_acknowledged(cluster, channel, queue, kind):
    declare(channel, queue, kind)
    shown(cluster, queue, head_message_timestamp=None, oldest_message_age_ms=None)
    publish(channel, queue, timestamp=STAMP)
    shown(cluster, queue, lambda row: row.get("oldest_message_age_ms", 0) >= 500)
    second_at = time.time()
    publish(channel, queue, timestamp=STAMP + 1)
    publish(channel, queue)

    def is_younger(row):
        return 0 <= row.get("oldest_message_age_ms", -1) <= (time.time() - second_at) * 1000 + 100

    tag = channel.basic_get(queue)[0].delivery_tag
    shown(cluster, queue, lambda row: row.get("oldest_message_age_ms", 0) >= 500, messages_unacknowledged=1,
          head_message_timestamp=STAMP)
    channel.basic_ack(tag)
    shown(cluster, queue, is_younger, head_message_timestamp=STAMP + 1)
    channel.basic_get(queue, auto_ack=True)
    shown(cluster, queue, is_younger, messages=1, head_message_timestamp=None)
    channel.queue_purge(queue)
    shown(cluster, queue, oldest_message_age_ms=None)


@pytest.mark.parametrize("kind", FIFO)
def test_capacity_is_the_share_of_time_in_which_no_message_waits(cluster, channel, queue, kind):
    declare(channel, queue, kind)
    shown(cluster, queue, consumer_capacity=0)
    channel.basic_qos(prefetch_count=1)
    tag = channel.basic_consume(queue, lambda *_: None)
    shown(cluster, queue, consumer_capacity=1, consumer_utilisation=1)
    for _ in range(2):
        publish(channel, queue)
    low = shown(cluster, queue, lambda row: row["consumer_capacity"] < 0.5)["consumer_capacity"]
    channel.queue_purge(queue)
    shown(cluster, queue, lambda row: row["consumer_capacity"] > low + 0.1)
    channel.basic_cancel(tag)
    shown(cluster, queue, consumer_capacity=0)


@pytest.mark.parametrize("kind", FIFO)
def test_the_single_active_consumer_is_named(cluster, channel, queue, kind):
    declare(channel, queue, kind, single_active_consumer=True)
    for tag in ("first", "second"):
        channel.basic_consume(queue, lambda *_: None, consumer_tag=tag)
    for tag in ("first", "second"):
        shown(cluster, queue, single_active_consumer_tag=tag, exclusive_consumer_tag=None)
        channel.basic_cancel(tag)
    shown(cluster, queue, single_active_consumer_tag=None)


def test_the_exclusive_consumer_is_named_with_its_channel(cluster, channel, queue):
    declare(channel, queue, "classic")
    channel.basic_consume(queue, lambda *_: None, consumer_tag="alone", exclusive=True)
    shown(cluster, queue, exclusive_consumer_tag="alone")
    pid = next(c["channel_pid"] for c in cluster.json("n2", "list_consumers") if c["queue_name"] == queue)
    assert cluster.queue_row("n2", queue, "exclusive_consumer_tag", "exclusive_consumer_pid") == {
        "name": queue, "exclusive_consumer_tag": "alone", "exclusive_consumer_pid": pid}


def test_retention_moves_the_first_timestamp_of_a_stream(cluster, channel, queue):
    declare(channel, queue, "stream", stream_max_segment_size_bytes=10_000, max_length_bytes=100_000)
    shown(cluster, queue, segments=1, first_timestamp=0, oldest_message_age_ms=None)
    before = time.time() * 1000
    publish(channel, queue, 20_000)
    row = shown(cluster, queue, lambda row: before - 1 <= row.get("first_timestamp", 0) <= time.time() * 1000)
    first = row["first_timestamp"]
    for _ in range(12):
        publish(channel, queue, 20_000)
    shown(cluster, queue, lambda row: row["segments"] > 1 and row.get("first_timestamp", 0) > first)


def test_messages_that_are_only_on_disk_have_their_times(cluster):
    kinds = {"cold-classic": "classic", "cold-quorum": "quorum", "cold-stream": "stream"}
    kinds |= {f"cold-{i}": "classic" for i in range(200)}  # More than a worker reads at a time.
    began = time.time()
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        for queue, kind in kinds.items():
            declare(channel, queue, kind, **{"classic": {}, "quorum": {"quorum_initial_group_size": 1},
                                             "stream": {"initial_cluster_size": 1}}[kind])
            publish(channel, queue, timestamp=STAMP)
        publish(channel, "cold-classic", 7, delivery_mode=1)
    shown(cluster, "cold-classic", messages=2, messages_persistent=1, message_bytes_persistent=10,
          disk_writes=1)
    shown(cluster, "cold-stream", messages=1)
    ended = time.time()
    cluster.do("stop", "n1"), cluster.do("start", "n1"), cluster.do("await", "n1")

    def are_known():
        asked = time.time()
        rows = [row for row in Api(cluster, "n2").get("queues/%2F") if row["name"] in kinds]
        # A queue's clock may be a second off after a change of leader.
        least, most = (asked - ended - 1) * 1000, (time.time() - began + 1) * 1000
        return len(rows) == len(kinds) and all(
            max(least, 0) <= row.get("oldest_message_age_ms", -1) <= most
            and (row["type"] == "stream" or row["head_message_timestamp"] == STAMP) for row in rows)

    wait_until(are_known, "the age and the timestamp of each queue's message")
    shown(cluster, "cold-classic", messages_ram=0, message_bytes_persistent=10, disk_reads=0)
    with cluster.connect("n1") as connection:
        connection.channel().basic_get("cold-classic", auto_ack=True)
    shown(cluster, "cold-classic", disk_reads=1, oldest_message_age_ms=None)
