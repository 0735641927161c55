"""Badly behaved clients against a real cluster, checked against a model.

The clients pipeline, use nowait, hold many consumers, stop reading, and close or vanish at any point. The
rule: a message that the broker has promised to keep is acknowledged, still queued, or dead-lettered for a
reason that the model allows. A seed fixes what the clients choose; the timing is the machine's.
WARREN_MODEL_SEED=N repeats one seed.

The conservation tests use one well-behaved client and every feature that can drop a message. Their model
(tests/lib/model_queues.py) predicts where each message is and what each counter shows.
"""
import os
import random
import re
import struct
import time
from collections import Counter

import pytest

from model_client import CLIENTS, Client, Model
from model_protocols import ENVIRONMENT, ConservationOverProtocols
from model_steps import Conservation
from raw_client import counts, login, properties_text, reset
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
DELIVERY_LIMIT = 20


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, env=ENVIRONMENT) as running:
        yield running


class Run:
    def __init__(self, cluster, seed):
        self.cluster, self.random, self.model = cluster, random.Random(seed), Model()
        self.dead = f"dead-{seed}"
        self.queues = {f"{kind}-{seed}-{n}": kind for kind in ("quorum", "classic") for n in range(3)}
        self.used = {}  # Client -> the queues that it has taken messages from.
        self.found = Counter()  # Messages that were taken out by the test itself.
        self.admin = login(cluster)
        self.admin.declare(self.dead)
        for queue in self.queues:
            self.admin.call(1, "queue.declare", **self.declaration(queue))
        for node in NODES:
            other = login(cluster, node)
            assert [counts(other, queue) for queue in (self.dead, *self.queues)] == [(0, 0)] * 7
            other.close()
        self.clients = [self.connect() for _ in range(CLIENTS)]

    def declaration(self, queue):
        arguments = {
            "x-queue-type": self.queues[queue],
            "x-dead-letter-exchange": "",
            "x-dead-letter-routing-key": self.dead,
        }
        if self.queues[queue] == "quorum":
            arguments["x-delivery-limit"] = DELIVERY_LIMIT
        return {"queue": queue, "durable": True, "arguments": arguments}

    def connect(self):
        client = Client(self.model, self.cluster, self.random.choice(NODES))
        self.used[client] = set()
        return client

    def queue(self, only_busy=True):
        """Queue 0 of each type has no lasting consumers, so a client can be alone on it."""
        return self.random.choice([name for name in self.queues if not only_busy or not name.endswith("-0")])

    def channel(self, client, is_new=False):
        usable = [channel for channel in client.channels.values() if not channel.is_closing]
        if usable and not is_new and self.random.random() < 0.8:
            return self.random.choice(usable)
        mode = self.random.choice(["plain", "plain", "confirm", "confirm", "tx"])
        return client.open_channel(mode, self.random.choice([0, 1, 10]))

    # ---- what a client can do ----

    def publish(self, client):
        channel, queue = self.channel(client), self.queue(only_busy=False)
        if self.random.random() < 0.5:
            client.send(channel.number, "queue.declare", nowait=True, **self.declaration(queue))
        size = self.random.choice([8, 8, 8, 1000, 100_000])
        for _ in range(self.random.randint(1, 15)):
            client.publish(channel, queue, size)

    def end_transaction(self, client):
        for channel in client.channels.values():
            if channel.mode != "tx" or channel.is_closing:
                continue
            if self.random.random() < 0.7:
                client.send(channel.number, "tx.commit")
                channel.commits.append(channel.uncommitted)
            else:
                client.send(channel.number, "tx.rollback")
                for number in channel.uncommitted:
                    self.model.messages[number].is_refused = True
            channel.uncommitted = []

    def consume(self, client, queue=None, count=None):
        queue, spread = queue or self.queue(), self.random.random() < 0.7
        self.used[client].add(queue)
        for _ in range(count or self.random.choice([1, 1, 3, 40])):
            channel = self.channel(client, is_new=spread)
            channel.consumers.append(f"{channel.number}-{self.random.getrandbits(48)}")
            nowait = self.random.random() < 0.5
            tag = channel.consumers[-1]
            client.send(channel.number, "basic.consume", queue=queue, consumer_tag=tag, nowait=nowait)

    def cancel(self, client):
        channel = self.channel(client)
        if channel.consumers:
            nowait = self.random.random() < 0.5
            client.send(channel.number, "basic.cancel", consumer_tag=channel.consumers.pop(), nowait=nowait)

    def get(self, client):
        queue = self.queue()
        self.used[client].add(queue)
        client.send(self.channel(client).number, "basic.get", queue=queue)

    def settle(self, client):
        for channel in client.channels.values():
            if channel.is_closing or channel.mode == "tx":
                continue
            for tag in [tag for tag in channel.held if self.random.random() < 0.5]:
                self.settle_one(client, channel, tag)

    def settle_one(self, client, channel, tag):
        number = channel.held.pop(tag)
        message = self.model.messages[number]
        how = self.random.choices(["ack", "discard", "nack", "reject"], [6, 1, 1, 1])[0]
        if how == "ack":
            client.send(channel.number, "basic.ack", delivery_tag=tag)
        else:
            method = "basic.reject" if how == "reject" else "basic.nack"
            client.send(channel.number, method, delivery_tag=tag, requeue=how != "discard")
        message.returns += how == "reject"
        message.may_be_discarded |= how == "discard"
        message.may_be_done |= how == "ack"
        if how in ("ack", "discard"):
            channel.settled.append(number)

    def end_channel(self, client):
        channel = self.channel(client)
        channel.is_closing = True
        self.model.failures.update(self.used[client])
        if self.random.random() < 0.7:
            client.send(channel.number, "channel.close", reply_code=200)
        else:
            client.send(channel.number, "basic.ack", delivery_tag=1 << 40)
            channel.published, channel.settled = [], []  # A failed channel promises nothing more.

    def toggle_reading(self, client):
        client.is_reading = not client.is_reading

    def leave(self, client, how=None):
        how = how or self.random.choice(["close", "close", "drop", "reset", "cut"])
        self.model.failures.update(self.used.pop(client))
        if how == "close":
            client.send(0, "connection.close", reply_code=200)
            client.wait(lambda: client.is_closed, "connection.close-ok")
        elif how == "cut":
            client.is_reading = False  # An answer to the broker would continue the frame that is cut off.
            del client.output[self.random.randint(0, len(client.output)):]
        client.flush()
        if how == "reset":
            reset(client.raw)
        else:
            client.raw.drop()

    def visit(self):
        """A client with many consumers comes, takes a message and goes."""
        client, queue = self.connect(), self.queue(only_busy=False)
        self.consume(client, queue, count=30)
        last = client.open_channel("confirm", prefetch=0)
        client.publish(last, queue, size=8)
        client.wait(lambda: not last.unconfirmed, "confirm")
        self.leave(client)

    # ---- the run ----

    def step(self):
        at = self.random.randrange(CLIENTS)
        client = self.clients[at]
        actions = {
            self.publish: 8,
            self.end_transaction: 2,
            self.consume: 2,
            self.cancel: 1,
            self.get: 1,
            self.settle: 5,
            self.end_channel: 1,
            self.toggle_reading: 1,
        }
        for action in self.random.choices(list(actions), list(actions.values()), k=self.random.randint(1, 4)):
            action(client)
        if self.random.random() < 0.12:
            self.leave(client)
            self.clients[at] = self.connect()
        if self.random.random() < 0.1:
            self.visit()
        for each in self.clients:
            each.flush()
            each.poll()
        self.take_dead_letters()  # At every step, because the bound on failures grows with time.

    def take_all(self, queue):
        """Empties a queue. Returns the number and the properties of each message."""
        taken = []
        while (reply := self.admin.call(1, "basic.get", queue=queue, no_ack=True)).name == "basic.get-ok":
            taken.append((struct.unpack_from(">Q", reply.body)[0], properties_text(self.admin, reply)))
        return taken

    def is_quiet(self):
        rows = self.cluster.json("n1", "list_queues", "name", "messages_unacknowledged", "consumers")
        ours = [row for row in rows if row["name"] in self.queues]
        return all(row["messages_unacknowledged"] == 0 and row["consumers"] == 0 for row in ours)

    def check(self):
        for client in self.clients:
            self.leave(client, "close")
        wait_until(self.is_quiet, step_s=0.1, details="messages are held by clients that are gone")
        found = self.found
        for queue in self.queues:
            for number, properties in self.take_all(queue):
                found[number] += 1
                assert self.model.messages[number].queue == queue
                self.model.check_delivery(number, properties)

        def missing():
            self.take_dead_letters()
            messages = enumerate(self.model.messages)
            return [n for n, m in messages if m.is_promised and not m.may_be_done and not found[n]]

        wait_until(lambda: not missing(), "every promised message", step_s=0.1,
                   details=lambda: {n: self.model.messages[n] for n in missing()})
        self.model.violations += [f"message {n} exists {k} times" for n, k in found.items() if k > 1]
        return self.model.violations

    def take_dead_letters(self):
        for number, properties in self.take_all(self.dead):
            self.found[number] += 1
            self.check_dead(number, properties)

    def check_dead(self, number, properties):
        message = self.model.messages[number]
        reason = re.findall(r"x-first-death-reason=S:'(\w+)'", properties)[0]
        allowed = {
            "rejected": message.may_be_discarded,
            "delivery_limit": self.model.failures_allowed(message) > DELIVERY_LIMIT,
        }
        if not allowed.get(reason):
            self.model.violations.append(f"message {number} was dead-lettered as {reason}: {message}")

    def delete_queues(self):
        for queue in (*self.queues, self.dead):
            self.admin.call(1, "queue.delete", queue=queue)
        self.admin.close()


