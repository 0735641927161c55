"""The write-ahead log is on its own file system, and the one that holds the rest of the data fills up."""
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from waiting import wait_until
from warren import Cluster, Consumer, Publisher

pytestmark = pytest.mark.long
CONF = """
warren.wal_file_bytes = 4MiB
warren.memtable_bytes = 8MiB
disk_free_limit.absolute = 0
"""


@pytest.fixture
def node():
    with Cluster(1, conf=CONF) as cluster:
        data, image, outside = (Path(cluster.root, name) for name in ("n1", "image", "outside"))
        cluster.do("stop", "n1")
        data.rename(outside)
        data.mkdir()
        for command in (["truncate", "-s", "64M", image], ["mkfs.ext4", "-q", "-F", "-m", "0", image],
                        ["mount", "-o", "loop", image, data]):
            subprocess.run(command, check=True)
        try:
            shutil.copytree(outside, data, ignore=shutil.ignore_patterns("wal"), dirs_exist_ok=True)
            (data / "wal").symlink_to(outside / "wal")
            cluster.do("start", "n1")
            cluster.do("await", "n1")
            yield cluster
        finally:
            cluster.do("kill", "n1")
            subprocess.run(["umount", data], check=True)


def has_alarm(node):
    return node.ctl("n1", "-q", "check_alarms", check=False).returncode != 0


def free_mib(node):
    stats = os.statvfs(Path(node.root, "n1"))
    return stats.f_bavail * stats.f_frsize >> 20


def fill(node, queue):
    publisher = Publisher(node, "n1", queue, size=10000, window=400, rate=2000)
    publisher.start()
    wait_until(lambda: has_alarm(node))
    publisher.paused = True
    return publisher


def take_what_is_left(node):
    """Another program takes the blocks that are still free."""
    subprocess.run(["dd", "if=/dev/zero", f"of={node.root}/n1/other", "bs=4k", "conv=fsync"],
                   capture_output=True)


@pytest.mark.parametrize("how", ["consume", "purge", "delete"])
def test_emptying_a_queue_frees_the_disk(node, how):
    node.declare("n1", "full")
    publisher = fill(node, "full")
    take_what_is_left(node)
    if how == "consume":
        consumer = Consumer(node, "n1", "full")
        consumer.start()
        assert consumer.wait_for(list(publisher.confirmed))
    else:
        node.ctl("n1", f"{how}_queue", "full")
    wait_until(lambda: not has_alarm(node) and free_mib(node) > 10, step_s=0.2,
               details=lambda: f"{free_mib(node)} MiB free")
    assert publisher.drain()
    publisher.stop()
    if how == "consume":
        assert consumer.wait_for(publisher.confirmed)
        consumer.stop()
