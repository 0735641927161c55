"""Fixtures that all process tests share."""
import pytest

import sandbox
from warren import Cluster

pytest_plugins = ["programs", "schedule", "tally"]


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
def box():
    """Ports and a directory for a test that starts processes by itself."""
    taken = sandbox.take()
    yield taken
    taken.release()
