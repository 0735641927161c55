"""A node that starts from an old copy of its data directory has forgotten what it acknowledged since."""
import re
import shutil
import struct
from itertools import islice
from pathlib import Path

import pytest

from waiting import LIMIT_S, wait_until
from warren import Cluster, Consumer, Publisher, check_deliveries

pytestmark = pytest.mark.long


def node_id(cluster, node):
    try:
        return struct.unpack_from("<I", Path(cluster.root, node, "identity").read_bytes(), 40)[0]
    except FileNotFoundError:
        return 0


def publish(cluster, start, end):
    publisher = Publisher(cluster, "n1", "orders", start=start, limit=end)
    publisher.start()
    wait_until(lambda: len(publisher.confirmed) == end - start)
    publisher.stop()


def is_replicated(cluster):
    rows = cluster.json("n1", "quorum_status", "orders")
    return [r["Membership"] for r in rows] == ["voter"] * 3 and len({r["Last Applied"] for r in rows}) == 1


def start(cluster, node):
    cluster.do("start", node)
    cluster.do("await", node)


def roll_back(cluster, restarts):
    """Copies n3's directory, lets n3 take part in more work, and puts the copy back. n3 is left stopped."""
    data, copy = Path(cluster.root, "n3"), Path(cluster.root, "copy")
    cluster.declare("n1", "orders")
    publish(cluster, 0, 100)
    wait_until(lambda: is_replicated(cluster), step_s=0.1)
    cluster.do("stop" if restarts else "pause", "n3")
    shutil.copytree(data, copy, ignore=shutil.ignore_patterns("control.sock", "reserve*", "free-*"))
    if not restarts:
        cluster.do("resume", "n3")
    for _ in range(restarts):
        cluster.do("stop", "n3")
        start(cluster, "n3")
    cluster.declare("n3", "later")
    cluster.declare("n3", "latest")
    publish(cluster, 100, 200)
    wait_until(lambda: is_replicated(cluster), step_s=0.1)
    cluster.do("stop", "n3")
    shutil.rmtree(data)
    copy.rename(data)


@pytest.fixture
def small():
    with Cluster(3, conf="warren.wal_file_bytes = 1MiB\n") as running:
        yield running


# The copy then starts with a higher, the same, or a lower incarnation than the other nodes last saw.
@pytest.mark.parametrize("restarts", [0, 1, 2])
def test_the_node_comes_back_under_a_new_identity(small, restarts):
    before = node_id(small, "n3")
    roll_back(small, restarts)
    small.do("start", "n3")
    wait_until(lambda: node_id(small, "n3") > before, step_s=0.1)
    small.do("await", "n3")
    wait_until(lambda: is_replicated(small), step_s=0.1)
    small.do("kill", "n1")
    consumer = Consumer(small, "n3", "orders")
    consumer.start()
    assert consumer.wait_for(range(200))
    consumer.stop()
    assert check_deliveries(consumer.got, range(200), 200) == []


def test_the_node_does_not_count_while_it_cannot_be_replaced(small):
    roll_back(small, 1)
    small.do("kill", "n2")
    small.do("start", "n3")
    wait_until(lambda: "old copy" in small.do("logs", "n3").stdout, step_s=0.1)
    assert "n3@localhost" not in small.json("n1", "cluster_status")["running_nodes"]
    assert small.ctl("n1", "check_if_node_is_quorum_critical", check=False).returncode != 0
    assert list(Path(small.root, "n3", "wal").glob("wal-*")), "the data stays until the node is replaced"
    start(small, "n2")
    small.do("await", "n3")
    wait_until(lambda: is_replicated(small), step_s=0.1)


QUEUES = {
    "classic": {"x-queue-type": "classic"},
    "lone quorum": {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1},
    "lone stream": {"x-queue-type": "stream", "x-initial-cluster-size": 1},
    "quorum": {"x-queue-type": "quorum"},
    "stream": {"x-queue-type": "stream"},
}


