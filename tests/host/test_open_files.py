"""The count of open files, on kernels that do and do not report it as the size of /proc/self/fd."""
import os
import re
import subprocess
import urllib.request

import pytest

from sandbox import CC
from waiting import wait_until
from warren import Cluster, top


@pytest.mark.parametrize("is_old_kernel", [False, True])
def test_status_and_metrics_count_the_open_files(tmp_path, is_old_kernel):
    env = {}
    if is_old_kernel:
        library = tmp_path / "old_kernel.so"
        subprocess.run([*CC, "-shared", "-fPIC", "-o", library, f"{top}/tests/fault/old_kernel.c"],
                       check=True)
        env = {"WARREN_WRAP": f"env LD_PRELOAD={library}"}
    with Cluster(1, env=env) as cluster:
        connections = [cluster.connect("n1") for _ in range(20)]

        def is_right(count):
            return abs(count - len(os.listdir(f"/proc/{cluster.pid('n1')}/fd"))) <= 5

        def scraped():
            url = f"http://127.0.0.1:{cluster.port('n1', 'prometheus')}/metrics"
            with urllib.request.urlopen(url) as page:
                return int(re.search(rb"^rabbitmq_process_open_fds (\d+)", page.read(), re.M)[1])

        wait_until(lambda: is_right(cluster.json("n1", "status")["file_descriptors"]["total_used"]),
                   "the count in status", 15)
        wait_until(lambda: is_right(scraped()), "the count in the metrics", 15)
        for connection in connections:
            connection.close()
