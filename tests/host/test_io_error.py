"""Writes and syncs that fail with EIO (AL-07), in each of the threads that write. The first failure ends the node's part: it
acknowledges nothing more and its process ends; others lead; nothing confirmed is lost; started again the node is filled again."""
import pytest

from injection import injected, needs_strace, thread_named
from stream_files import has_ended
from waiting import wait_until
from warren import Cluster, Consumer, Publisher, check_deliveries

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, conf="warren.wal_file_bytes = 2MiB\nwarren.memtable_bytes = 8MiB\n") as c:
        yield c


@needs_strace
@pytest.mark.parametrize("node, thread, calls", [("n1", "wal", "fdatasync,fsync"), ("n2", "wal", "pwritev,pwritev2,pwrite64"),
                                                 ("n3", "cold", "fdatasync,fsync"), ("n1", "meta", "fdatasync,fsync")])
def test_a_node_ends_on_eio_and_comes_back_without_a_loss(cluster, node, thread, calls):
    """`node` leads the queue and the calls fail in its thread."""
    queue = f"{node}-{thread}"
    others = [n for n in ("n1", "n2", "n3") if n != node]
    cluster.declare("n1", queue)
    cluster.lead(queue, node)
    p = Publisher(cluster, others[0], queue, size=5000, rate=500, window=200)
    p.start()
    wait_until(lambda: len(p.confirmed) > 100, details="nothing is confirmed before")
    pid = cluster.pid(node)
    with injected([thread_named(pid, thread)], calls, "error=EIO"):
        for i in range(3 if thread == "meta" else 0): cluster.declare(others[0], f"made{i}")
        wait_until(lambda: has_ended(pid), f"{node} to end with a disk that failed")
    before = len(p.confirmed)
    wait_until(lambda: len(p.confirmed) > before + 100 or p.error, details="the others do not go on")
    wait_until(lambda: cluster.leader(others[0], queue) in others, "another node to lead")
    cluster.do("kill", node)  # Waits for its last thread.
    cluster.do("start", node)
    cluster.do("await", node)
    cluster.ctl(node, "-q", "await_online_nodes", "3")
    assert p.drain(), f"{len(p.by_tag)} publishes were never confirmed"
    cluster.lead(queue, node)  # It is a full member again, and has everything.
    k = Consumer(cluster, others[1], queue)
    k.start()
    k.wait_for(p.confirmed)
    assert not check_deliveries(k.got, p.confirmed, p.next)
    assert not [str(x.error) for x in (p, k) if x.error]
    p.stop(); k.stop()
