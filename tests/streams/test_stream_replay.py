"""Readers that are behind: what is read ahead for them, what they share, and what stays in the page cache."""
import os
import random
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import amqp10
from metrics import Scrape
from page_cache import cached_bytes
from stream_client import Chunk, Code, MetadataUpdate
from stream_files import content_of, damage, file_with, files, read_from, start
from stream_testing import NODES, amqp_read, connect, new_stream
from waiting import wait_until
from warren import Cluster

MEGABYTE = 1 << 20
LOCAL = {"queue-leader-locator": "client-local"}


def fill(cluster, sizes, arguments=None):
    """Each message is a chunk. Returns the stream, and its messages with their offsets."""
    with connect(cluster) as client:
        stream = new_stream(client, {**LOCAL, **(arguments or {})})
        bodies = [random.Random(f"{stream} {n}").randbytes(size) for n, size in enumerate(sizes)]
        for number, body in enumerate(bodies):
            client.write(0, number, [body])
    return stream, list(enumerate(bodies))


def restart(cluster):
    """The newest chunks leave the node's memory."""
    cluster.do("stop", "n1")
    start(cluster, "n1")


def bytes_read(cluster):
    return int(re.findall(r"rchar: (\d+)", Path(f"/proc/{cluster.pid('n1')}/io").read_text())[0])


def charged(cluster):
    scrape = Scrape(cluster.port("n1", "prometheus"))
    return max(scrape.values("warren_memory_share_used_bytes", kind="stream_reads"))


def test_readers_of_the_same_chunks_share_the_reads_and_leave_no_memory_behind(single):
    readers = 10
    stream, messages = fill(single, [100_000] * 160)
    restart(single)
    before = bytes_read(single)
    got = [[] for _ in range(readers)]
    with connect(single) as client:
        for subscription in range(readers):
            assert client.subscribe(subscription, stream, credit=1) == Code.OK
        while sum(map(len, got)) < readers * len(messages):
            chunk = client.next_chunk()
            got[chunk.subscription] += [(offset, amqp10.body(data)) for offset, data in chunk.messages]
        assert bytes_read(single) - before < readers / 2 * 16_000_000
        wait_until(lambda: charged(single) == 0, "the cached chunks to be freed")
    assert all(own == messages for own in got)


def test_readers_get_chunks_of_any_size_from_any_offset_and_node(cluster):
    choose = random.Random(1)
    sizes = [*[10] * 300, *(choose.choice((10, 3000, 70_000, 900_000)) for _ in range(100)), *[10] * 100]
    arguments = {"initial-cluster-size": 1, "stream-max-segment-size-bytes": 5_000_000}
    stream, messages = fill(cluster, sizes, arguments)
    restart(cluster)
    with connect(cluster) as other:
        assert other.subscribe(0, stream, "next") == Code.OK  # Reads are kept only beside another reader.
        for node, offset in ("n1", 0), ("n2", 0), ("n1", 150), ("n2", 333), ("n1", 334), ("n1", 499):
            assert read_from(cluster, node, stream, len(messages) - offset, offset) == messages[offset:]
        over_amqp = amqp_read(cluster, "n3", stream, len(messages))
    assert [body for _, body in over_amqp] == [body for _, body in messages]


def test_readers_catch_up_with_a_stream_that_is_being_written(cluster):
    """Writes change between the page cache and past it as the readers come, fall behind and catch up."""
    choose = random.Random(2)
    sizes = [choose.choice((10, 70_001, 300_003, 900_007)) for _ in range(240)]
    stream, messages = fill(cluster, sizes[:120], {"stream-max-segment-size-bytes": 20_000_000})
    messages += [(offset, choose.randbytes(sizes[offset])) for offset in range(120, len(sizes))]
    with ThreadPoolExecutor(len(NODES)) as pool, connect(cluster) as client:
        assert client.declare_publisher(0, stream) == Code.OK
        readers = []
        for offset, body in messages[120:]:
            if offset % 40 == 0:
                readers.append(pool.submit(read_from, cluster, NODES[len(readers)], stream, len(messages)))
            client.write(0, offset, [body])
        assert [reader.result() == messages for reader in readers] == [True] * len(NODES)


def test_what_retention_or_a_deletion_has_removed_does_not_come_from_the_shared_reads(single):
    stream, messages = fill(single, [200_000] * 60, {"stream-max-segment-size-bytes": 1_000_000})
    restart(single)
    with connect(single) as other:
        assert other.subscribe(0, stream, "next") == Code.OK  # Reads are kept only beside another reader.
        assert read_from(single, "n1", stream, len(messages)) == messages
        single.ctl("n1", "set_policy", "short", stream, '{"max-length-bytes": 6000000}')
        # Each try also keeps the cached reads from expiring.
        wait_until(lambda: read_from(single, "n1", stream, 1, 0)[0][0] > 20, "retention")
    with connect(single) as client:
        assert client.delete(stream) == Code.OK
        assert client.create(stream) == Code.OK
        assert client.declare_publisher(0, stream) == Code.OK
        client.write(0, 1, [b"new"])
    assert read_from(single, "n1", stream, 1) == [(0, b"new")]
    wait_until(lambda: charged(single) == 0, "the cached chunks to be freed")


def test_a_damaged_chunk_that_is_read_ahead_comes_from_another_replica(cluster):
    stream, messages = fill(cluster, [200_000] * 100)
    for node in NODES:
        wait_until(lambda node=node: any(messages[-1][1] in content_of(f) for f in files(cluster, node)),
                   f"{node} to write the last chunk")
    damaged = [messages[offset][1] for offset in (30, 31, 50)]
    path = file_with(cluster, "n1", damaged[0])
    for body in damaged:
        damage(path, body)
    assert read_from(cluster, "n1", stream, len(messages)) == messages


def test_a_damaged_chunk_that_is_read_ahead_is_not_delivered_by_the_only_replica(single):
    stream, messages = fill(single, [200_000] * 100)
    single.do("stop", "n1")
    damage(file_with(single, "n1", messages[50][1]), messages[50][1])
    start(single, "n1")
    got = []
    with connect(single) as client:
        assert client.subscribe(0, stream, credit=1000) == Code.OK
        while len(got) < 99 and isinstance(event := client.wait(Chunk, MetadataUpdate), Chunk):
            got += [(offset, amqp10.body(data)) for offset, data in event.messages]
    assert got in (messages[:50], messages[:50] + messages[51:])  # The subscription may end at the damage.


def test_only_what_is_replayed_twice_enters_the_page_cache():
    with Cluster(1, "warren.stream_scrub_rate = 0") as single:
        stream, messages = fill(single, [200_000] * 160)
        restart(single)
        with connect(single) as client:
            assert client.subscribe(0, stream, "next") == Code.OK  # The log has been recovered by now.
        (path,) = files(single, "n1")
        with open(path) as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if cached_bytes([path]) > 0:
            pytest.skip("this file system keeps its files in memory")
        assert read_from(single, "n1", stream, len(messages)) == messages
        assert cached_bytes([path]) < 12 * MEGABYTE
        assert read_from(single, "n1", stream, len(messages)) == messages
        assert cached_bytes([path]) > 20 * MEGABYTE
