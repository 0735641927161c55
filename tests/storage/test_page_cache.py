"""Only the leader keeps a backlog in the page cache. A follower that takes over reads it from disk."""
import os
import statistics
from pathlib import Path

from load import Backlog, wrong_with
from page_cache import cached_share
from waiting import wait_until
from warren import Cluster

FILE_BYTES = 4 << 20
MESSAGES = 10000
NODES = ("n1", "n2", "n3")
CONF = f"warren.wal_file_bytes = {FILE_BYTES}\nwarren.step_back_when_slow = false\n"


def kept_files(cluster, node):
    """The WAL files that only segments still have a name for."""
    return [path for path in Path(cluster.root, node, "seg").glob("*.wal") if os.stat(path).st_nlink == 1]


def test_a_backlog_leaves_the_page_cache_of_the_followers():
    with Cluster(3, conf=CONF + "warren.workers = 2\n") as cluster:
        ports = {"publish_port": cluster.port("n1"), "consume_port": cluster.port("n2")}
        older = Path(cluster.root, "older")  # It shows whether the machine has emptied its cache meanwhile.
        with open(older, "wb") as file:
            file.write(bytes(FILE_BYTES))
            os.fsync(file.fileno())
        backlog = Backlog(**ports, queue="deep", size=4000, count=MESSAGES)
        try:
            backlog.filled()
            wait_until(lambda: all(len(kept_files(cluster, node)) >= 8 for node in NODES))
            # The sum is the number of cached copies, also if the leader has moved meanwhile.
            shares = {node: statistics.mean(map(cached_share, kept_files(cluster, node))) for node in NODES}
            assert sum(shares.values()) < 1.5, shares
            assert sum(shares.values()) > 0.5 or cached_share(older) < 1, shares
            cluster.lead("deep", min(shares, key=shares.get))
            result = backlog.drain()
        finally:
            backlog.kill()
        assert not wrong_with(result) and result["consumed"] == MESSAGES
