"""Orders the tests for parallel runs.

The tests of one file share a worker, because they may share a cluster.
"""
import pytest

# These fill the processors and the disk, so they take turns on one worker.
HEAVY = ("test_memory.py", "test_backlog.py", "test_compaction.py", "test_large.py", "test_many_queues.py",
         "test_unacked.py", "test_flood.py", "test_stuck_consumers.py", "test_sim.py")
# These mostly wait for deadlines to pass. They start first, so that the run does not end with one of them.
SLOW = ("test_chaos.py", "test_disk_full.py", "test_partition.py", "test_force_boot.py", "test_join.py",
        "test_restarts.py", "test_minority.py", "test_damage.py", "test_versions.py", "test_membership.py")


def rank(item):
    name = item.path.name
    if name in HEAVY:
        return -1
    return SLOW.index(name) if name in SLOW else len(SLOW) + (item.path.suffix == ".c")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    items.sort(key=rank)
    for item in items:
        is_heavy = item.path.name in HEAVY or item.get_closest_marker("long")
        item.add_marker(pytest.mark.xdist_group("heavy" if is_heavy else item.path.stem))
