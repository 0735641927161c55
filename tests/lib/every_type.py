"""One queue of each type, for the tests that hold the manual's promises against all three."""
import itertools
import json

from probe import CONFIRMED, publish_to_each, read_until
from waiting import wait_until

TYPES = ("quorum", "classic", "stream")
REPLICATED = ("quorum", "stream")
NODES = ("n1", "n2", "n3")
numbers = itertools.count()


class Queues:
    """They are declared through `home`, which then leads them and has the classic one."""

    def __init__(self, cluster, home="n1", **arguments):
        self.cluster = cluster
        number = next(numbers)
        self.names = {kind: f"{kind}-{number}" for kind in TYPES}
        self.sent = {kind: [] for kind in TYPES}
        for kind, name in self.names.items():
            cluster.declare(home, name, {"x-queue-type": kind, **arguments.get(kind, {})})
        self.publish(home)
        self.await_replicas(home)

    def __getitem__(self, kind):
        return self.names[kind]

    def attempt(self, node, kinds=TYPES, limit_s=60):
        """Publishes one message to each of these. Returns the outcomes by type."""
        body = b"message %d." % next(numbers)
        outcomes = publish_to_each(self.cluster, node, [self[kind] for kind in kinds], body, limit_s)
        for kind in kinds:
            if outcomes[self[kind]] == CONFIRMED:
                self.sent[kind].append(body)
        return {kind: outcomes[self[kind]] for kind in kinds}

    def publish(self, node, kinds=TYPES):
        """Tries until each of these has confirmed a message."""
        for kind in kinds:
            wait_until(lambda: self.attempt(node, [kind])[kind] == CONFIRMED, f"a confirm of {self[kind]}")

    def await_replicas(self, node):
        """Waits until every node has a voting replica that holds everything."""
        def is_whole(kind, column):
            done = self.cluster.ctl(node, f"{kind}_status", self[kind], "--formatter", "json", check=False)
            rows = json.loads(done.stdout) if done.returncode == 0 else []
            return (len(rows) == self.cluster.nodes and len({row[column] for row in rows}) == 1
                    and not any({"promotable", "non_voter", "learner"} & set(map(str, row.values()))
                                for row in rows))

        wait_until(lambda: is_whole("quorum", "Last Applied"), f"the replicas of {self['quorum']}")
        wait_until(lambda: is_whole("stream", "offset"), f"the replicas of {self['stream']}")

    def check(self, node, kinds=TYPES):
        """Every confirmed message is there, in order. It is consumed unless its queue is a stream."""
        for kind in kinds:
            sent = self.sent[kind]
            found = read_until(self.cluster, node, self[kind], kind, sent)
            assert [body for body in found if body in sent] == sent, f"{self[kind]} through {node}"
            if kind != "stream":
                sent.clear()

    def column(self, node, kind, name):
        return self.cluster.queue_row(node, self[kind], name)[name]


def start(cluster, *nodes):
    for node in nodes:
        cluster.do("start", node)
    for node in nodes:
        cluster.do("await", node)
