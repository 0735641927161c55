# SPDX-License-Identifier: Apache-2.0
"""Classic queues that change their engine or move, under load and with faults in the middle."""
import contextlib
import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest
from engines import CLASSIC, await_raft, await_solo, placement, set_engine
from http_api import Api, path
from waiting import wait_until
from warren import Consumer, Publisher, check_deliveries

pytestmark = pytest.mark.long
NODES = ["n1", "n2", "n3"]


@contextlib.contextmanager
def running(session):
    session.start()
    try:
        session.await_ready()
        yield session
    finally:
        session.stop()


def start(cluster, node):
    cluster.do("start", node)
    cluster.do("await", node)


def fill(cluster, queue, count, name="b", transient_every=2):
    """Publishes numbered messages, of which some are transient, and waits until the queue has them all."""
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        modes = [pika.BasicProperties(delivery_mode=1), pika.BasicProperties(delivery_mode=2)]
        for number in range(count):
            properties = modes[number % transient_every != 0]
            channel.basic_publish("", queue, f"{name}:{number}:".encode(), properties)
        channel.confirm_delivery()
        channel.basic_publish("", queue, b"last:0:", modes[transient_every != 1])


def more_confirms(publisher):
    before = len(publisher.confirmed)
    wait_until(lambda: len(publisher.confirmed) > before + 20 or publisher.error, "further confirms")
    assert not publisher.error


def drained(cluster, node, queue, publisher, backlog=0):
    """Consumes the queue and checks it: nothing confirmed is lost, and the order is that of publishing."""
    assert publisher.drain()
    with running(Consumer(cluster, node, queue)) as consumer:
        assert consumer.wait_for(publisher.confirmed) and consumer.wait_for(range(backlog), name="b")
    assert not check_deliveries(consumer.got, publisher.confirmed, publisher.next)
    assert [number for name, number, _ in consumer.got if name == "b"] == list(range(backlog))


def test_100000_messages_go_to_raft_survive_their_first_host_and_return_to_solo(cluster):
    backlog = 100_000
    cluster.declare("n1", "big", CLASSIC)
    fill(cluster, "big", backlog)
    with (running(Publisher(cluster, "n2", "big", rate=200)) as publisher,
          running(Consumer(cluster, "n3", "big", prefetch=10, ack=False)) as consumer):
        def acknowledge():
            """Takes the next ten, so that the consumer holds deliveries through every step."""
            count = wait_until(lambda: len(consumer.got) % 10 == 0 and len(consumer.got), "ten deliveries")
            consumer.call(lambda: consumer.channel.basic_ack(consumer.tags[-1], multiple=True))
            wait_until(lambda: len(consumer.got) == count + 10, "the next deliveries")
            more_confirms(publisher)

        acknowledge()
        set_engine(cluster, "big", "raft")
        await_raft(cluster, "big")
        acknowledge()
        cluster.do("kill", "n1")
        acknowledge()
        set_engine(cluster, "big", "solo", "n2")
        assert await_solo(cluster, "big", "n2") != "n1"
        acknowledge()
        start(cluster, "n1")
        assert publisher.drain() and not publisher.nacked

        def consume_quickly():
            consumer.ack, consumer.prefetch = True, 1000
            consumer.channel.basic_ack(consumer.tags[-1], multiple=True)
            consumer.begin()

        (slow,) = consumer.channel.consumer_tags
        consumer.call(lambda: consumer.channel.basic_cancel(slow, lambda _: consume_quickly()))
        assert consumer.wait_for(range(backlog), name="b")
        assert consumer.wait_for(publisher.confirmed) and not consumer.cancelled
    assert not check_deliveries(consumer.got, publisher.confirmed, publisher.next)
    assert not check_deliveries(consumer.got, range(backlog), backlog, name="b")


@pytest.mark.smoke
def test_transient_messages_survive_on_raft_and_end_with_their_node_on_solo_again(cluster):
    cluster.declare("n1", "transient", CLASSIC)
    with running(Consumer(cluster, "n1", "transient")) as consumer:  # These leave holes in the log in memory.
        fill(cluster, "transient", 3000, "gone", transient_every=1)
        assert consumer.wait_for([0], name="last")
    fill(cluster, "transient", 500, transient_every=1)
    set_engine(cluster, "transient", "raft")
    await_raft(cluster, "transient")
    for node in NODES:
        cluster.do("kill", node)
    for node in NODES:
        cluster.do("start", node)
    for node in NODES:
        cluster.do("await", node)

    def ready():
        return Api(cluster).get(path("queues", "/", "transient")).get("messages_ready")

    wait_until(lambda: ready() == 501, "the transient messages")
    set_engine(cluster, "transient", "solo")
    home = await_solo(cluster, "transient")
    Api(cluster).publish("transient", "stays", properties={"delivery_mode": 2})
    cluster.do("stop", home)
    start(cluster, home)
    wait_until(lambda: ready() == 1, "only the persistent message")


