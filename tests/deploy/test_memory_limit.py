"""A node in a small control group.

The node is shown a control group's files in a mount namespace of its own, and the test watches the memory
that the kernel could not reclaim. That needs no right to create control groups.
"""
import os
import threading

import pytest

from load import Backlog
from lone_node import Node, round_trip, with_mounts

LIMIT = 256 << 20


def limited_node(box, tmp_path):
    (tmp_path / "memory.max").write_text(f"{LIMIT}\n")
    (tmp_path / "memory").mkdir()
    (tmp_path / "memory/memory.limit_in_bytes").write_text(f"{LIMIT}\n")
    return Node(box, "default_queue_type = quorum\n", wrap=with_mounts({tmp_path: "/sys/fs/cgroup"}))


def memory_of(node):
    with open(f"/proc/{node.process.pid}/status") as f:
        return sum(int(line.split()[1]) * 1024 for line in f if line.startswith(("RssAnon:", "RssShmem:")))


@pytest.mark.alone
@pytest.mark.timeout(3600)
def test_a_node_with_256_mib_drains_2_gb_beside_500_connections(box, tmp_path):
    samples, done = [], threading.Event()

    def watch():
        while not done.wait(0.02):
            samples.append(memory_of(node))

    with limited_node(box, tmp_path) as node:
        node.start().await_log("of 256 MiB")
        connections = [node.connect(heartbeat=0) for _ in range(500)]
        for connection in connections:
            connection.channel()
        watcher = threading.Thread(target=watch)
        watcher.start()
        load = Backlog(queue="backlog", count=2_000_000, size=1000, window=2000, drain=60,
                       publish_port=node.port, consume_port=node.port)
        try:
            assert load.filled()["confirmed"] == 2_000_000
            assert load.drain()["consumed"] == 2_000_000
        finally:
            load.kill()
            done.set()
            watcher.join()
        print(f"the peak was {max(samples) >> 20} MiB")
        assert max(samples) < LIMIT or "WARREN_SANITIZED" in os.environ
        round_trip(connections[0])
