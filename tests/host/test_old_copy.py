"""A node that starts from an old copy of its data directory has forgotten what it acknowledged since."""
import shutil
import struct
from pathlib import Path

import pytest

from waiting import wait_until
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
