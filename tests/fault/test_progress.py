"""After any generated sequence of faults that leaves a healthy majority, no publish hangs.

Each round breaks a node. If that takes the majority, the node that broke first is mended. Queues of every
type are then declared, and every queue gets a publish through a healthy node. A replicated queue must confirm
it. A classic queue may refuse it while a node is broken, and the publisher may be told that it is blocked
while a disk is full. In the end everything is mended, and every confirmed message must be there.

WARREN_PROGRESS_SEED=N repeats a run.
"""
import collections
import itertools
import time

import pika
import pytest

from faults import KINDS, QUEUE_TYPES, faulty_cluster, seed_from
from probe import BLOCKED, CONFIRMED, REFUSED, SILENT, publish_to_each, publish_to_stream, read_until
from waiting import wait_until

pytestmark = pytest.mark.long
BOUND_S = 45  # The broker's own deadlines are 10 s. The rest is for a busy machine.
QUEUES_MAX = 12
SEED = seed_from("WARREN_PROGRESS_SEED", 12)


class Run:
    def __init__(self, faults):
        self.faults, self.cluster, self.random = faults, faults.cluster, faults.random
        self.queues = {}  # The type by name.
        self.confirmed = collections.defaultdict(set)
        self.numbers = itertools.count()

    def declare(self, node, name, kind):
        """Returns false if the broker refuses, as it may while the metadata store changes its leader."""
        arguments = {"x-queue-type": kind}
        if kind == "quorum":
            arguments["x-quorum-initial-group-size"] = len(self.faults.nodes)
        try:
            self.cluster.declare(node, name, arguments)
        except pika.exceptions.ConnectionClosedByBroker as error:
            self.faults.say(f"  {error}")
            return False
        return True

    def declare_each_type(self):
        node, number = self.random.choice(self.faults.healthy()), next(self.numbers)
        self.faults.say(f"declare number {number} through {node}")
        for kind in QUEUE_TYPES:
            name = f"{kind}-{number}"
            wait_until(lambda: self.declare(node, name, kind), f"the declaration of {name}", BOUND_S)
            self.queues[name] = kind
        while len(self.queues) > QUEUES_MAX:
            name = self.random.choice(list(self.queues))
            self.cluster.ctl(node, "delete_queue", name)
            del self.queues[name]

    def is_acceptable(self, name, outcome):
        if outcome == BLOCKED:
            return self.faults.has_full_disk()
        may_refuse = self.queues[name] == "classic" and self.faults.broken
        return outcome == CONFIRMED or (outcome == REFUSED and may_refuse)

    def publish(self, node, names):
        body = str(next(self.numbers)).encode()
        outcomes = publish_to_each(self.cluster, node, names, body, BOUND_S)
        for name, outcome in outcomes.items():
            assert outcome != SILENT, f"a publish through {node} hangs: {outcomes}"
            assert outcome != REFUSED or self.queues[name] == "classic", f"{name} refused a publish"
            if outcome == CONFIRMED:
                self.confirmed[name].add(body)
        return outcomes

    def check_progress(self):
        """An answer may reflect a fault that was just mended, so it is asked for again until the bound."""
        node = self.random.choice(self.faults.healthy())
        began = time.monotonic()
        waiting = list(self.queues)
        while waiting:
            outcomes = self.publish(node, waiting)
            waiting = [name for name in waiting if not self.is_acceptable(name, outcomes[name])]
            assert not waiting or time.monotonic() < began + BOUND_S, f"through {node}: {outcomes}"
            time.sleep(0.1 if waiting else 0)
        # The stream protocol has no frame that tells a publisher of an alarm.
        for name, kind in self.queues.items():
            if kind == "stream" and not self.faults.has_full_disk():
                def is_confirmed():
                    outcome = publish_to_stream(self.cluster, node, name, b"stream protocol", BOUND_S)
                    assert outcome != SILENT, f"a publish to {name} by the stream protocol hangs"
                    return outcome == CONFIRMED
                wait_until(is_confirmed, f"a confirm of {name} by the stream protocol", BOUND_S)
        self.faults.say(f"  every queue answered through {node} in {time.monotonic() - began:.1f} s")

    def wipe(self, node):
        """A disk is lost only while all others have everything, so that no loss is legitimate."""
        self.faults.mend_all()
        self.faults.await_replicas()
        for queue in self.cluster.json(node, "list_queues", "name", "type", "leader"):
            if queue["type"] == "classic" and queue["leader"] == f"{node}@localhost":
                self.confirmed[queue["name"]].clear()
        self.faults.inject("wipe", node)
        self.check_progress()
        self.declare_each_type()
        self.faults.mend_all()
        self.faults.await_replicas()

    def round(self, kinds):
        faults = self.faults
        kind, node = faults.draw(kinds), self.random.choice(faults.healthy())
        if kind == "wipe":
            self.wipe(node)
        else:
            faults.inject(kind, node)
            if not faults.has_majority():
                faults.mend(next(iter(faults.broken)))
                faults.await_healthy()
            self.check_progress()
            self.declare_each_type()
        self.check_progress()
        if self.random.random() < 0.2:
            faults.mend_all()

    def finish(self):
        self.faults.mend_all()
        self.check_progress()
        for name, kind in self.queues.items():
            bodies = read_until(self.cluster, "n1", name, kind, self.confirmed[name])
            assert self.confirmed[name] <= set(bodies), f"{name} lost confirmed messages"


def run(nodes, seed, kinds, rounds):
    with faulty_cluster(nodes, seed) as faults:
        state = Run(faults)
        state.declare_each_type()
        for _ in range(rounds):
            state.round(kinds)
        state.finish()


def test_no_publish_hangs():
    run(3, SEED, ("stop", "kill", "stall", "fill and restart"), rounds=4)


@pytest.mark.alone
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("nodes, offset", [(3, 0), (3, 1), (3, 2), (5, 3)])
def test_no_publish_hangs_over_many_rounds(nodes, offset):
    run(nodes, SEED + offset, KINDS, rounds=2 * len(KINDS))
