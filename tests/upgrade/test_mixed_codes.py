"""Decisions that depend on the cause of a failure, between 0.8.0, which sends no codes, and this release."""
import re
from pathlib import Path

import pytest

from doctor import await_finding
from every_type import start
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, build, release_build, top

pytestmark = pytest.mark.long


@pytest.fixture(params=["among the previous release", "among this release"])
def mixed(request):
    """Node n3 runs another release than n1 and n2."""
    previous = release_build(PREVIOUS_RELEASE)
    with Cluster(3, env={"WARREN_BUILD": previous}) as cluster:
        cluster.ctl("n1", "set_global_parameter", "warren_hold_level", "true")  # Also once n3 is forgotten.
        cluster.env["WARREN_BUILD"] = build
        for node in ["n3"] if request.param == "among the previous release" else ["n1", "n2"]:
            cluster.do("stop", node)
            start(cluster, node)
        yield cluster


def test_a_removal_that_the_leader_has_not_tried_is_shown_as_refused(mixed):
    mixed.declare("n1", "orders", {"x-queue-type": "quorum"})
    mixed.lead("orders", "n1")
    mixed.do("stop", "n2")
    wait_until(lambda: "n2@localhost" not in mixed.json("n1", "cluster_status")["running_nodes"],
               "n2 to be down")
    done = mixed.ctl("n3", "delete_member", "orders", "n3@localhost", check=False)
    assert done.returncode == 75 and "would be no majority. Nothing was changed." in done.stderr


def test_a_forgotten_node_learns_why_it_is_refused(mixed):
    mixed.do("pause", "n3")
    wait_until(lambda: mixed.ctl("n1", "forget_cluster_node", "n3@localhost", check=False).returncode == 0,
               "n3 to be forgotten")
    mixed.do("resume", "n3")
    assert "move its data directory" in await_finding(mixed, "node_forgotten", "n3")["fix"]


def test_the_previous_release_has_the_texts_that_stand_for_codes():
    source = Path(top, "node/mgmt/previous_texts.c").read_text()
    starts = re.findall(r'\{"\w+", "([^"]+)", ERROR_CODE_', source)
    program = Path(release_build(PREVIOUS_RELEASE), "warren").read_bytes()
    assert starts and [text for text in starts if text.encode() not in program] == []