def test_policies_and_moves_that_overtake_each_other_end_as_the_last_one_says(cluster):
    rng = random.Random(1)
    cluster.declare("n1", "fickle", CLASSIC)
    fill(cluster, "fickle", 5000)
    api = Api(cluster)
    with running(Publisher(cluster, "n2", "fickle", rate=300)) as publisher, ThreadPoolExecutor() as pool:
        moves = []
        for step in range(24):
            definition = {"consensus-engine": ["raft", "solo"][step % 2]}
            policy = {"pattern": "^fickle$", "definition": definition}
            assert api.request("PUT", path("policies", "/", "fickle"), policy).status in (201, 204)
            if step % 8 == 3:
                node = f"{NODES[step % 3]}@localhost"
                moves.append(pool.submit(cluster.ctl, "n1", "move_queue", "fickle", node))
            time.sleep(rng.choice([0, 0.005, 0.02, 0.08]))
        for move in moves:
            move.result()
        await_solo(cluster, "fickle")
        more_confirms(publisher)
        drained(cluster, "n3", "fickle", publisher, 5000)
        assert not publisher.nacked


def test_a_purge_and_a_deletion_in_the_middle(cluster):
    with cluster.connect("n2") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        cluster.declare("n1", "purged", CLASSIC)
        for engine in ("raft", "solo"):
            fill(cluster, "purged", 5000)
            set_engine(cluster, "purged", engine)
            assert channel.queue_purge("purged").method.message_count == 5001
        channel.basic_publish("", "purged", b"after")
        cluster.ctl("n1", "move_queue", "purged", "n3@localhost")
        assert [message["payload"] for message in Api(cluster).take("purged")] == ["after"]

        fill(cluster, "purged", 5000)
        set_engine(cluster, "purged", "raft")
        assert channel.queue_delete("purged").method.message_count == 5001
        assert channel.queue_declare("purged", durable=True, arguments=CLASSIC).method.message_count == 0
        await_raft(cluster, "purged")


def test_no_dead_letter_is_lost_or_repeated_while_source_and_target_change(cluster):
    cluster.declare("n2", "letters", CLASSIC)
    cluster.declare("n1", "dying", {**CLASSIC, "x-message-ttl": 20, "x-dead-letter-exchange": "",
                                    "x-dead-letter-routing-key": "letters"})
    with running(Publisher(cluster, "n3", "dying", rate=1000)) as publisher:
        for queue in ("dying", "letters"):
            set_engine(cluster, queue, "raft")
            await_raft(cluster, queue)
            set_engine(cluster, queue, "solo")
            await_solo(cluster, queue)
            cluster.ctl("n1", "move_queue", queue, "n3@localhost")
        more_confirms(publisher)
        drained(cluster, "n1", "letters", publisher)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.alone) for n in range(2, 14))])
def test_a_node_is_killed_in_the_middle_of_each_change(cluster, seed):
    rng, queue = random.Random(seed), f"killed-{seed}"
    cluster.declare("n1", queue, CLASSIC)
    fill(cluster, queue, 3000, transient_every=10**9)
    Api(cluster).take(queue, count=1)  # The only transient one.

    def kill_soon(node):
        pid = cluster.pid(node)
        return lambda: (time.sleep(rng.uniform(0, 0.06)), os.kill(pid, signal.SIGKILL))

    def restart(node):
        cluster.do("kill", node, check=False)
        start(cluster, node)

    with running(Publisher(cluster, "n3", queue, rate=300)) as publisher, ThreadPoolExecutor() as pool:
        victim = NODES[seed % 2]
        for engine, settle in [("raft", await_raft), ("solo", await_solo)]:
            kill = kill_soon(victim)
            set_engine(cluster, queue, engine, "n3")
            kill()
            restart(victim)
            settle(cluster, queue, node="n3")
        other = "n2" if await_solo(cluster, queue, "n3") == "n1" else "n1"
        kill = kill_soon(victim)
        move = pool.submit(cluster.ctl, "n3", "move_queue", queue, f"{other}@localhost", check=False)
        wait_until(lambda: move.done() or placement(cluster, queue, "n3")[0] == "raft", "the move",
                   step_s=0.001)
        kill()
        restart(victim)
        move.result()
        cluster.ctl("n3", "move_queue", queue, f"{other}@localhost")
        assert placement(cluster, queue, "n3") == ("solo", [other])
        more_confirms(publisher)
        assert publisher.drain()
        with running(Consumer(cluster, "n3", queue)) as consumer:
            assert consumer.wait_for(publisher.confirmed)
    assert not check_deliveries(consumer.got, publisher.confirmed, publisher.next)
    assert [number for name, number, _ in consumer.got if name == "b"] == list(range(1, 3000))


@pytest.mark.alone
def test_a_move_to_a_node_that_stops_answering_is_taken_back(cluster):
    cluster.declare("n1", "staying", CLASSIC)
    with running(Publisher(cluster, "n1", "staying", rate=100)) as publisher:
        cluster.do("pause", "n3")
        try:
            answer = cluster.ctl("n1", "move_queue", "staying", "n3@localhost", check=False)
            assert answer.returncode != 0 and "not running" in answer.stderr
            assert placement(cluster, "staying") == ("solo", ["n1"])
        finally:
            cluster.do("resume", "n3")
        drained(cluster, "n1", "staying", publisher)
        assert not publisher.nacked
