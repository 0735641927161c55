"""Management answers that need many frames, also between this version and the previous release."""
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from http_api import Api
from metrics import Scrape
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long
CONSUMERS, PADDING = 20, "x" * 100_000  # Each node's answer is larger than its smallest share of memory.


def add_consumers(connection):
    channel = connection.channel()
    queue = channel.queue_declare("", exclusive=True).method.queue
    for _ in range(CONSUMERS):
        channel.basic_consume(queue, print, arguments={"padding": PADDING})


def paddings(cluster, node):
    rows = Api(cluster, node).get("consumers?columns=arguments")
    return [row["arguments"].get("padding") for row in rows].count(PADDING)


def test_long_answers_arrive_whole_in_both_directions_when_memory_is_short():
    with Cluster(2, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as mixed, ExitStack() as stack:
        mixed.do("stop", "n1")
        for verb in ("start", "await"):
            mixed.do(verb, "n1", env={"WARREN_BUILD": build})
        for node in ("n1", "n2"):
            add_consumers(stack.enter_context(mixed.connect(node, heartbeat=0)))
        mixed.ctl("n1", "set_vm_memory_high_watermark", "absolute", "1MB")

        def whole(node):  # On a busy machine a listing may give up on the other node.
            return wait_until(lambda: paddings(mixed, node) == 2 * CONSUMERS, f"all consumers through {node}")

        with ThreadPoolExecutor() as pool:
            assert all(pool.map(whole, ["n1", "n2", "n2", "n2"]))

        def held():
            scrape = Scrape(mixed.port("n1", "prometheus"))
            return set(scrape.values("warren_memory_share_used_bytes", kind="management"))

        wait_until(lambda: held() == {0}, "the answers to be released")


def test_an_answer_that_came_too_late_does_not_keep_later_requests_waiting():
    """If it did, every other listing would time out and leave a late answer of its own."""
    with Cluster(2) as cluster, cluster.connect("n1", heartbeat=0) as connection:
        add_consumers(connection)
        cluster.ctl("n1", "set_vm_memory_high_watermark", "absolute", "1MB")
        pid = cluster.pid("n1")
        os.kill(pid, signal.SIGSTOP)
        try:
            assert cluster.ctl("n2", "list_consumers", "--timeout", "1", check=False).returncode != 0
        finally:
            os.kill(pid, signal.SIGCONT)
        wait_until(lambda: all(paddings(cluster, "n2") == CONSUMERS for _ in range(3)),
                   "three whole listings in a row")
