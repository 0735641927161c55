"""A cluster is broken in seeded ways, and an operator who knows only what doctor says must mend it.

The operator runs each finding's command. Where a finding asks for work on a host, such as starting a node,
that is done only if it names the right node and the right cause. A last resort is used only for a node that
is gone. Whenever a queue cannot take a publish, doctor must have a critical finding.

WARREN_DOCTOR_SEED=N repeats a run.
"""
import itertools

import pytest

from doctor import problems, run_line
from faults import QUEUE_TYPES, faulty_cluster, seed_from
from probe import CONFIRMED, publish_to_each
from waiting import wait_until

pytestmark = pytest.mark.long
SEED = seed_from("WARREN_DOCTOR_SEED", 1)
PROBE_S = 3
CAUSES = {"stop": "node_down", "kill": "node_down", "pause": "node_down", "wipe": "node_down",
          "stall": "disk_stalled", "fill": "disk", "fill and restart": "disk"}
MISTAKES = ("drain", "low watermark", "one replica")


class Operator:
    def __init__(self, faults):
        self.faults, self.cluster, self.random = faults, faults.cluster, faults.random
        self.gone = set()
        self.numbers = itertools.count()

    def queues(self):
        return [row["name"] for row in self.cluster.json("n1", "list_queues", "name")]

    def declare(self, node, kind, replicas=3):
        size = {"quorum": {"x-quorum-initial-group-size": replicas}, "classic": {},
                "stream": {"x-initial-cluster-size": replicas}}[kind]
        self.cluster.declare(node, f"{kind}-{next(self.numbers)}", {"x-queue-type": kind, **size})

    def failing(self):
        outcomes = publish_to_each(self.cluster, "n1", self.queues(), b"m", PROBE_S)
        return {queue for queue, outcome in outcomes.items() if outcome != CONFIRMED}

    def examine(self):
        """A queue that fails both before and after doctor has run was failing meanwhile."""
        before = self.failing()
        found = problems(self.cluster)
        if before and not any(finding.get("severity") == "critical" for finding in found):
            assert not before & self.failing(), f"{before} take no publish, and doctor says {found}"
        return before, found

    def lose_majority(self):
        """The other two hosts of a queue that has a replica on n1 are gone for good."""
        self.declare("n1", "quorum")
        rows = self.cluster.json("n1", "list_queues", "name", "type", "members")
        members = next(row["members"] for row in rows
                       if row["type"] == "quorum" and "n1@localhost" in row["members"])
        for node in {member.split("@")[0] for member in members} - {"n1"}:
            self.faults.inject("kill", node)
            self.gone.add(node)

    def break_something(self, kind):
        node = self.random.choice([node for node in self.faults.healthy() if node != "n1"])
        for queue_type in QUEUE_TYPES:
            self.declare(node, queue_type)
        wait_until(lambda: not self.failing(), "the new queues")
        self.faults.say(f"-- {kind} ({node})")
        if kind == "drain":
            self.cluster.ctl(node, "drain")
        elif kind == "low watermark":
            self.cluster.ctl(node, "set_vm_memory_high_watermark", "absolute", "1MB")
        elif kind == "one replica":
            self.declare(node, self.random.choice(["quorum", "stream"]), replicas=1)
        elif kind == "lose majority":
            self.lose_majority()
        else:
            self.faults.inject(kind, node)

    def follow(self, finding):
        node = finding.get("node", "").split("@")[0]
        self.faults.say(f"{finding.get('problem')} -> {finding.get('fix')}")
        if node in self.gone:
            run_line(self.cluster, "n1", finding["last_resort"])
        elif CAUSES.get(self.faults.broken.get(node)) == finding["check"]:
            self.faults.mend(node)
        elif "command" in finding:
            run_line(self.cluster, "n1", finding["command"])

    def is_mended(self):
        failing, found = self.examine()
        for finding in found:
            self.follow(finding)
        return not found and not failing and set(self.faults.broken) == self.gone


def run(seed, kinds):
    with faulty_cluster(5, seed) as faults:
        operator = Operator(faults)
        for kind in [*faults.random.sample(kinds, len(kinds)), "lose majority"]:
            operator.break_something(kind)
            wait_until(operator.is_mended, f"doctor's advice to mend: {kind}", 90, 0.2)
        for row in faults.cluster.json("n1", "list_queues", "type", "members"):
            assert row["type"] == "classic" or len(row["members"]) == 3


def test_doctors_commands_mend_the_cluster():
    run(SEED, ["stall", "fill", "low watermark"])


@pytest.mark.alone
@pytest.mark.timeout(900)
@pytest.mark.parametrize("offset", [1, 2])
def test_doctors_commands_mend_every_kind_of_fault(offset):
    run(SEED + offset, [*CAUSES, *MISTAKES])
