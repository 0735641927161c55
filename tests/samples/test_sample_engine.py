"""The engine of adding-a-consensus-engine.md commits when every voter has an entry, and the tools know that.

Each test has a queue on it, "every", beside one on Raft, "most", which has the same members.
"""
import os
import re
from pathlib import Path

import pika
import pytest

from doctor import await_finding, await_no_problems
from reshaping import QUORUM, at, forget, members, publish, read
from waiting import wait_until
from warren import Cluster, Publisher

TOP = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("WARREN_BUILD", TOP / "build"))
UNANIMOUS = {**QUORUM, "x-consensus-engine": "unanimous"}
THREE = ["n1", "n2", "n3"]


def sample_cluster(nodes):
    return Cluster(nodes, env={"WARREN_BUILD": str(BUILD / "samples")})


def declare_both(c):
    for queue, arguments in (("every", UNANIMOUS), ("most", QUORUM)):
        c.declare("n1", queue, arguments)
        publish(c, "n1", queue, range(5))


@pytest.fixture
def three():
    with sample_cluster(3) as c:
        declare_both(c)
        yield c


def names(queue_set):
    return [queue["name"] for queue in queue_set["queues"]]


def queues_of(finding):
    return [subject["name"] for subject in finding["objects"]]


def test_the_shipped_program_lacks_the_engine():
    for program in ("warren", "warrenctl"):
        assert b"unanimous" not in (BUILD / program).read_bytes()
    with Cluster(1) as c, pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406.*unanimous"):
        c.declare("n1", "every", UNANIMOUS)


def test_no_file_of_the_product_names_the_engine():
    sources = [path for name in ("consensus", "metastore", "node") for path in (TOP / name).rglob("*")]
    assert [path for path in sources if path.is_file() and b"unanimous" in path.read_bytes()] == []


def test_the_page_shows_the_sample_as_it_is():
    page = (TOP / "docs/internals/adding-a-consensus-engine.md").read_text()
    files = ("unanimous/unanimous.c", "samples.h")
    sources = "".join((TOP / "tests/samples" / name).read_text() for name in files)
    blocks = re.findall(r"```c\n(.*?)```", page, re.S)
    assert blocks and [block for block in blocks if block not in sources] == []


def test_a_policy_puts_new_quorum_queues_on_the_engine_for_good():
    with sample_cluster(1) as c:
        c.declare("n1", "before", QUORUM)
        c.ctl("n1", "set_policy", "--apply-to", "quorum_queues", "p", ".",
              '{"consensus-engine": "unanimous"}')
        c.declare("n1", "after", QUORUM)
        c.ctl("n1", "clear_policy", "p")
        for step in ("stop", "start", "await"):
            c.do(step, "n1")
        publish(c, "n1", "after", [0])
        engines = {row["name"]: row["engine"] for row in c.json("n1", "list_queues", "name", "engine")}
        assert engines == {"before": "raft", "after": "unanimous"}
        for kind in ("classic", "stream"):
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="does not fit"):
                c.declare("n1", kind, {**UNANIMOUS, "x-queue-type": kind})


def test_with_all_nodes_up_each_is_needed(three):
    rows = three.json("n2", "list_queues", "name", "engine", "state")
    assert {row["name"]: (row["engine"], row["state"]) for row in rows} == {
        "every": ("unanimous", "running"), "most": ("raft", "running")}
    assert len(three.json("n2", "quorum_status", "every")) == 3
    found = three.json("n1", "cluster_map")
    assert names(found["unavailable"]) == []
    assert [names(node["loss_stops"]) for node in found["nodes"]] == [["every"]] * 3
    for node in THREE:
        for verb in (["check_if_node_is_quorum_critical"],
                     ["await_online_quorum_plus_one", "--timeout", "0"]):
            done = three.ctl(node, *verb, check=False)
            assert done.returncode == 69 and re.findall(r"(\w+) in virtual host", done.stderr) == ["every"]
    three.ctl("n1", "delete_queue", "every")
    wait_until(lambda: three.ctl("n1", "check_if_node_is_quorum_critical", check=False).returncode == 0,
               "the check to pass without that queue")


def test_doctor_advises_three_replicas_only_where_they_help():
    with sample_cluster(3) as c:
        for queue, arguments in (("every", UNANIMOUS), ("most", QUORUM)):
            c.declare("n1", queue, {**arguments, "x-quorum-initial-group-size": 2})
        assert queues_of(await_finding(c, "few_replicas")) == ["most"]


def test_with_one_node_down_the_queue_stands_still_and_is_reported(three):
    three.do("kill", "n3")
    waiting = Publisher(three, "n1", "every", limit=1)
    waiting.start()
    waiting.await_ready()
    assert queues_of(await_finding(three, "queue_down")) == ["every"]
    assert queues_of(await_finding(three, "queue_at_risk")) == ["most"]
    assert names(three.json("n1", "cluster_map")["unavailable"]) == ["every"]
    publish(three, "n1", "most", [5])
    assert waiting.confirmed == []

    three.do("start", "n3")
    three.do("await", "n3")
    wait_until(lambda: waiting.confirmed == [0], "the confirm that needed n3")
    waiting.stop()
    assert read(three, "n3", "every", 4, False) == list("01234")
    await_no_problems(three)


def test_after_the_loss_of_one_node_the_queue_is_recovered_whole(three):
    three.do("kill", "n3")
    refused = forget(three, "n1", "n3")
    assert refused.returncode != 0 and "every" in refused.stderr
    assert forget(three, "n1", "n3", "--force").returncode == 0
    assert queues_of(await_finding(three, "queue_needs_recovery")) == ["every"]
    done = three.ctl("n1", "recover_queue", "every")
    assert "No confirmed message is lost" in done.stderr
    assert read(three, "n2", "every", 4, False) == list("01234")


def test_the_planner_moves_a_replica_only_while_every_voter_is_up():
    with sample_cluster(4) as c:
        c.do("stop", "n4")
        declare_both(c)
        assert members(c) == {"every": set(THREE), "most": set(THREE)}
        c.do("start", "n4")
        c.do("await", "n4")
        c.do("stop", "n3")

        def most_has_moved():
            said = c.ctl("n1", "decommission", at("n2"), "--timeout", "2", check=False).stderr
            return "1 wait for a node that is down" in said and members(c)["most"] == {"n1", "n3", "n4"}

        wait_until(most_has_moved, "only the queue on Raft to move")
        assert members(c)["every"] == set(THREE)
        c.do("start", "n3")
        c.do("await", "n3")
        c.ctl("n1", "decommission", at("n2"))
        assert members(c)["every"] == {"n1", "n3", "n4"}
        assert read(c, "n4", "every", 4, False) == list("01234")
