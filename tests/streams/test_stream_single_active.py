"""Single active consumer when nodes die, fall silent or restart."""
import random

import pytest

from stream_client import Chunk, Code, ConsumerUpdate
from stream_testing import NODES, connect, new_stream
from waiting import wait_until
from warren import Cluster

GROUP = {"single-active-consumer": "true", "name": "app"}


def join(cluster, node, stream):
    client = connect(cluster, node)
    assert client.subscribe(0, stream, properties=GROUP) == Code.OK
    return client


def expect_update(client, is_active):
    update = client.wait(ConsumerUpdate)
    assert update.is_active == is_active
    client.answer_update(update)


def states(cluster, node, stream):
    result = cluster.ctl(node, "-q", "list_stream_group_consumers", "--stream", stream, "--reference", "app",
                         "state", "--no-table-headers", check=False)
    return result.stdout.splitlines() if result.returncode == 0 else []


@pytest.fixture
def stream(cluster):
    with connect(cluster) as client:
        name = new_stream(client)
        client.write(0, 0, [b"message"])
    return name


# Whichever node leads the metadata store and the stream is among the victims.
@pytest.mark.parametrize("victim", NODES)
def test_the_next_oldest_consumer_takes_over_from_a_killed_node(cluster, stream, victim):
    others = [node for node in NODES if node != victim]
    with (join(cluster, victim, stream) as active, join(cluster, others[0], stream) as second,
          join(cluster, others[1], stream) as third):
        expect_update(active, True)
        cluster.do("kill", victim)
        try:
            expect_update(second, True)
            assert second.wait(Chunk).bodies() == [b"message"]
            assert third.poll() is None
        finally:
            cluster.do("start", victim)
            cluster.do("await", victim)
        wait_until(lambda: states(cluster, victim, stream) == ["active (connected)", "waiting (connected)"])


def test_the_active_consumer_is_not_disturbed_when_another_node_dies(cluster, stream):
    with join(cluster, "n2", stream) as active, join(cluster, "n1", stream):
        expect_update(active, True)
        active.wait(Chunk)
        cluster.do("kill", "n1")
        try:
            active.declare_publisher(0, stream)
            active.write(0, 0, [b"after"])
            assert active.wait(Chunk).bodies() == [b"after"]
            wait_until(lambda: states(cluster, "n3", stream) == ["active (connected)"])
            assert active.poll(ConsumerUpdate) is None
        finally:
            cluster.do("start", "n1")
            cluster.do("await", "n1")


def test_two_consumers_are_never_active_at_once_while_members_come_and_go(cluster):
    with connect(cluster) as client:
        assert client.create_super_stream("churn", ["c0", "c1", "c2"], ["0", "1", "2"]) == Code.OK
    rng = random.Random(19)
    members, active, unanswered = [], set(), {}

    def take_updates():
        for member in members:
            if update := member.poll(ConsumerUpdate, timeout=0.001):
                unanswered[member] = update
                if update.is_active:
                    active.add(member)
                assert len(active) <= 1

    def answer(member):
        update = unanswered.pop(member)
        if not update.is_active:
            active.discard(member)
        member.answer_update(update)

    for _ in range(200):
        step = rng.random()
        if step < 0.3 and len(members) < 6:
            members.append(connect(cluster, rng.choice(NODES)))
            assert members[-1].subscribe(0, "c2", properties=GROUP | {"super-stream": "churn"}) == Code.OK
        elif step < 0.5 and len(members) > 1:
            leaving = members.pop(rng.randrange(len(members)))
            active.discard(leaving)
            unanswered.pop(leaving, None)
            leaving.drop()
        elif unanswered:
            answer(next(iter(unanswered)))
        take_updates()

    def has_settled():
        take_updates()
        for member in list(unanswered):
            answer(member)
        return active == {members[2 % len(members)]}

    wait_until(has_settled)
    for member in members:
        member.drop()


def replace_silent_consumer(cluster, stream, while_silent):
    with join(cluster, "n3", stream) as silent, join(cluster, "n2", stream) as waiting:
        expect_update(silent, True)
        cluster.do("pause", "n3")
        try:
            while_silent(waiting)
            expect_update(waiting, True)
        finally:
            cluster.do("resume", "n3")
        expect_update(silent, False)
        wait_until(lambda: states(cluster, "n3", stream) == ["active (connected)", "waiting (connected)"])
        waiting.unsubscribe(0)
        expect_update(silent, True)


def test_an_operator_can_replace_a_consumer_on_a_silent_node(cluster, stream):
    def activate(waiting):
        wait_until(lambda: states(cluster, "n2", stream) == ["active (disconnected)", "waiting (connected)"])
        assert waiting.poll() is None
        cluster.ctl("n2", "activate_stream_consumer", "--stream", stream, "--reference", "app")

    replace_silent_consumer(cluster, stream, activate)


@pytest.mark.long
def test_a_silent_node_loses_its_consumer_after_the_timeout_and_a_restart_ends_the_group():
    with Cluster(3, conf="consumer_disconnected_timeout = 1000\n") as impatient:
        with connect(impatient) as client:
            name = new_stream(client)
        replace_silent_consumer(impatient, name, lambda _: None)
        with join(impatient, "n1", name) as before:
            expect_update(before, True)
            for action in ("kill", "start", "await"):
                for node in NODES:
                    impatient.do(action, node)
        with join(impatient, "n2", name) as after:
            expect_update(after, True)
