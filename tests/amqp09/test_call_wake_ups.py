"""A call by direct reply-to wakes the caller's worker for its request and its reply, and for nothing else."""
import re
from pathlib import Path

import pytest

from raw_client import login
from warren import Cluster

REPLY_TO = "amq.rabbitmq.reply-to"
WORKERS, REQUESTS = 4, 200


def waits_by_worker(pid):
    statuses = [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/status")]
    return {int(name[1]): int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", status, re.M)[1])
            for status in statuses if (name := re.match(r"Name:\s+worker-(\d+)", status))}


@pytest.fixture(scope="module")
def node():
    with Cluster(1, f"warren.workers = {WORKERS}") as cluster:
        yield cluster


def test_the_queue_does_not_wake_the_worker_of_a_caller(node):
    """Each request is taken through a connection of another worker, so nothing else wakes the caller's."""
    node.declare("n1", "calls", {"x-queue-type": "classic"})
    server, *callers = [login(node, "n1") for _ in range(WORKERS)]
    assert server.call(1, "basic.consume", queue="calls", no_ack=True).name == "basic.consume-ok"
    pid, wake_ups = node.pid("n1"), []
    for caller in callers:
        assert caller.call(1, "basic.consume", queue=REPLY_TO, no_ack=True).name == "basic.consume-ok"
        caller.publish("", "calls", b"first", {"reply_to": REPLY_TO})
        worker = int(server.recv().props[3:][len(REPLY_TO) + 9:][:2], 16)  # The address names it.
        before = waits_by_worker(pid)[worker]
        for _ in range(REQUESTS):
            caller.publish("", "calls", b"request", {"reply_to": REPLY_TO})
            assert server.recv().body == b"request"
        wake_ups.append((waits_by_worker(pid)[worker] - before) / REQUESTS)
    assert sorted(wake_ups)[1] < 1.5, wake_ups  # One of the three may share its worker with the queue.
