"""amqplib (npm) against three nodes, of which one is killed: promises and confirm channels."""
import json

import pytest

from commands import run

pytestmark = [pytest.mark.long, pytest.mark.keeps_vhost("the tests read the results of one run")]
NUMBERS = list(range(2000))


@pytest.fixture(scope="module")
def seen(cluster):
    urls = [f"amqp://guest:guest@127.0.0.1:{cluster.port(node)}" for node in ("n1", "n3")]
    return json.loads(run("node", "tests/amqp09/amqplib_client.js", *urls, cluster.pid("n2"), timeout=180))


def test_every_publish_is_confirmed_while_a_node_is_killed(seen):
    assert sorted(seen["confirmed"]) == NUMBERS


def test_every_confirmed_message_is_delivered(seen):
    assert sorted({number for number, _ in seen["got"]}) == NUMBERS


def test_deliveries_are_in_order_and_a_repeat_has_the_flag(seen):
    fresh = [number for number, is_redelivered in seen["got"] if not is_redelivered]
    assert fresh == sorted(set(fresh))


def test_a_missing_queue_is_channel_error_404(seen):
    assert seen["code"] == 404


def test_the_connection_lives_on_after_a_channel_error(seen):
    assert seen["afterwards"]["queue"] == "lib"
