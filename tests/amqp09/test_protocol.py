# SPDX-License-Identifier: Apache-2.0
"""Every protocol scenario against a three-node cluster, frame by frame as RabbitMQ 4.3 answered them.

The transcripts in expected/ were written by `diff_rabbitmq.py --store` from the real broker. Scenarios leave out what
Warren does otherwise on purpose (node/protocol/amqp09/README.md).
"""
import difflib, os

import pytest

from protocol import EXPECTED, SCENARIOS, run_all, with_old_places


@pytest.fixture(scope="module")
def transcripts(cluster):
    return run_all(cluster.port("n1"), lambda *words: cluster.ctl("n1", "-q", *words), stream_port=cluster.port("n1", "stream"))


@pytest.mark.keeps_vhost("the scenarios run once, side by side, and their recordings name the vhost")
@pytest.mark.parametrize("name", [scenario.__name__ for scenario in SCENARIOS])
def test_warren_answers_as_rabbitmq_did(transcripts, name):
    with open(os.path.join(EXPECTED, name + ".txt")) as f:
        # The recordings are of 4.3, and Warren announces 4.4.
        wanted = f.read().replace("'version'] RabbitMQ 4.3.", "'version'] RabbitMQ 4.4.").splitlines()
    wanted = with_old_places(name, wanted)
    if difference := list(difflib.unified_diff(wanted, transcripts[name], "RabbitMQ", "Warren", n=4, lineterm="")):
        pytest.fail("\n".join(difference), pytrace=False)


def test_every_recorded_transcript_has_its_scenario():
    assert sorted(os.listdir(EXPECTED)) == sorted(scenario.__name__ + ".txt" for scenario in SCENARIOS)
