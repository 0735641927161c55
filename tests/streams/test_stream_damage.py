"""Damaged chunks of streams are repaired if a replica has a good copy, and otherwise lost and counted."""
import os
import re
import signal
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from doctor import await_finding
from metrics import Scrape
from probe import CONFIRMED, publish_to_each
from stream_client import Code
from stream_files import (content_of, damage, file_with, files, lose_journal, open_stream_files, read_from,
                          reboot, start)
from stream_testing import NODES, connect, new_stream
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
INDEX_RECORD_BYTES = 44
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
    for node in NODES[:cluster.nodes]:  # A replica serves a committed chunk even before it has written it.
        wait_until(lambda node=node: any(body(stream, 9) in content_of(f) for f in files(cluster, node)),
                   f"{node} to write the last chunk")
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


@pytest.mark.smoke
def test_a_chunk_that_is_damaged_on_all_replicas_is_given_up(cluster):
    stream = fill(cluster)
    for node in NODES:
        read_from(cluster, node, stream, 10)
    for node in NODES:
        cluster.do("kill", node)
    for node in NODES:
        damage_trailer(cluster, node, body(stream, 7))
        lose_journal(cluster, node)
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


def logs(cluster, node):
    return cluster.do("logs", node).stdout


@contextmanager
def frozen(cluster, *nodes):
    pids = [cluster.pid(node) for node in nodes]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def test_a_replica_that_drops_chunks_while_it_rebuilds_an_index_does_not_outvote_an_intact_one():
    damaged = {"bad-record": 2, "no-index": 2, "no-index-first": 0}
    with Cluster(3) as cluster:
        with connect(cluster) as client:
            for publisher, stream in enumerate(damaged):
                assert client.create(stream, {"queue-leader-locator": "client-local"}) == Code.OK
                assert client.declare_publisher(publisher, stream) == Code.OK
                client.write(publisher, 0, [body(stream, 0)])
                read_from(cluster, "n2", stream, 1)
            cluster.do("stop", "n2")
            for publisher, stream in enumerate(damaged):
                for number in range(1, 12):
                    client.write(publisher, number, [body(stream, number)])
        for node in ("n3", "n1"):
            cluster.do("kill", node)
        for stream, number in damaged.items():
            index = file_with(cluster, "n3", body(stream, number)).with_suffix(".index")
            damage_trailer(cluster, "n3", body(stream, number))
            if stream == "bad-record":
                damage(index, index.read_bytes()[-3 * INDEX_RECORD_BYTES:])
            else:
                index.unlink()
        lose_journal(cluster, "n3")
        start(cluster, "n2", "n3")
        wait_until(lambda: logs(cluster, "n3").count("were dropped") == len(damaged), "the warnings", 20)
        time.sleep(2)  # Long enough for an election, which must not succeed.
        start(cluster, "n1")
        for stream in damaged:
            with connect(cluster) as client:
                assert client.declare_publisher(0, stream) == Code.OK
                client.write(0, 0, [b"after"])
            assert read_from(cluster, "n1", stream, 1, 12) == [(12, b"after")]
            assert read_from(cluster, "n1", stream, 12)[:12] == [(n, body(stream, n)) for n in range(12)]


@pytest.mark.parametrize("harm", ["missing", "cut short"])
def test_a_replica_that_has_lost_its_journal_does_not_outvote_an_intact_one(harm):
    with Cluster(3) as cluster:
        with connect(cluster) as client:
            stream = new_stream(client, {"queue-leader-locator": "client-local"})
            client.write(0, 0, [body(stream, 0)])
            read_from(cluster, "n2", stream, 1)
            cluster.do("stop", "n2")
            synced = {path: path.stat().st_size for kind in ("segment", "index")
                      for path in files(cluster, "n3", kind)}
            for number in range(1, 5):
                client.write(0, number, [body(stream, number)])
        for node in ("n3", "n1"):
            cluster.do("kill", node)
        for path, size in synced.items():  # As a power cut may leave them.
            os.truncate(path, size)
        reboot(cluster, "n3")
        journal = Path(cluster.root, "n3", "streams", "journal-1")
        if harm == "missing":
            journal.unlink()
        else:
            os.truncate(journal, 32)
        start(cluster, "n2", "n3")
        assert await_finding(cluster, "stream_waits", "n2", limit_s=30)["queue"] == stream
        assert f"streams/journal-1 is {harm}" in logs(cluster, "n3")
        start(cluster, "n1")
        assert read_from(cluster, "n3", stream, 5) == [(n, body(stream, n)) for n in range(5)]


def hide_the_only_good_copy(cluster, number):
    """Returns once n3 has been asked for the chunk. Its segment then has the suffix .hidden."""
    stream = fill(cluster)
    for node in NODES:
        read_from(cluster, node, stream, 10)
    for node in NODES:
        cluster.do("kill", node)
    start(cluster, *NODES)
    read_from(cluster, "n3", stream, 1, 9)
    path = file_with(cluster, "n3", body(stream, number))
    path.rename(path.with_suffix(".hidden"))
    for node in ("n1", "n2"):
        damage(file_with(cluster, node, body(stream, number)), body(stream, number))
    for node in ("n1", "n2"):
        with connect(cluster, node) as client:
            assert client.subscribe(0, stream, number) == Code.OK
            wait_until(lambda node=node: total(cluster, node, "damaged_chunks") > 0, "the damage to be found")
    wait_until(lambda: "a segment is missing" in logs(cluster, "n3"), "n3 to miss its segment")
    return stream, path


