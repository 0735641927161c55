"""A slow disk or thread makes an answer late, and not wrong."""
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

import amqp10
from amqp10_client import Client
from filter_cases import FIRST
from metrics import fetch
from waiting import wait_until
from warren import Cluster, compile_injector


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return compile_injector("slow_calls", tmp_path_factory.mktemp("injector"))


@pytest.fixture
def slowed(library, tmp_path):
    return {"WARREN_WRAP": f"env LD_PRELOAD={library} SLOW_CALLS={tmp_path}"}


@pytest.fixture
def behind(own_cluster, slowed, tmp_path):
    """Gives a block after which n2 has not yet applied the changes that were made in it."""
    own_cluster.do("stop", "n2")
    own_cluster.declare("n1", "first")  # Another node leads the metadata store now.
    own_cluster.do("start", "n2", env=slowed)
    for node in ("n2", "n1", "n3"):
        own_cluster.do("await", node)
        own_cluster.ctl(node, "await_online_nodes", 3)

    @contextmanager
    def block():
        (tmp_path / "fdatasync").touch()
        yield
        (tmp_path / "fdatasync").unlink()

    return block


def test_a_drain_waits_for_the_first_read_of_a_stream(slowed, tmp_path):
    with Cluster(1, env=slowed) as node:
        node.declare("n1", "cold", {"x-queue-type": "stream"})
        with Client(node.port("n1")).open().begin() as c:
            assert c.publish(c.sender("/queues/cold"), amqp10.message(b"stored")).name == "accepted"
        for verb in ("stop", "start", "await"):
            node.do(verb, "n1")
        with Client(node.port("n1")).open().begin() as c:
            assert c.drain(c.receiver("/queues/cold"), 0, 5)[0] == []
            (tmp_path / "pread").touch()
            assert len(c.drain(c.receiver("/queues/cold", FIRST), 0, 5)[0]) == 1
        assert (tmp_path / "pread").stat().st_size == 1, "nothing was read from the disk"


def test_await_startup_waits_for_the_http_ports(slowed, tmp_path):
    (tmp_path / "listen").touch()
    with Cluster(1, env=slowed) as node:
        assert fetch(node.port("n1", "prometheus"), "/metrics")[0] == 200
        assert fetch(node.port("n1", "http"), "/")[0] == 200
    assert (tmp_path / "listen").stat().st_size == 1


def test_rebalance_waits_for_the_elections_that_it_starts(slowed, tmp_path):
    with Cluster(3, env=slowed) as cluster, ThreadPoolExecutor() as pool:
        for queue in "abc":
            cluster.declare("n1", queue)
            cluster.lead(queue, "n1")
        for node in ("n2", "n3"):
            cluster.queue_row(node, "c")
        slow = tmp_path / "fdatasync"
        time.sleep(1)  # The syncs of the declarations end.
        slow.touch()
        answer = pool.submit(cluster.json, "n1", "rebalance", "quorum")
        wait_until(lambda: slow.stat().st_size or answer.done(), "a slow sync")
        time.sleep(0.1)
        slow.unlink()
        assert sum(row["Number of quorum queues"] for row in answer.result()["value"]) == 3


def test_a_node_that_is_behind_changes_the_members_of_a_new_queue(own_cluster, behind):
    for queue, words in (("added", ("add_member", "added", "n3@localhost")),
                         ("grown", ("grow", "n3@localhost", "all", "--queue-pattern", "grown"))):
        with behind():
            own_cluster.declare("n1", queue, {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
        own_cluster.ctl("n2", *words)
        wait_until(lambda: "n3@localhost" in own_cluster.queue_row("n1", queue, "members")["members"])


def test_a_node_that_is_behind_names_a_new_queue_of_the_node_that_it_forgets(own_cluster, behind):
    with behind():
        own_cluster.declare("n3", "only-there", {"x-queue-type": "classic"})
    own_cluster.do("kill", "n3")
    wait_until(lambda: "n3@localhost" not in own_cluster.json("n2", "cluster_status")["running_nodes"])
    forgotten = own_cluster.ctl("n2", "forget_cluster_node", "n3@localhost", check=False)
    assert forgotten.returncode == 69 and "only-there" in forgotten.stderr


def test_a_node_that_is_behind_finds_the_new_queue_that_a_verb_names(own_cluster, behind):
    commands = {
        "quorum": ["purge_queue {}", "browse {}", "delete_messages {} --all", "move_messages first {} --all",
                   "redrive {}", "pause_queue {}", "resume_queue {}", "quorum_status {}", "peek {} 1",
                   "list_message_groups {}", "reclaim_quorum_memory {}", "list_policies_that_match {}",
                   "transfer_leadership {} n1@localhost"],
        "classic": ["cancel_sync_queue {}"],
        "stream": ["stream_status {}", "list_stream_tracking {}", "reset_offset --stream {} --reference r"]}
    refusals = {"peek": "does not have a message at that position", "reset_offset": "no stored offset"}

    def run(line):
        words = line.split()
        done = own_cluster.ctl("n2", *words, check=words[0] not in refusals)
        assert refusals.get(words[0], "") in done.stderr

    for kind, lines in commands.items():
        with behind():
            own_cluster.declare("n1", kind, {"x-queue-type": kind})
        with ThreadPoolExecutor(len(lines)) as pool:
            list(pool.map(run, [line.format(kind) for line in lines]))
