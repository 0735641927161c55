"""The promises of docs/operating/runbook.md, in the page's order, for every queue type that each one covers.

Other files cover these: freeing a full disk (test_full_volumes.py, test_split_disks.py), a damaged log on a
single node (test_force_boot.py), a disk that fails twice (test_bad_disk.py), a stalled disk
(test_guarantees.py) and doctor (../monitoring/test_doctor.py).
"""
import shutil
import struct
import time
from pathlib import Path

import pytest

from every_type import NODES, REPLICATED, TYPES, Queues, start
from injection import injected, thread_named
from probe import BLOCKED, CONFIRMED, REFUSED, SILENT
from raw_client import login
from reshaping import give_up_disk
from volumes import SMALL_WAL, on_volumes
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
SILENCE_S = 3
CONF = SMALL_WAL + f"disk_free_limit.absolute = 2MB\nconsumer_disconnected_timeout = {SILENCE_S * 1000}\n"
INITIAL_SYNC = "check_if_new_quorum_queue_replicas_have_finished_initial_sync"


@pytest.fixture
def cluster():
    with Cluster(3, CONF) as running:
        yield running


def succeeds(cluster, node, *command):
    return cluster.ctl(node, *command, check=False).returncode == 0


def node_id(cluster, node):
    try:
        return struct.unpack_from("<I", Path(cluster.root, node, "identity").read_bytes(), 40)[0]
    except FileNotFoundError:
        return 0


def copy_data(cluster, node):
    shutil.copytree(Path(cluster.root, node), Path(cluster.root, f"copy-{node}"),
                    ignore=shutil.ignore_patterns("control.sock"))


def restore_data(cluster, node):
    shutil.rmtree(Path(cluster.root, node))
    Path(cluster.root, f"copy-{node}").rename(Path(cluster.root, node))


# ---- A node is down ----

@pytest.mark.smoke
def test_a_node_that_was_down_catches_up_and_gets_leaders_again(cluster):
    several = [Queues(cluster) for _ in range(3)]
    cluster.do("kill", "n1")
    for queues in several:
        assert queues.attempt("n2") == {"quorum": CONFIRMED, "classic": REFUSED, "stream": CONFIRMED}
    start(cluster, "n1")
    for queues in several:
        queues.await_replicas("n1")
    cluster.ctl("n2", "rebalance", "all")
    for kind in REPLICATED:
        wait_until(lambda: "n1@localhost" in [queues.column("n2", kind, "leader") for queues in several],
                   f"a {kind} leader on n1")
    for queues in several:
        queues.check("n1")


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_messages_that_a_lost_nodes_consumers_held_return(cluster, fault):
    queues = Queues(cluster)
    holder, other = login(cluster, "n3"), login(cluster, "n2")
    for kind in ("quorum", "classic"):
        assert holder.call(1, "basic.get", queue=queues[kind]).name == "basic.get-ok"
    began = time.monotonic()
    cluster.do(fault, "n3")
    for kind in ("quorum", "classic"):
        def take():
            answer = other.call(1, "basic.get", queue=queues[kind])
            return answer.name == "basic.get-ok" and answer
        got = wait_until(take, f"the message of the {kind} queue")
        assert got.redelivered and got.body == queues.sent[kind][0]
        assert fault == "kill" or time.monotonic() - began >= SILENCE_S


# ---- Replace a dead host ----

def test_a_replaced_host_can_carry_the_queues_once_the_cluster_has_settled(cluster):
    queues = Queues(cluster)
    cluster.do("wipe", "n1")
    queues.publish("n2", REPLICATED)
    give_up_disk(cluster, "n1")
    wait_until(lambda: succeeds(cluster, "n1", "ping"), "the command socket")
    cluster.ctl("n1", "await_settled")
    cluster.ctl("n1", INITIAL_SYNC)
    cluster.do("kill", "n2")
    queues.sent["classic"].clear()
    queues.publish("n1")
    queues.check("n1")


