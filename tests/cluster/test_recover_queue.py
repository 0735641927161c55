"""Queues and streams whose majority is gone for good wait for recover_queue, which brings them back."""

import pika
import pytest
from doctor import await_finding, run_line
from engines import await_raft, await_solo, set_engine
from http_api import Api
from reshaping import (
    CLASSIC,
    QUORUM,
    STREAM_OF_THREE,
    at,
    await_members,
    declare_on,
    forget,
    give_up_disk,
    members,
    publish,
    read,
    replace,
)
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
BOTH = pytest.mark.parametrize("arguments", [QUORUM, STREAM_OF_THREE], ids=["quorum", "stream"])


def texts(numbers):
    return [str(n) for n in numbers]


def replace_majority(c, *nodes):
    """The last of these disks may have messages that no other has, so it must be given up."""
    replace(c, *nodes[:-1])
    c.do("wipe", nodes[-1])
    give_up_disk(c, nodes[-1])


def lose_majority_with_n1_behind(c, arguments):
    """Leaves 100 messages on n1, and 200 on n2 and n3, which are killed. Returns with n1 running."""
    declare_on(c, "q", arguments, ["n1", "n2", "n3"])
    publish(c, "n1", "q", range(100))
    c.do("stop", "n1")
    publish(c, "n2", "q", range(100, 200))
    c.do("kill", "n2")
    c.do("kill", "n3")
    c.do("start", "n1")
    c.do("await", "n1")


@pytest.mark.smoke
def test_a_quorum_queue_comes_back_from_its_last_replica():
    with Cluster(5) as c:
        declare_on(c, "q", QUORUM, ["n1", "n2", "n3"])
        publish(c, "n1", "q", range(100))
        held = c.connect("n4")
        channel = held.channel()
        assert channel.basic_get("q")[2] == b"0"
        healthy = c.ctl("n4", "recover_queue", "q", check=False)
        assert "still has a majority" in healthy.stderr
        c.do("kill", "n2")
        c.do("kill", "n3")
        replace(c, "n2")
        early = c.ctl("n4", "recover_queue", "q", check=False)
        assert early.returncode == 69
        assert f"{at('n3')} could still return" in early.stderr
        replace_majority(c, "n3")
        assert "recover_queue" in await_finding(c, "queue_needs_recovery", "n4")["command"]

        assert f"from the replica on {at('n1')}" in c.ctl("n4", "recover_queue", "q", "--dry-run").stdout
        assert members(c)["q"] == {"n1"}
        done = c.ctl("n4", "recover_queue", "q")
        assert "holds 100 messages" in done.stdout
        assert "may be lost" in done.stderr
        method, _, body = channel.basic_get("q")
        assert (body, method.redelivered) == (b"0", True)
        held.close()
        await_members(c, "q", {"n1", "n2", "n3"})
        c.do("kill", "n1")
        publish(c, "n5", "q", [100])
        assert sorted(read(c, "n5", "q", 100, is_stream=False), key=int) == texts(range(101))


def test_a_stream_whose_survivor_is_behind_waits_for_the_command():
    with Cluster(5) as c:
        lose_majority_with_n1_behind(c, STREAM_OF_THREE)
        replace_majority(c, "n2", "n3")
        wait_until(lambda: c.leader("n4", "q") or "recover_queue" in c.do("logs", "n1").stdout, "a verdict")
        assert not c.leader("n4", "q")
        assert "recover_queue" in c.ctl("n4", "restart_stream", "q", check=False).stderr

        done = c.ctl("n4", "recover_queue", "q")
        assert "holds 100 messages" in done.stdout
        assert "may be lost" in done.stderr
        await_members(c, "q", {"n1", "n2", "n3"})
        c.do("kill", "n1")
        publish(c, "n5", "q", ["new"])
        assert read(c, "n3", "q", "new", is_stream=True) == [*texts(range(100)), "new"]


@BOTH
def test_a_forgotten_replica_that_reappears_neither_serves_nor_votes(arguments):
    with Cluster(5) as c:
        lose_majority_with_n1_behind(c, arguments)
        assert forget(c, "n1", "n2", "--force").returncode == 0
        assert "--force" in forget(c, "n1", "n3").stderr
        assert "'q' in vhost '/'" in forget(c, "n1", "n3", "--force").stderr
        c.ctl("n1", "recover_queue", "q")
        await_members(c, "q", {"n1", "n4", "n5"})
        for node in ("n2", "n3"):
            c.do("start", node)
        wait_until(lambda: "was forgotten" in c.do("logs", "n2").stdout, "n2 to be refused")
        with pytest.raises(pika.exceptions.AMQPConnectionError):
            c.connect("n2")
        c.do("kill", "n1")
        c.do("start", "n1")
        c.do("await", "n1")
        publish(c, "n1", "q", ["new"])
        assert read(c, "n4", "q", "new", arguments is not QUORUM) == [*texts(range(100)), "new"]


@BOTH
@pytest.mark.alone
def test_the_most_complete_of_several_survivors_is_chosen(arguments):
    with Cluster(7) as c:
        declare_on(c, "q", arguments, ["n1", "n2", "n3", "n4", "n5"])
        publish(c, "n1", "q", range(50))
        c.do("stop", "n1")
        publish(c, "n2", "q", range(50, 100))
        c.do("stop", "n2")
        for node in ("n3", "n4", "n5"):
            c.do("wipe", node)
        for node in ("n1", "n2"):
            c.do("start", node)
        c.do("await", "n1")
        replace_majority(c, "n3", "n4", "n5")
        assert c.json("n6", "recover_queue", "q")["survivor"] == at("n2")
        await_members(c, "q", {"n1", "n2", "n3", "n4", "n5"})
        assert read(c, "n1", "q", 99, arguments is not QUORUM) == texts(range(100))


def test_a_classic_queue_on_raft_comes_back_with_its_priorities_and_can_return_to_solo():
    with Cluster(5) as c:
        c.declare("n1", "q", {**CLASSIC, "x-max-priority": 5})
        set_engine(c, "q", "raft")
        await_raft(c, "q")
        publish(c, "n1", "q", range(20))
        Api(c).publish("q", "urgent", properties={"priority": 5})
        wait_until(lambda: len({row["Last Applied"] for row in c.json("n1", "quorum_status", "q")}) == 1,
                   "every replica to have all messages")
        lost = sorted(members(c)["q"] - {"n1"})
        for node in lost:
            c.do("kill", node)
        for node in lost:
            assert forget(c, "n1", node, "--force").returncode == 0
        finding = await_finding(c, "queue_needs_recovery")
        set_engine(c, "q", "solo")  # This cannot take effect without a majority, and must not hinder.
        assert run_line(c, "n1", finding["command"])
        assert await_solo(c, "q") == "n1"
        set_engine(c, "q", "raft")
        await_raft(c, "q")
        assert read(c, "n1", "q", 19, is_stream=False) == ["urgent", *texts(range(20))]


def test_a_queue_without_replicas_is_refused_by_name():
    with Cluster(1) as c:
        c.declare("n1", "single", CLASSIC)
        assert "'single' is not replicated" in c.ctl("n1", "recover_queue", "single", check=False).stderr
        assert "'absent' was not found" in c.ctl("n1", "recover_queue", "absent", check=False).stderr