def counts(directory):
    """The count of each series in the file `progress`. The node's own is the first."""
    path = Path(directory, "progress")
    return dict(struct.iter_unpack("<QQ16x", path.read_bytes())) if path.exists() else {}


def copy_and_use(cluster, kind):
    """Copies n3's directory while it runs, and then changes its queue and nothing in the metadata."""
    data, copy = Path(cluster.root, "n3"), Path(cluster.root, "copy")
    cluster.declare("n3", "orders", QUEUES[kind])
    cluster.queue_row("n1", "orders")
    publish(cluster, 0, 100)
    wait_until(lambda: counts(data))
    cluster.do("pause", "n3")
    shutil.copytree(data, copy, ignore=shutil.ignore_patterns("control.sock", "reserve*", "free-*"))
    cluster.do("resume", "n3")
    publish(cluster, 100, 200)
    series, copied = next(iter(counts(copy).items()))
    wait_until(lambda: all(counts(Path(cluster.root, peer)).get(series, 0) > copied for peer in ("n1", "n2")))


def swap_with_copy(cluster):
    data, copy, aside = (Path(cluster.root, name) for name in ("n3", "copy", "aside"))
    data.rename(aside)
    copy.rename(data)
    aside.rename(copy)


def read_numbers(cluster, node, kind, count):
    arguments = {"x-stream-offset": "first"} if "stream" in kind else None
    with cluster.connect(node) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=count)
        deliveries = channel.consume("orders", arguments=arguments, inactivity_timeout=LIMIT_S)
        return [int(re.search(rb"\d+", body)[0]) for _, _, body in islice(deliveries, count)]


@pytest.mark.parametrize(
    "kind", [pytest.param("classic", marks=pytest.mark.smoke), "lone quorum", "lone stream"])
def test_a_copy_of_the_only_replica_is_refused_and_the_newer_directory_still_works(small, kind):
    copy_and_use(small, kind)
    small.do("kill", "n3")
    swap_with_copy(small)
    small.do("start", "n3")
    wait_until(lambda: "'orders'" in small.waiting_for("n3") or small.takes_clients("n3"), step_s=0.1)
    assert not small.takes_clients("n3")
    small.await_log("n3", "is an old copy")
    small.do("kill", "n3")
    swap_with_copy(small)
    start(small, "n3")
    assert read_numbers(small, "n3", kind, 200) == list(range(200))


@pytest.mark.parametrize("kind", ["quorum", "stream"])
def test_peers_that_have_restarted_notice_the_copy(small, kind):
    before = node_id(small, "n3")
    copy_and_use(small, kind)
    for node in ("n3", "n2", "n1"):
        small.do("kill", node)
    swap_with_copy(small)
    for node in ("n1", "n2", "n3"):
        small.do("start", node)
    wait_until(lambda: small.takes_clients("n3"), step_s=0.1)
    assert node_id(small, "n3") > before
    assert read_numbers(small, "n3", kind, 200) == list(range(200))


def test_a_whole_cluster_starts_on_copies_of_different_ages_as_the_log_advises(small):
    copy_and_use(small, "classic")
    small.do("kill", "n3")
    swap_with_copy(small)
    small.do("start", "n3")
    small.await_log("n3", "delete the files stale and progress on each")
    for node in ("n3", "n2", "n1"):
        small.do("kill", node)
        for name in ("stale", "progress"):
            Path(small.root, node, name).unlink(missing_ok=True)
    for node in ("n1", "n2", "n3"):
        small.do("start", node)
    small.do("await", "n3")
    assert read_numbers(small, "n3", "classic", 100) == list(range(100))


def test_a_damaged_count_does_not_make_a_sound_directory_a_copy(small):
    copy_and_use(small, "classic")
    small.do("kill", "n3")
    with open(Path(small.root, "n3", "progress"), "r+b") as file:
        file.seek(8)
        file.write(bytes(8))
    start(small, "n3")
    assert read_numbers(small, "n3", "classic", 200) == list(range(200))