def run_seed(cluster, seed, steps):
    run = Run(cluster, seed)
    for _ in range(steps):
        run.step()
    violations = run.check()
    assert not violations, f"seed {seed}, {len(violations)} violations:\n" + "\n".join(violations[:10])
    assert any(message.is_promised for message in run.model.messages)
    run.delete_queues()


CHOSEN_SEED = os.environ.get("WARREN_MODEL_SEED")


@pytest.mark.parametrize("seed", [int(CHOSEN_SEED)] if CHOSEN_SEED else range(1, 5))
def test_every_promised_message_is_accounted_for(cluster, seed):
    run_seed(cluster, seed, steps=120)


@pytest.mark.alone
@pytest.mark.timeout(900)
def test_every_promised_message_is_accounted_for_over_many_seeds(cluster):
    end = time.monotonic() + 180
    seed = 1000
    while time.monotonic() < end:
        run_seed(cluster, seed, steps=120)
        seed += 1


def conserve(kind, cluster, seed):
    # A run ends early if the machine is too slow to stop a node within a TTL.
    runs = (kind(cluster, seed) for _ in range(5))
    run = next((r for r in runs if r.run(rounds=1)), None)
    assert run, "no run could stop a node within the TTL"
    assert any(step.startswith("outage") for step in run.log)
    assert "acknowledged" in run.model.ends.values()
    return run


@pytest.mark.parametrize("seed", [int(CHOSEN_SEED or 1)])
def test_messages_are_conserved_when_features_meet(cluster, seed):
    conserve(Conservation, cluster, seed)


@pytest.mark.smoke
@pytest.mark.parametrize("seed", [int(CHOSEN_SEED or 2)])
def test_messages_are_conserved_over_every_protocol(cluster, seed):
    used = conserve(ConservationOverProtocols, cluster, seed).used
    for protocol in ("amqp10", "mqtt", "stomp"):
        assert CHOSEN_SEED or (used[f"{protocol} publisher"] and used[f"{protocol} consumer"]), used


@pytest.mark.alone
@pytest.mark.timeout(900)
def test_messages_are_conserved_over_many_seeds(cluster):
    end = time.monotonic() + 180
    seed = 1000
    while time.monotonic() < end:
        (ConservationOverProtocols if seed % 2 else Conservation)(cluster, seed).run(rounds=2)
        seed += 1
