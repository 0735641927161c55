"""Message groups keep their order through elections, restarts and changes of engine."""
import contextlib
import random
import threading

import pika
import pytest

from engines import CLASSIC, await_raft, await_solo, set_engine
from message_groups import BY_HEADER, Reader, declare_filled, flood
from waiting import wait_until

NODES = ("n1", "n2", "n3")
KEYS, ROUNDS, CONSUMERS = 1000, 5, 20


def test_an_unsettled_message_blocks_its_group_after_an_election_and_a_restart(own_cluster):
    cluster = own_cluster
    with cluster.connect("n2", heartbeat=0) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        declare_filled(channel, "q", "quorum", "a1 a2 a3 b1 b2")
        cluster.lead("q", "n1")
        reader = Reader(connection, "q")
        assert reader.wait(2) == "a1 b1"
        cluster.ctl("n1", "force_checkpoint")
        cluster.do("kill", "n1")
        reader.ack("b1")
        assert reader.wait(3) == "a1 b1 b2"
        listed = cluster.json("n3", "list_message_groups", "q")
        assert [(row["key"], row["ready"], row["unsettled"]) for row in listed] == [("a", 2, 1), ("b", 0, 1)]
        assert cluster.queue_row("n3", "q", "messages_blocked")["messages_blocked"] == 2
        reader.ack("b2")
    for verb, nodes in [("stop", NODES[1:]), ("start", NODES), ("await", NODES)]:
        for node in nodes:
            cluster.do(verb, node)
    with cluster.connect("n1") as connection:
        assert Reader(connection, "q").work(3) == "a1 a2 a3"


class Workers:
    """Consumers that nack and disconnect at random. Message n follows message n - KEYS in its group."""

    def __init__(self, cluster):
        self.cluster, self.acknowledged, self.delivered, self.violations = cluster, set(), set(), []
        self.allowed, self.is_over = 0, False
        self.threads = [threading.Thread(target=self.run, args=(n,), daemon=True) for n in range(CONSUMERS)]
        for thread in self.threads:
            thread.start()

    def check(self, channel, number):
        if number >= KEYS and number - KEYS not in self.acknowledged:
            self.violations.append(f"{number} came before its predecessor was acknowledged")
        if number + KEYS in self.delivered:
            channel.basic_qos(prefetch_count=5)  # This fails if the delivery is an old one of a killed node.
            self.violations.append(f"{number} came again after its successor")
        self.delivered.add(number)

    def consume(self, connection, chance):
        channel = connection.channel()
        channel.basic_qos(prefetch_count=5)
        for method, _, body in channel.consume("q", inactivity_timeout=0.1):
            if self.is_over or (method and chance.random() < 0.005):
                return
            if not method:
                continue
            self.check(channel, int(body))
            while len(self.acknowledged) >= self.allowed and not self.is_over:
                connection.sleep(0.05)
            if chance.random() < 0.1:
                channel.basic_nack(method.delivery_tag)
            else:
                self.acknowledged.add(int(body))
                channel.basic_ack(method.delivery_tag)

    def run(self, seed):
        chance = random.Random(seed)
        while not self.is_over:
            with contextlib.suppress(pika.exceptions.AMQPError, OSError):
                with self.cluster.connect(chance.choice(NODES), heartbeat=0) as connection:
                    self.consume(connection, chance)

    @contextlib.contextmanager
    def round(self):
        """The block runs while the consumers work off one more message of each group."""
        before, self.allowed = self.allowed, self.allowed + KEYS
        wait_until(lambda: len(self.acknowledged) > before + CONSUMERS, "the start of a round", step_s=0.005)
        yield
        wait_until(lambda: len(self.acknowledged) >= self.allowed, "a round", 180,
                   details=lambda: len(self.acknowledged))

    def stop(self):
        self.is_over = True
        for thread in self.threads:
            thread.join()


@pytest.mark.long
def test_groups_stay_in_order_through_nacks_disconnects_killed_leaders_and_changes_of_engine(own_cluster):
    cluster = own_cluster
    cluster.declare("n1", "q", CLASSIC | BY_HEADER)
    flood(cluster, "n1", "q", [number % KEYS for number in range(KEYS * ROUNDS)])
    wait_until(lambda: cluster.queue_row("n1", "q", "messages")["messages"] == KEYS * ROUNDS, "all messages")
    workers = Workers(cluster)
    try:
        with workers.round():
            set_engine(cluster, "q", "raft")
            await_raft(cluster, "q")
        for leader in NODES[:2]:
            cluster.lead("q", leader)
            with workers.round():
                cluster.do("kill", leader)
            cluster.do("start", leader)
            cluster.do("await", leader)
        with workers.round():
            set_engine(cluster, "q", "solo")
            await_solo(cluster, "q")
        workers.allowed = 2 * KEYS * ROUNDS
        wait_until(lambda: cluster.queue_row("n3", "q", "messages")["messages"] == 0, "an empty queue", 180)
    finally:
        workers.stop()
    assert workers.violations == []
    assert workers.acknowledged == set(range(KEYS * ROUNDS))