def test_a_chunk_is_not_given_up_while_its_good_copy_is_unreadable_for_a_moment():
    with Cluster(3) as cluster:
        stream, path = hide_the_only_good_copy(cluster, 2)
        time.sleep(1)
        path.with_suffix(".hidden").rename(path)
        for node in ("n1", "n2"):
            wait_until(lambda node=node: re.search("was repaired|is lost", logs(cluster, node)), "a result")
            assert total(cluster, node, "lost_chunks") == 0
            assert read_from(cluster, node, stream, 10) == [(n, body(stream, n)) for n in range(10)]


def test_a_filler_from_another_replica_does_not_replace_a_chunk_that_verifies_again():
    with Cluster(3) as cluster:
        stream, path = hide_the_only_good_copy(cluster, 2)
        wait_until(lambda: all(total(cluster, node, "lost_chunks") for node in ("n1", "n2")), "the loss", 60)
        path.with_suffix(".hidden").rename(path)
        intact = path.read_bytes()
        with connect(cluster, "n3") as client, frozen(cluster, "n1", "n2"):
            damage(path, body(stream, 2))
            assert client.subscribe(0, stream, 2) == Code.OK
            wait_until(lambda: "a chunk is damaged" in logs(cluster, "n3"), "the damage to be found")
            path.write_bytes(intact)
        wait_until(lambda: re.search("was repaired|is lost", logs(cluster, "n3")), "the outcome")
        assert path.read_bytes() == intact


def test_a_burst_of_stored_offsets_keeps_the_last_one_of_each_reference():
    references = [letter * 250 for letter in "abc"]
    with Cluster(3) as cluster, connect(cluster) as client:
        stream = new_stream(client, SMALL_SEGMENTS)
        client.write(0, 0, [b"first"])
        with frozen(cluster, "n2", "n3"):
            for offset in range(7000, 0, -1):  # More than the 4 MiB that may be unconfirmed.
                for reference in references:
                    client.store_offset(reference, stream, offset)
            client.store_offset("late", stream, 5)
            assert client.delete_publisher(9) == Code.NO_PUBLISHER  # The node has read all of them.
        assert [client.query_offset(r, stream) for r in references] == [(Code.OK, 1)] * 3
        assert client.query_offset("late", stream) == (Code.OK, 5)
        assert total(cluster, "n1", "dropped_references") == 0


@pytest.mark.alone
def test_stored_offsets_of_too_many_references_are_dropped_logged_and_counted():
    with Cluster(3) as cluster, connect(cluster) as client:
        stream = new_stream(client, SMALL_SEGMENTS)
        client.write(0, 0, [b"first"])
        with frozen(cluster, "n2", "n3"):
            for number in range(83000):
                client.store_offset(f"{number:0250}", stream, number)
            wait_until(lambda: "further ones are dropped" in logs(cluster, "n1"), "the warning")
        wait_until(lambda: total(cluster, "n1", "dropped_references") > 0, "them to be counted")


@pytest.mark.parametrize("is_running", [False, True], ids=["at-start", "running"])
def test_a_lone_replica_keeps_what_follows_a_damaged_chunk_without_an_index(single, is_running):
    stream = fill(single)
    single.do("stop", "n1")
    if is_running:
        start(single, "n1")
        read_from(single, "n1", stream, 1, 9)
    index = file_with(single, "n1", body(stream, 7)).with_suffix(".index")
    damage_trailer(single, "n1", body(stream, 7))
    index.write_bytes(b"")
    if not is_running:
        start(single, "n1")
    assert_goes_on_without(single, stream, 7)
    assert total(single, "n1", "lost_messages") == 1


@pytest.mark.parametrize("nodes, suffixes", [(1, [".segment"]), (3, [".segment", ".index"])])
def test_a_leader_whose_newest_segment_is_deleted_goes_on(nodes, suffixes):
    with Cluster(nodes) as cluster:
        stream = fill(cluster)
        for node in NODES[:nodes]:
            read_from(cluster, node, stream, 10)
        cluster.ctl("n1", "restart_stream", stream)
        leader = wait_until(lambda: cluster.leader("n1", stream), "a leader that has not written yet")
        wait_until(lambda: not open_stream_files(cluster, leader), "the files to be closed")
        newest = file_with(cluster, leader, body(stream, 9))
        for suffix in suffixes:
            newest.with_suffix(suffix).unlink()
        assert publish_to_each(cluster, "n1", [stream], b"after", 40) == {stream: CONFIRMED}
        kept = 10 if nodes > 1 else 5  # Nothing can bring back the segment of an only replica.
        found = read_from(cluster, leader, stream, kept + 1)
        assert found[:kept] == [(n, body(stream, n)) for n in range(kept)]
        assert found[kept][0] == kept and b"after" in found[kept][1]
