"""A node whose disk failed in an earlier process (store.failed), and one whose disk stalls while it leads (decision 7)."""
import os, time

import pytest

from injection import needs_strace, slow_syncs
from waiting import wait_until
from warren import Publisher, assert_no_confirm, publish_one

pytestmark = pytest.mark.long


def mark(c, node):
    c.do("stop", node)
    with open(os.path.join(c.root, f"{node}/store.failed"), "w") as f:
        f.write("fdatasync: Input/output error")


def test_a_node_with_a_failed_store_neither_votes_nor_gives_up_its_data(cluster):
    """Without a majority of the others it only waits, with all its data."""
    cluster.declare("n1", "failed")
    cluster.lead("failed", "n1")
    mark(cluster, "n3")
    cluster.do("kill", "n2")
    cluster.do("start", "n3")
    wait_until(lambda: "majority" in cluster.waiting_for("n3"), "n3 to say for whom it waits", details=lambda: cluster.waiting_for("n3"))
    assert_no_confirm(cluster, "n1", "failed", 3)
    assert os.path.exists(os.path.join(cluster.root, "n3/store.failed")), "the data was given up before anybody had agreed"


@pytest.mark.keeps_vhost("the test before has left the nodes without a majority")
def test_it_is_replaced_once_the_others_have_a_majority(cluster):
    # As if killed as soon as it remembers that it heals, before the note that begins it.
    cluster.do("kill", "n3")
    with open(os.path.join(cluster.root, "n3/healed"), "w") as f:
        f.write(f"{int(time.time())}\n")
    cluster.do("start", "n3")
    cluster.do("start", "n2")
    cluster.do("await", "n2")
    publish_one(cluster, "n1", "failed")
    cluster.do("await", "n3")
    cluster.ctl("n3", "-q", "await_online_nodes", "3")
    wait_until(lambda: not {"store.failed", "rejoin"} & set(os.listdir(f"{cluster.root}/n3")), "the mark and the note to go")
    cluster.declare("n3", "cured")
    publish_one(cluster, "n3", "cured")


@pytest.mark.keeps_vhost("the disk fails again with the replicas that it has just been given")
def test_it_is_not_replaced_a_second_time_at_once(cluster):
    """A disk that fails at once again is not filled for ever."""
    mark(cluster, "n3")
    cluster.do("start", "n3")
    wait_until(lambda: "has failed again" in cluster.do("logs", "n3").stdout, details="n3 does not say that this is the second time")
    os.remove(os.path.join(cluster.root, "n3/healed"))
    cluster.do("stop", "n3")
    cluster.do("start", "n3")
    cluster.do("await", "n3")
    cluster.ctl("n3", "-q", "await_online_nodes", "3")


@pytest.mark.smoke
@needs_strace
def test_a_leader_whose_disk_stalls_hands_over(cluster):
    cluster.declare("n1", "stall")
    cluster.lead("stall", "n1")
    p = Publisher(cluster, "n2", "stall", rate=200)
    p.start()
    p.await_ready()
    with slow_syncs(cluster, ["n1"], 4):
        wait_until(lambda: cluster.leader("n2", "stall") in ("n2", "n3"), "another node to lead")
    assert cluster.do("logs", "n1").stdout.count("giving up the lead") == 1, "n1's log does not say once that it gave up"
    assert p.drain(), f"{len(p.by_tag)} publishes were never confirmed"
    p.stop()
    assert not p.error, str(p.error)
