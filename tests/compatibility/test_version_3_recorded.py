# SPDX-License-Identifier: Apache-2.0
"""The protocol scenarios under compatibility 3, against what RabbitMQ 3.13 answered (record_version_3.py).

different.txt has each line in which Warren answers otherwise, under the reasons that the manual gives.
The texts of errors are those of RabbitMQ 4.3, so only their codes are compared.
"""
import difflib
import re
from pathlib import Path

import pytest

import sandbox
from protocol import EXPECTED, run_all, with_old_places
from version3_scenarios import SCENARIOS_OF_3
from warren import Cluster

pytestmark = pytest.mark.long
HERE = Path(__file__).parent
SECTIONS = re.findall(r"^== (\w+): (.*)\n((?:[-+].*\n)+)", (HERE / "different.txt").read_text(), re.M)


def difference(name, answers):
    path = HERE / "recorded" / f"{name}.txt"
    recorded = (path if path.exists() else Path(EXPECTED, path.name)).read_text().splitlines()
    sides = [[re.sub(r" reply_text=.* class_id=", " class_id=", line) for line in side]
             for side in (with_old_places(name, recorded), answers)]
    return [line for line in list(difflib.unified_diff(*sides, n=0, lineterm=""))[2:] if line[0] in "-+"]


@pytest.fixture(scope="module")
def transcripts():
    with Cluster(3, conf="default_queue_type = classic\n") as cluster:
        cluster.ctl("n1", "update_vhost_metadata", "/", "--compatibility", "3")
        return run_all(cluster.port("n1"), lambda *words: cluster.ctl("n1", "-q", *words),
                       stream_port=cluster.port("n1", "stream"), scenarios=SCENARIOS_OF_3)


@pytest.mark.keeps_vhost("the scenarios run once, side by side, and their recordings name the vhost")
@pytest.mark.parametrize("name", [scenario.__name__ for scenario in SCENARIOS_OF_3])
def test_warren_answers_as_rabbitmq_3_did(transcripts, name):
    known = [line for scenario, _, lines in SECTIONS if scenario == name for line in lines.splitlines()]
    assert difference(name, transcripts[name]) == known


def test_the_manual_gives_the_reason_for_each_difference():
    page = Path(sandbox.TOP, "docs", "reference", "compatibility.md").read_text()
    reasons = {reason for _, some, _ in SECTIONS for reason in some.split("; ")}
    assert reasons and [reason for reason in reasons if f"\n| {reason} |" not in page] == []
