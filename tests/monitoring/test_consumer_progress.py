"""list_consumers and the HTTP API say what each consumer holds, and when it last acknowledged."""
import time

import pytest

from holders import CASES, HELD, PROTOCOLS_ENV, Stream, filled_queue
from http_api import Api
from waiting import wait_until
from warren import Cluster

COLUMNS = ("messages_unacknowledged", "last_acknowledged_at")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, env=PROTOCOLS_ENV) as running:
        yield running


@pytest.mark.parametrize("holder, kind", CASES)
def test_a_consumer_shows_what_it_holds_and_its_last_acknowledgement(cluster, holder, kind):
    queue = filled_queue(cluster, holder, kind, f"{holder.__name__}-{kind}", HELD)
    held = 0 if holder is Stream else HELD

    def listed():
        rows = cluster.json("n3", "list_consumers", "queue_name", *COLUMNS)
        row, = (row for row in rows if row["queue_name"] == queue)
        return tuple(row[column] for column in COLUMNS)

    def served():
        row, = Api(cluster, "n1").get(f"queues/%2F/{queue}")["consumer_details"]
        return tuple(row.get(column) for column in COLUMNS)

    with holder(cluster, "n2", queue, kind) as consumer:
        assert listed() == (held, "") and served() == (held, None)
        before_ms = time.time() * 1000
        consumer.acknowledge()
        wait_until(lambda: listed()[1], "the acknowledgement")
        for count, at_ms in (listed(), served()):
            assert count == max(held - 1, 0) and before_ms - 1000 <= at_ms <= time.time() * 1000 + 1000
