"""Orders the tests for parallel runs, and gives each its time limit.

The tests of one file share a worker, because they may share a cluster.
"""
import os

import pytest

SHORT_LIMIT_S = 180
LONG_LIMIT_S = 900
# These fill the processors and the disk, so they take turns on one worker.
HEAVY = ("test_memory.py", "test_backlog.py", "test_compaction.py", "test_large.py", "test_many_queues.py",
         "test_unacked.py", "test_flood.py", "test_stuck_consumers.py", "test_sim.py", "test_pbkdf2.py")
# These take longest. They start first, so that the run does not end with one of them.
SLOW = ("test_chaos.py", "test_rolling_upgrade.py", "test_shovels.py", "test_federation.py",
        "test_disk_full.py", "test_partition.py", "test_force_boot.py", "test_join.py", "test_restarts.py",
        "test_minority.py", "test_damage.py", "test_versions.py", "test_membership.py",
        "test_bridge.py")


def is_short(item):
    """Says whether `make test` runs it."""
    return not item.get_closest_marker("long") or bool(item.get_closest_marker("smoke"))


def time_limit_s(item):
    return (SHORT_LIMIT_S if is_short(item) else LONG_LIMIT_S) * int(os.environ.get("WARREN_SANITIZED", "1"))


def rank(item):
    name = item.path.name
    if name in HEAVY:
        return -1
    return SLOW.index(name) if name in SLOW else len(SLOW) + (item.path.suffix == ".c")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    items.sort(key=rank)
    for item in items:
        is_heavy = item.path.name in HEAVY or item.get_closest_marker("alone")
        item.add_marker(pytest.mark.xdist_group("heavy" if is_heavy else item.path.stem))
        if not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(time_limit_s(item)))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Lets `release_build` refuse a release that `make test` does not build, even if it is there."""
    os.environ["WARREN_SHORT_TEST"] = "1" if is_short(item) else ""
