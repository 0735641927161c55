"""Gives each test a vhost of its own on the nodes that it shares with earlier tests.

The vhost of the earlier test is deleted, with its connections, queues, policies and links. The new one is
again called "/", so that every client and tool finds it by its defaults.
"""
import json
from collections import defaultdict
from pathlib import Path
from weakref import WeakSet

import pytest

from warren import Cluster

started_by = defaultdict(WeakSet)  # The clusters of each fixture, by its name.


def export_definitions(cluster):
    """Returns the first node that answers, and its definitions. An earlier test may have stopped some."""
    for number in range(1, cluster.nodes + 1):
        done = cluster.ctl(f"n{number}", "-q", "export_definitions", "-", check=number == cluster.nodes)
        if done.returncode == 0:
            return f"n{number}", json.loads(done.stdout)
    raise AssertionError("the cluster has no nodes")


def renew_vhost(cluster):
    """Users outlive a test, so they keep their permissions."""
    node, old = export_definitions(cluster)
    new = {"vhosts": [{"name": "/", "description": "Default virtual host"}]}
    for kind in "permissions", "topic_permissions":
        new[kind] = [row for row in old[kind] if row["vhost"] == "/"]
    file = Path(cluster.sandbox.directory, "own-vhost.json")
    file.write_text(json.dumps(new))
    cluster.ctl(node, "delete_vhost", "/")
    cluster.ctl(node, "import_definitions", file)


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef):
    before = set(Cluster.running)
    yield
    started_by[fixturedef.argname] |= Cluster.running - before


def pytest_runtest_setup(item):
    """This runs before the test's fixtures, so a cluster that is running was started for an earlier test."""
    if mark := item.get_closest_marker("keeps_vhost"):
        assert mark.args or mark.kwargs.get("reason"), "the mark keeps_vhost needs a reason"
        return
    for name in getattr(item, "fixturenames", ()):
        for cluster in started_by[name] & Cluster.running:
            renew_vhost(cluster)
