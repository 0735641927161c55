"""Fixtures that all process tests share."""
import gc
import os
import shutil
import sys

import pytest

import lone_node
import proton_binaries  # noqa: F401
import sandbox
from warren import Cluster

pytest_plugins = ["durations", "schedule", "own_vhost", "programs", "sample", "short_run", "sizes", "tally"]
# An ordinary user has no such folder in the PATH, but the tests run tools from there in their own namespaces.
os.environ["PATH"] += ":/usr/sbin:/sbin"
# Scripts and the manual's examples get this interpreter, also if its environment was not activated.
os.environ["PATH"] = f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"


@pytest.fixture(scope="module")
def single():
    """One node, shared by the tests of a file."""
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module")
def cluster():
    """Three nodes, shared by the tests of a file."""
    with Cluster(3) as running:
        yield running


@pytest.fixture
def own_cluster():
    """Three nodes for one test alone."""
    with Cluster(3) as running:
        yield running


@pytest.fixture
def box():
    """Ports and a directory for a test that starts processes by itself."""
    taken = sandbox.take()
    yield taken
    taken.release()


@pytest.hookimpl(hookwrapper=True)
def pytest_collection():
    """What is collected stays for the whole run. Searching it for garbage took a third of the time."""
    gc.disable()
    yield
    gc.freeze()
    gc.enable()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Adds the end of the nodes' logs to the report of a failed test."""
    report = (yield).get_result()
    if report.when == "call" and report.failed:
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, Cluster):
                report.sections.append((f"logs of {name}", value.log_ends()))


@pytest.fixture(autouse=True)
def lone_nodes_are_removed():
    """Each node's log files take 276 MB, which would add up to more than a small disk has."""
    first = len(lone_node.made)
    yield
    for node in lone_node.made[first:]:
        if not node.process or node.process.poll() is not None:
            shutil.rmtree(node.directory, ignore_errors=True)
