"""A node gives memory that it has freed back to the system, also if it never becomes idle."""
import pytest

from asan import asan_environment
from load import MB, Load, wrong_with
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
MESSAGES = 3_000_000  # Their index takes about 21 MB.
# AddressSanitizer replaces the allocator, and by default holds 256 MB of freed memory back.
ASAN_RETURNS_MEMORY = "quarantine_size_mb=0:allocator_release_to_os_interval_ms=0"


def fill(cluster, queue, count):
    result = Load(publish_port=cluster.port("n1"), queue=queue, consumers=0, size=24, count=count,
                  seconds=600, drain=60).result()
    assert not wrong_with(result)
    assert result["confirmed"] == count


def memory_used(cluster):
    """The resident heap. Under ThreadSanitizer it is what the node has allocated."""
    memory = cluster.json("n1", "status")["memory"]
    return memory["total"]["rss"] - memory["code"]


@pytest.mark.timeout(600)
def test_a_busy_node_gives_back_the_memory_of_a_deleted_backlog():
    env = asan_environment(ASAN_RETURNS_MEMORY)
    with Cluster(1, conf="warren.workers = 1\n", env=env) as cluster:
        steady = Load(publish_port=cluster.port("n1"), queue="steady", rate=20, seconds=600)
        try:
            fill(cluster, "deleted", MESSAGES)
            fill(cluster, "kept", MESSAGES // 3)  # Its index keeps the end of the heap in use.
            before = memory_used(cluster)
            cluster.ctl("n1", "delete_queue", "deleted")
            wait_until(lambda: memory_used(cluster) < before - 15 * MB, "less memory", step_s=0.5,
                       details=lambda: f"{before} bytes before, and {memory_used(cluster)} now")
            print(f"# {before} bytes before, and {memory_used(cluster)} afterwards")
            assert steady.process.poll() is None
        finally:
            steady.stop()