@pytest.mark.parametrize("kind", REPLICATED)
def test_the_check_fails_until_the_new_replica_exists_and_votes(kind):
    with Cluster(5, CONF) as cluster:
        size = "x-quorum-initial-group-size" if kind == "quorum" else "x-initial-cluster-size"
        cluster.declare("n1", "orders", {"x-queue-type": kind, size: 3})
        members = [name.split("@")[0] for name in cluster.json("n1", "list_queues", "members")[0]["members"]]
        replaced, absent = [node for node in members if node != "n1"]
        cluster.do("kill", absent)
        cluster.do("wipe", replaced)
        start(cluster, replaced)
        failed = cluster.ctl(replaced, INITIAL_SYNC, check=False)
        assert failed.returncode == 69 and "orders" in failed.stdout + failed.stderr
        start(cluster, absent)
        wait_until(lambda: succeeds(cluster, replaced, INITIAL_SYNC), "the initial sync")


# ---- The majority is lost ----

def test_work_resumes_with_the_second_node_and_a_waiting_node_says_so(cluster):
    queues = Queues(cluster, "n3")
    for node in NODES:
        cluster.do("kill", node)
    cluster.do("start", "n3")
    reason = wait_until(lambda: "not here" in (text := cluster.waiting_for("n3")) and text, "n3's reason")
    cluster.await_log("n3", reason)
    start(cluster, "n2")
    cluster.do("await", "n3")
    queues.publish("n2")
    queues.check("n2")


def test_empty_nodes_cannot_stand_in_but_one_survivor_can_be_forced_to_go_on(cluster):
    queues, elsewhere = Queues(cluster), Queues(cluster, "n2")
    for node in ("n2", "n3"):
        cluster.do("wipe", node)
    for node in ("n2", "n3"):
        cluster.do("start", node)
    assert queues.attempt("n1", REPLICATED, limit_s=1) == {"quorum": SILENT, "stream": SILENT}
    wait_until(lambda: cluster.waiting_for("n2") and cluster.waiting_for("n3"), "their reasons")
    for node in NODES:
        cluster.do("kill", node)
    cluster.ctl("n1", "force_boot")
    start(cluster, "n1")
    queues.publish("n1")
    queues.check("n1")
    elsewhere.publish("n1", REPLICATED)
    elsewhere.check("n1", REPLICATED)
    wait_until(lambda: elsewhere["classic"] not in cluster.ctl("n1", "list_queues", "name").stdout,
               "the end of the lost node's classic queue")


# ---- The disk is full, and the memory alarm ----

def await_blocked(queues, node):
    for kind in TYPES:
        wait_until(lambda: queues.attempt(node, [kind]) == {kind: BLOCKED}, f"a blocked {kind} publisher")


def test_a_full_disk_blocks_publishers_everywhere_and_consumers_go_on(cluster):
    with on_volumes(cluster, ["n1"], 64) as volumes:
        queues = Queues(cluster)
        volumes["n1"].fill()
        await_blocked(queues, "n2")
        wait_until(lambda: "n1@localhost" in cluster.ctl("n3", "alarms").stdout, "the alarm on n3")
        cluster.do("kill", "n1")
        start(cluster, "n1")
        volumes["n1"].fill()
        await_blocked(queues, "n3")
        queues.check("n1")
        volumes["n1"].unfill()
        queues.publish("n2")
        queues.check("n3")


@pytest.mark.parametrize("raising, lowering", [
    (["set_disk_free_limit", "1000000GB"], ["set_disk_free_limit", "1MB"]),
    (["set_vm_memory_high_watermark", "absolute", "1MB"], None),
], ids=["disk", "memory"])
def test_an_alarm_follows_its_limit_which_lasts_until_the_next_restart(cluster, raising, lowering):
    queues = Queues(cluster)
    cluster.ctl("n3", *raising)
    await_blocked(queues, "n2")
    queues.check("n2")
    if lowering:
        cluster.ctl("n3", *lowering)
    else:
        cluster.do("stop", "n3")
        start(cluster, "n3")
    queues.publish("n2")
    queues.check("n3")


