"""The data directories and backups that earlier releases have written (tests/upgrade/recorded/README.md).

    with Recording("0.7.0", "killed").cluster() as cluster:  # The data is in place, and no node runs.
        cluster.do("start-all")
"""
import contextlib
import json
import re
import tarfile
import time
from collections import namedtuple
from pathlib import Path

import sandbox
from waiting import wait_until
from wall_clock import WallClock
from warren import Cluster, top

FOLDER = Path(top, "tests/upgrade/recorded")
DOWNTIME_MS = 60_000
ENV = {"WARREN_PROTOCOLS": "mqtt"}
FIRST_LEVEL_WITH_HOLD = 4

Release = namedtuple("Release", "version commit level")
# `ends` says how each node ends. A cluster that `is_behind` is held at the level of the release before.
Variant = namedtuple("Variant", "ends is_held is_behind mqtt_queue_type")
VARIANTS = {
    "killed": Variant(("kill", "kill", "kill"), False, False, "quorum"),
    "stopped": Variant(("stop", "stop", "stop"), False, False, "classic"),
    "held": Variant(("kill", "stop", "stop"), True, True, "quorum"),
    "lone": Variant(("kill",), False, False, "classic"),
    "lone-held": Variant(("stop",), True, False, "quorum"),
}


def releases():
    """The earlier releases in the table of the manual, the oldest first."""
    table = Path(top, "docs/reference/releases.md").read_text()
    rows = re.findall(r"^\| ([\d.]+) \| `([0-9a-f]+)` \| (\d+) \|", table, re.M)
    return [Release(version, commit, int(level)) for version, commit, level in reversed(rows)]


def variants_of(release):
    return [name for name, variant in VARIANTS.items()
            if not variant.is_held or release.level >= FIRST_LEVEL_WITH_HOLD]


def archive_of(version, variant):
    return FOLDER / f"{version}-{variant}.tar.xz"


@contextlib.contextmanager
def sandbox_at(base):
    """The metadata has the addresses of the nodes, so tests of recordings with the same ports take turns."""
    with wait_until(lambda: sandbox.lock_block(base), f"the ports from {base}", limit_s=600) as lock:
        yield sandbox.Sandbox((base, lock))


def set_clock(cluster, now_ms):
    """The wall clock of the nodes that start from now on goes on from that time."""
    clock = WallClock(cluster.sandbox.directory)
    clock.shift(now_ms - int(time.time() * 1000))
    cluster.env.update(clock.env)


class Recording:
    """`digest` has what the release was given and has shown. record_release.py lists its keys."""

    def __init__(self, version, variant):
        self.path, self.variant = archive_of(version, variant), VARIANTS[variant]
        self.digest = json.loads(self.read("digest.json"))

    def read(self, name):
        with tarfile.open(self.path) as archive:
            return archive.extractfile(next(entry for entry in archive if entry.name == name)).read()

    def new_cluster(self, nodes, conf="", box=None):
        """A cluster with the configuration of the recording, whose clock is a minute past its end."""
        cluster = Cluster(nodes, self.digest["conf"] + conf, ENV, box)
        set_clock(cluster, self.digest["ended_at_ms"] + DOWNTIME_MS)
        return cluster

    @contextlib.contextmanager
    def cluster(self, conf=""):
        """The recorded nodes, configured for this program and not yet started."""
        with sandbox_at(self.digest["port_base"]) as box, contextlib.ExitStack() as stack:
            cluster = self.new_cluster(len(self.variant.ends), conf, box)
            stack.push(cluster)
            # This only writes the configurations, since `true` takes the place of the server.
            cluster.do("up", cluster.nodes, check=False, env={"WARREN_WRAP": "true"})
            with tarfile.open(self.path) as archive:
                archive.extractall(cluster.root)
            yield cluster
