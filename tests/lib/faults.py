"""Generates faults on a local cluster from a seed, and mends them.

A seed repeats the faults and their order, though not the timing.
"""
import contextlib
import os
import random

from volumes import SMALL_WAL, on_volumes
from waiting import wait_until
from warren import Cluster

CONF = SMALL_WAL + "disk_free_limit.absolute = 2MB\nwarren.give_up_lost_disk = any\n"
VOLUME_MIB = 128
KINDS = ("stop", "kill", "pause", "stall", "fill", "fill and restart", "wipe")
INITIAL_SYNC = "check_if_new_quorum_queue_replicas_have_finished_initial_sync"
QUEUE_TYPES = ("quorum", "classic", "stream")


def seed_from(variable, default):
    return int(os.environ.get(variable, default))


class Faults:
    """Each node has at most one fault at a time."""

    def __init__(self, cluster, volumes, seed):
        self.cluster, self.volumes = cluster, volumes
        self.random = random.Random(seed)
        self.nodes = list(volumes)
        self.broken = {}  # The kind of fault by node, oldest first.
        self.deck = []
        self.say(f"seed {seed}")

    def say(self, text):
        """pytest shows these lines when a test fails."""
        print(text, flush=True)

    def healthy(self):
        return [node for node in self.nodes if node not in self.broken]

    def has_majority(self):
        return len(self.healthy()) > len(self.nodes) // 2

    def has_full_disk(self):
        return any(kind.startswith("fill") for kind in self.broken.values())

    def draw(self, kinds):
        """Every kind comes once, in a random order, before any comes again."""
        if not self.deck:
            self.deck = self.random.sample(kinds, len(kinds))
        return self.deck.pop()

    def inject(self, kind, node):
        self.say(f"{kind} {node}")
        self.broken[node] = kind
        if kind in ("stop", "kill", "pause"):
            self.cluster.do(kind, node)
        elif kind == "stall":
            self.volumes[node].freeze()
        elif kind == "wipe":
            self.cluster.do("kill", node)
            self.volumes[node].empty()
        elif kind == "fill":
            self.volumes[node].fill()
        elif kind == "fill and restart":
            self.cluster.do("kill", node)
            self.volumes[node].fill()
            self.cluster.do("start", node)
        else:
            raise ValueError(kind)

    def mend(self, node):
        """Does what only the host's operator can do. It does not wait for the node to serve."""
        kind = self.broken.pop(node)
        self.say(f"mend {node} ({kind})")
        if kind == "pause":
            self.cluster.do("resume", node)
        elif kind == "stall":
            self.volumes[node].thaw()
        elif kind.startswith("fill"):
            self.volumes[node].unfill()
        else:
            self.cluster.do("start", node)

    def mend_all(self):
        for node in list(self.broken):
            self.mend(node)
        self.await_healthy()

    def await_healthy(self):
        for node in self.healthy():
            self.cluster.do("await", node)

    def await_replicas(self):
        """Waits until the replicas on every node vote, those of the metadata store included."""
        def has_all_voters():
            rows = self.cluster.json(self.nodes[0], "coordinator_status")
            return sum("voter" in row.values() for row in rows) == len(self.nodes)

        wait_until(has_all_voters, "the voters of the metadata store", step_s=0.2)
        for node in self.nodes:
            wait_until(lambda: self.cluster.ctl(node, INITIAL_SYNC, check=False).returncode == 0,
                       f"the replicas on {node}", step_s=0.2)


@contextlib.contextmanager
def faulty_cluster(nodes, seed, conf=""):
    """A cluster in which each node has a file system of its own. Yields its Faults."""
    names = [f"n{number}" for number in range(1, nodes + 1)]
    with Cluster(nodes, CONF + conf) as cluster, on_volumes(cluster, names, VOLUME_MIB) as volumes:
        yield Faults(cluster, volumes, seed)