# ---- A disk failed, or a file is damaged ----

def await_replacement(cluster, node, queues, old_id):
    """The node waits for as long as it has a classic queue, whose only copy it would give up."""
    wait_until(lambda: "has no other replica" in cluster.waiting_for(node), "the node's reason")
    assert "delete" not in cluster.waiting_for(node)
    assert list(Path(cluster.root, node, "wal").glob("wal-*")) and node_id(cluster, node) == old_id
    queues.publish("n2", REPLICATED)
    cluster.ctl("n2", "delete_queue", queues["classic"])
    wait_until(lambda: node_id(cluster, node) > old_id, "the node's new identity")
    cluster.do("await", node)
    queues.await_replicas(node)
    queues.check(node, REPLICATED)


@pytest.mark.parametrize("thread, kind", [("wal", "classic"), ("stream-write", "stream")])
def test_a_node_stops_at_a_failed_write_and_is_then_replaced(cluster, thread, kind):
    queues = Queues(cluster)
    old_id = node_id(cluster, "n1")

    def has_ended():
        queues.attempt("n2", [kind])
        return cluster.do("pid", "n1", check=False).returncode != 0

    with injected([thread_named(cluster.pid("n1"), thread)], "pwritev,pwritev2,pwrite64", "error=EIO"):
        wait_until(has_ended, "the end of n1")
    cluster.do("kill", "n1")
    assert Path(cluster.root, "n1", "store.failed").exists()
    cluster.do("start", "n1")
    await_replacement(cluster, "n1", queues, old_id)


def test_damaged_replicas_are_rebuilt_from_the_others(cluster):
    queues = Queues(cluster, "n2")
    damaged = queues.sent["quorum"][0], queues.sent["stream"][0]
    queues.publish("n2")
    queues.await_replicas("n2")
    cluster.do("stop", "n1")
    flipped = 0
    for pattern in ("wal/wal-*", "streams/*/*.segment"):
        for path in Path(cluster.root, "n1").glob(pattern):
            data = path.read_bytes()
            for body in damaged:
                flipped += body in data
                data = data.replace(body, body.upper())
            path.write_bytes(data)
    assert flipped == 2
    start(cluster, "n1")
    queues.check("n1", ["stream"])
    wait_until(lambda: any(damaged[1] in path.read_bytes()
                           for path in Path(cluster.root, "n1").glob("streams/*/*.segment")), "the repair")
    queues.await_replicas("n2")
    cluster.lead(queues["quorum"], "n1", 60)
    queues.check("n1")


# ---- A data directory was restored from a copy ----

def test_a_node_that_is_restored_alone_is_replaced(cluster):
    queues = Queues(cluster)
    old_id = node_id(cluster, "n1")
    cluster.do("stop", "n1")
    copy_data(cluster, "n1")
    for _ in range(2):
        start(cluster, "n1")
        queues.publish("n1")
        cluster.do("stop", "n1")
    restore_data(cluster, "n1")
    cluster.do("start", "n1")
    await_replacement(cluster, "n1", queues, old_id)


def test_copies_of_all_stopped_nodes_bring_the_whole_cluster_back(cluster):
    queues = Queues(cluster)
    cluster.do("stop-all")
    for node in NODES:
        copy_data(cluster, node)
    start(cluster, *NODES)
    saved = {kind: list(sent) for kind, sent in queues.sent.items()}
    queues.publish("n2")
    cluster.do("stop-all")
    for node in NODES:
        restore_data(cluster, node)
    start(cluster, *NODES)
    queues.sent = saved
    queues.publish("n2")
    for kind in TYPES:
        wait_until(lambda: queues.column("n3", kind, "messages") == 2, f"the count of the {kind}")
    queues.check("n3")
