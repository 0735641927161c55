"""Damaged chunks of streams are repaired if a replica has a good copy, and otherwise lost and counted."""
import pytest

from metrics import Scrape
from stream_client import Code
from stream_files import damage, file_with, read_from, start
from stream_testing import NODES, connect, new_stream
from waiting import wait_until
from warren import Cluster

SMALL_SEGMENTS = {"stream-max-segment-size-bytes": 5000, "queue-leader-locator": "client-local"}


def body(stream, number):
    return f"{stream}:{number:06}".encode().rjust(1000, b".")


def fill(cluster):
    """Writes ten chunks, of which the sixth starts the second segment."""
    with connect(cluster) as client:
        stream = new_stream(client, SMALL_SEGMENTS)
        assert client.declare_publisher(1, stream, "writer") == Code.OK
        client.write(1, 7, [body(stream, 0)])
        for number in range(1, 10):
            client.write(0, number, [body(stream, number)])
    return stream


def damage_trailer(cluster, node, data):
    path = file_with(cluster, node, data)
    content = bytearray(path.read_bytes())
    content[content.index(data) + len(data) + 3] ^= 1
    path.write_bytes(content)


def total(cluster, node, name):
    return Scrape(cluster.port(node, "prometheus")).total(f"warren_stream_{name}_total")


def assert_goes_on_without(cluster, stream, lost):
    with connect(cluster) as client:
        assert client.declare_publisher(0, stream) == Code.OK
        client.write(0, 0, [b"after"])
        assert client.query_sequence("writer", stream) == (Code.OK, 7)
    kept = [(n, body(stream, n)) for n in range(10) if n != lost]
    assert read_from(cluster, "n1", stream, 10) == [*kept, (10, b"after")]


@pytest.mark.parametrize("lost", [7, 5, 9], ids=["middle", "snapshot", "last"])
def test_a_damaged_trailer_costs_a_lone_replica_only_that_chunk(single, lost):
    stream = fill(single)
    single.do("stop", "n1")
    damage_trailer(single, "n1", body(stream, lost))
    start(single, "n1")
    assert_goes_on_without(single, stream, lost)
    assert total(single, "n1", "lost_messages") == 1
    assert f"chunk at offset {lost}, so it is lost" in single.do("logs", "n1").stdout


def test_a_chunk_that_is_damaged_on_all_replicas_is_given_up(cluster):
    stream = fill(cluster)
    for node in NODES:
        read_from(cluster, node, stream, 10)
    for node in NODES:
        cluster.do("kill", node)
    for node in NODES:
        damage_trailer(cluster, node, body(stream, 7))
    start(cluster, *NODES)
    assert_goes_on_without(cluster, stream, 7)


def test_scrubbing_repairs_or_counts_damage_that_nobody_reads():
    with Cluster(3) as cluster:
        stream = fill(cluster)
        read_from(cluster, "n2", stream, 10)
        cluster.declare("n1", "lone", {"x-queue-type": "stream", "x-initial-cluster-size": 1})
        with connect(cluster) as client:
            assert client.declare_publisher(0, "lone") == Code.OK
            client.write(0, 0, [b"lone-0", b"lone-1"])
        path = file_with(cluster, "n2", body(stream, 2))
        damage(path, body(stream, 2))
        damage(file_with(cluster, "n1", b"lone-0"), b"lone-0")
        wait_until(lambda: body(stream, 2) in path.read_bytes(), "the repair", 100)
        wait_until(lambda: total(cluster, "n1", "lost_messages") == 2, "the loss to be counted", 100)
        assert (total(cluster, "n2", "damaged_chunks"), total(cluster, "n2", "lost_chunks")) == (1, 0)
