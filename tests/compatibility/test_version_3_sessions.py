# SPDX-License-Identifier: Apache-2.0
"""AMQP 1.0, MQTT and STOMP under compatibility 3, against what RabbitMQ 3.13 answered (record_version_3.py).

different_sessions.txt has Warren's other answers, under the reasons that the manual gives. Those in which
MQTT differs from every version are in tests/mqtt.
"""
import re
from pathlib import Path

import pytest

import sandbox
import version3_amqp10
from version3_sessions import SESSIONS, Site, play, stomp_queues
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
HERE = Path(__file__).parent
DIFFERENT = HERE / "different_sessions.txt"


def read_answers(*paths):
    lines = [line for path in paths for line in path.read_text().splitlines()]
    return dict(line.split(" -> ") for line in lines if " -> " in line)


@pytest.fixture(scope="module")
def node():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as cluster:
        yield cluster


@pytest.mark.parametrize("session", SESSIONS, ids=lambda session: session.__name__)
def test_warren_answers_as_rabbitmq_3_did(node, session):
    recorded = read_answers(HERE / "recorded" / "sessions" / f"{session.__name__}.txt")
    different = read_answers(HERE.parent / "mqtt" / "mqtt_different.txt", DIFFERENT)
    assert play(node, session) == {case: different.get(case, answer) for case, answer in recorded.items()}


def test_the_manual_gives_the_reason_for_each_difference():
    page = Path(sandbox.TOP, "docs", "reference", "compatibility.md").read_text()
    reasons = re.findall(r"^# (.*)", DIFFERENT.read_text(), re.M)
    assert reasons and [reason for reason in reasons if f"\n| {reason} |" not in page] == []
    recorded = read_answers(*HERE.glob("recorded/sessions/*.txt"))
    assert [case for case, answer in read_answers(DIFFERENT).items() if recorded[case] == answer] == []


@pytest.mark.parametrize("session, behaviours", [
    (version3_amqp10.amqp10_addresses, {"amqp10_default_queue_type"}),
    (version3_amqp10.amqp10_settle_modes, {"amqp10_lenient_transfers"}),
    (version3_amqp10.amqp10_stream_offsets, {"amqp10_plain_offsets"}),
    (version3_amqp10.amqp10_and_amqp_0_9_1, {"amqp10_subjects", "amqp10_reply_addresses"}),
    (stomp_queues, {"stomp_shared_topic_queues"}),
])
def test_the_report_has_what_a_session_relied_on(node, session, behaviours):
    with Site(node, f"reported-{session.__name__}") as site:
        list(session(site))
        report = f"compatibility-report/{site.vhost}"
        wait_until(lambda: behaviours <= {row["behaviour"] for row in site.api.get(report)}, str(behaviours))
