# SPDX-License-Identifier: Apache-2.0
"""Real RabbitMQs do random work on quorum queues. The import must never count fewer messages than they have.

IMPORT_SEED chooses the work.
"""
import contextlib
import os
import random
import subprocess

import pika
import pytest

from import_program import run_import
from real_rabbitmq import DEBIAN, RabbitMQ
from warren import build

pytestmark = [pytest.mark.alone, pytest.mark.timeout(3600)]
SEED = os.environ.get("IMPORT_SEED", "1")
RANDOM_QUEUES, BURST = 40, 9000
DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
SAFE = {**DEAD, "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
SETTINGS = [{}, {}, DEAD, {"x-delivery-limit": 1}, {"x-max-length": 5}, {"x-single-active-consumer": True}]
SETTINGS_OF_3_10 = [SAFE, {**SAFE, "x-dead-letter-routing-key": "nowhere"}, {"x-message-ttl": 20}]
SETTINGS_OF_4_3 = [{"x-consumer-timeout": 10}, {"x-delayed-retry-type": "all", "x-delayed-retry-min": 10**7}]
# The statistics lag, and a declaration counts only the ready messages.
COUNT = """[begin Server = amqqueue:get_pid(Q),
    {ok, {_, N}, _} = ra:local_query(Server, fun rabbit_fifo:query_messages_total/1, 60000),
    io:format("~s ~b~n", [element(4, amqqueue:get_name(Q)), N]) end
    || Q <- rabbit_amqqueue:list(), amqqueue:get_type(Q) =:= rabbit_quorum_queue,
       {ok, _, _} <- [ra:process_command(amqqueue:get_pid(Q), {nodedown, none}, 60000)]], ok."""


class Client:
    def __init__(self, connection, name, arguments, rng):
        self.connection, self.name, self.rng = connection, name, rng
        self.may_get = "x-single-active-consumer" not in arguments
        self.open()
        self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum", **arguments})

    def open(self):
        self.channel, self.held = self.connection.channel(), []
        self.channel.confirm_delivery()

    def reopen(self):
        self.channel.close()
        self.open()

    def publish(self, count=None):
        for _ in range(count or self.rng.randint(1, 4)):
            self.channel.basic_publish("", self.name, b"body")

    def consume(self):
        held, tag = self.held, self.rng.choice("ab")
        if tag in self.channel.consumer_tags:
            self.channel.basic_cancel(tag)
            return
        self.channel.basic_qos(prefetch_count=self.rng.choice([1, 3, 100]))
        self.channel.basic_consume(self.name, lambda _, method, *__: held.append(method.delivery_tag),
                                   consumer_tag=tag)

    def get(self):
        auto_ack = self.rng.random() < 0.5
        method = self.may_get and self.channel.basic_get(self.name, auto_ack)[0]
        if method and not auto_ack:
            self.held.append(method.delivery_tag)

    def settle(self):
        self.connection.process_data_events(0.005)
        while self.held and self.rng.random() < 0.85:
            tag = self.held.pop(self.rng.randrange(len(self.held)))
            if self.rng.random() < 0.5:
                self.channel.basic_ack(tag)
            else:
                self.channel.basic_reject(tag, requeue=self.rng.random() < 0.5)

    def purge(self):
        self.channel.queue_purge(self.name)

    def work(self):
        steps = [self.publish, self.consume, self.get, self.settle, self.reopen, self.purge]
        self.publish()
        for step in self.rng.choices(steps, [3, 3, 4, 8, 1, 0.5], k=self.rng.randint(1, 25)):
            step()

    def pass_through(self, count, left):
        """The consumer stays, and holds what is left."""
        publisher = self.connection.channel()
        for _ in range(count):
            publisher.basic_publish("", self.name, bytes(300))
        self.channel.basic_qos(prefetch_count=200)
        for number, (method, _, _) in zip(range(count), self.channel.consume(self.name)):
            if number < count - left:
                self.channel.basic_ack(method.delivery_tag)
        self.channel.queue_declare(self.name, passive=True)


def connect(rabbitmq):
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", rabbitmq.port("n1"), heartbeat=0))


def work(rabbitmq, rng, settings, left):
    connection = connect(rabbitmq)
    connection.channel().queue_declare("dead", durable=True)
    for count in left:
        Client(connection, f"plain-{count}", {}, rng).pass_through(BURST if count < 10 else 10, count)
    for number in range(RANDOM_QUEUES):
        name, arguments = f"random-{number}", settings[number % len(settings)]
        if "x-consumer-timeout" in arguments:
            client = Client(connect(rabbitmq), name, arguments, rng)
            # A timeout can close the channel, and pika fails on a delivery to a cancelled consumer.
            with contextlib.suppress(pika.exceptions.AMQPError):
                client.work()
        else:
            Client(connection, name, arguments, rng).work()
    return connection


@pytest.mark.parametrize("version", ["3.8.19", "3.13.7", "4.2.5", DEBIAN])
def test_no_queue_has_more_messages_than_the_import_says(version):
    print(f"IMPORT_SEED={SEED}")
    rng = random.Random(f"{SEED} {version}")
    settings = SETTINGS + SETTINGS_OF_3_10 * (version != "3.8.19") + SETTINGS_OF_4_3 * (version == DEBIAN)
    with RabbitMQ(version, "raft.wal_max_size_bytes = 2000000", plugins=()) as rabbitmq:
        for end, left in ((rabbitmq.stop, (0, 6, 10)), (rabbitmq.kill, ())):
            connection = work(rabbitmq, rng, settings, left)
            assert connection.is_open
            end()
            assert list(rabbitmq.data.glob("*/quorum/*/*/snapshots/*/snapshot.dat"))
            report = run_import(rabbitmq.data, "--dry-run", code=69)
            table = subprocess.run([f"{build}/warren-import", "--dry-run", rabbitmq.data],
                                   capture_output=True, text=True).stdout
            bounds = {row["name"]: row.get("left_at_most", 0) for row in report["queues"]}
            rabbitmq.start()
            lines = rabbitmq.rabbitmqctl("eval", COUNT).splitlines()[:-1]
            pairs = {name: (int(count), bounds[name]) for name, count in map(str.split, lines)}
            print(pairs)
            assert len(pairs) == RANDOM_QUEUES + 3
            assert {name: pair for name, pair in pairs.items() if pair[1] is None or pair[0] > pair[1]} == {}
            assert [pairs[f"plain-{count}"] for count in (0, 6, 10)] == [(0, 0), (6, 6), (10, 10)]
            assert len(report["refusals"]) == table.count(" at most ") == sum(map(bool, bounds.values()))
