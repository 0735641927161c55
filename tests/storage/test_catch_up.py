"""A node that was away is sent what it missed, and needs no room for a second copy of its backlog."""
import os
import re
from pathlib import Path

import pytest

from catching_up import PER_MIB, SIZE, Backlog, kept_through, slowly_catching_up
from engines import CLASSIC, await_raft, set_engine
from injection import needs_strace
from volumes import SMALL_WAL, on_volumes
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, Publisher, build, log_phrase, release_build

NODES = ["n1", "n2", "n3"]
CONF = SMALL_WAL + "disk_free_limit.absolute = 10MB\n"
VOLUME_MIB = 256
PROGRESS = ["Bytes Left", "Bytes Per Second", "Seconds Left"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, CONF) as running:
        yield running


def filled(cluster, queue, mib, arguments=None):
    cluster.declare("n1", queue, arguments)
    if arguments is CLASSIC:
        set_engine(cluster, queue, "raft")
        await_raft(cluster, queue)
    backlog = Backlog(cluster, queue)
    backlog.add(mib)
    backlog.await_replicas()
    return backlog


def miss(backlog, node, through, mib, consumed_mib):
    """Stops the node, and returns the last index that it has."""
    had = backlog.status(through)[node]["Last Written"]
    backlog.cluster.do("stop", node)
    backlog.take(consumed_mib, through)
    backlog.add(mib, through)
    backlog.await_snapshot_after(had + mib * PER_MIB // 4, through)
    return had


@pytest.mark.parametrize("queue, arguments", [("quorum", None), ("classic", CLASSIC)])
def test_a_restarted_node_keeps_its_backlog_and_can_deliver_it(cluster, queue, arguments):
    backlog = filled(cluster, queue, 24, arguments)
    had = miss(backlog, "n3", "n1", 10, consumed_mib=6)
    before = len(kept_through(cluster, "n3"))
    cluster.do("start", "n3")
    backlog.await_replicas()
    wait_until(lambda: max(kept_through(cluster, "n3")[before:], default=0) >= had, "n3 to keep its entries")
    cluster.do("kill", "n3")
    cluster.do("start", "n3")
    cluster.do("await", "n3")
    cluster.lead(queue, "n3")
    backlog.take(node="n3")


@pytest.mark.long
@needs_strace
def test_the_progress_is_shown_and_the_next_node_waits_for_it(cluster):
    backlog = filled(cluster, "watched", 1)
    with slowly_catching_up(backlog, 64):
        def with_a_rate():
            rows = backlog.status("n2")
            return rows["n3"]["Seconds Left"] and rows

        rows = wait_until(with_a_rate, "a rate")
        left, rate, seconds = (rows["n3"][column] for column in PROGRESS)
        assert 0 < left < 70 << 20 and seconds == -(-left // rate)
        assert [rows[node][column] for node in ("n1", "n2") for column in PROGRESS] == [""] * 6

        def refusal():
            result = cluster.ctl("n2", "await_online_quorum_plus_one", "--timeout", "0", check=False)
            assert result.returncode == 69
            return re.search(r"watched in .*catching up: [\d.]+ MB left at [\d.]+ MB/s, about \d+ s",
                             result.stderr, re.S)

        wait_until(refusal, "the progress in the refusal")
    cluster.ctl("n2", "await_online_quorum_plus_one")
    assert backlog.status()["n3"]["Last Written"] > backlog.end - 10 * PER_MIB


def used_share(volume):
    stats = os.statvfs(volume.path)
    return 1 - stats.f_bavail / stats.f_blocks


@pytest.mark.long
def test_three_nodes_whose_disks_are_70_percent_full_restart_one_by_one_under_load():
    with Cluster(3, CONF) as cluster, on_volumes(cluster, NODES, VOLUME_MIB) as volumes:
        backlog = filled(cluster, "deep", 100)
        while min(map(used_share, volumes.values())) < 0.7:
            backlog.add(4)
            backlog.await_replicas()
        # The last node misses more than its disk has free, while as much is consumed.
        for node, through, rounds in [("n1", "n2", 1), ("n2", "n3", 1), ("n3", "n1", 8)]:
            cluster.ctl(node, "await_online_quorum_plus_one")
            miss(backlog, node, through, 10, consumed_mib=10)
            for _ in range(rounds - 1):
                backlog.take(10, through)
                backlog.add(10, through)
            load = Publisher(cluster, through, "deep", size=SIZE, rate=50, start=backlog.end,
                             limit=backlog.end + 4 * PER_MIB)
            load.start()
            cluster.do("start", node)
            backlog.take(4, through)
            cluster.do("await", node)
            cluster.ctl(through, "await_online_quorum_plus_one")
            assert load.drain() and not load.nacked
            load.stop()
            backlog.end = load.next
            backlog.await_replicas()
        for node in NODES:
            log = cluster.do("logs", node).stdout
            assert max(kept_through(cluster, node)) > 0
            assert log_phrase("snapshot cannot be written") not in log
            assert log_phrase("resource limit alarm set") not in log
            cluster.lead("deep", node)
            backlog.take(None if node == "n3" else 20, node)


@pytest.mark.long
@needs_strace
def test_a_survivor_that_had_released_consumed_messages_delivers_all_others():
    with Cluster(3, CONF) as cluster:
        backlog = filled(cluster, "q", 24)
        had = backlog.end
        files = list(Path(cluster.root, "n3", "seg").glob("*.wal"))
        with slowly_catching_up(backlog, 48, consumed_mib=12):
            cluster.await_log("n3", "were consumed meanwhile")
            wait_until(lambda: not all(file.exists() for file in files), "a file to go")
            for node in ("n3", "n1", "n2"):
                cluster.do("kill", node)
        cluster.ctl("n3", "force_boot")
        cluster.do("start", "n3")
        cluster.do("await", "n3")
        numbers = []
        with cluster.connect("n3") as connection:
            for _, _, body in connection.channel().consume("q", auto_ack=True, inactivity_timeout=60):
                numbers.append(int(body.split(b":")[1]))
                if numbers[-1] == had - 1:
                    break
        assert len(numbers) < had
        assert [n for n in numbers if n >= backlog.first] == list(range(backlog.first, had))


@pytest.mark.long
def test_the_previous_release_sends_and_is_sent_snapshots():
    old = release_build(PREVIOUS_RELEASE)
    with Cluster(3, CONF, env={"WARREN_BUILD": old}) as cluster:
        backlog = filled(cluster, "q", 12)
        for node, leader, programs in [("n3", "n1", build), ("n2", "n3", old), ("n3", "n2", old)]:
            cluster.lead("q", leader)
            miss(backlog, node, leader, 10, consumed_mib=4)
            cluster.do("start", node, env={"WARREN_BUILD": programs})
            cluster.do("await", node)
            cluster.await_log(node, "installed")
            backlog.await_replicas()
            cluster.ctl(node, "await_online_quorum_plus_one")
        cluster.lead("q", "n3")
        backlog.take(node="n3")
