"""Heartbeats stop when a node's workers hang, and do not wait behind management requests."""
import contextlib
import json
import socket
import subprocess
import time

import pytest

from turns import TURN_MAX_MS, longest_turn, now_ms
from waiting import wait_until
from warren import Cluster, top


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("hang")


@pytest.fixture(scope="module")
def nodes(directory):
    """Three nodes. The workers of n1 can be made to hang."""
    library = directory / "hang.so"
    source = f"{top}/tests/fault/hang.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    with Cluster(3, "warren.workers = 1\n") as cluster:
        cluster.do("stop", "n1")
        cluster.do("start", "n1", env={"WARREN_WRAP": f"env LD_PRELOAD={library} HANG_FILE={directory}/hang"})
        cluster.do("await", "n1")
        yield cluster


@contextlib.contextmanager
def hanging(directory):
    path = directory / "hang"
    path.touch()
    try:
        wait_until(lambda: path.stat().st_size > 0, "the worker to hang")
        yield
    finally:
        path.unlink()


def is_running(cluster, node):
    return f"{node}@localhost" in cluster.json("n2", "cluster_status")["running_nodes"]


def test_a_node_whose_workers_hang_is_suspected_and_its_queue_fails_over(nodes, directory):
    nodes.declare("n1", "orders")
    nodes.lead("orders", "n1", limit_s=60)
    with hanging(directory):
        wait_until(lambda: not is_running(nodes, "n1"), "n1 to be suspected")
        wait_until(lambda: nodes.leader("n2", "orders") in ("n2", "n3"), "a new leader")
    wait_until(lambda: is_running(nodes, "n1"), "n1 to be back")


def longest_turn_of_a_burst(cluster, directory):
    """Lets requests of a few milliseconds each pile up, so that the worker finds them all at once."""
    exchange = json.dumps({"name": "x", "type": "direct", "arguments": {"a": [0] * 99000}})
    request = json.dumps({"verb": "put_exchange", "body": exchange, "options": {"timeout": "60"}}) + "\n"
    since_ms = now_ms()
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(22)]
        with hanging(directory):
            for client in clients:
                client.connect(f"{cluster.root}/n1/control.sock")
                client.sendall(request.encode())
            time.sleep(1)  # The last ones are being parsed. If they come late, the burst is only smaller.
        answers = [stack.enter_context(client.makefile("rb")).readline() for client in clients]
    errors = [json.loads(answer)["error"] for answer in answers]
    if not all("smaller than 512 KiB" in error for error in errors):
        return float("inf"), errors  # The node was still without a majority.
    return longest_turn(cluster, since_ms, ["n1"])


def test_a_burst_of_requests_is_spread_over_many_turns(nodes, directory):
    """Each turn handles heartbeats and votes. A busy machine can inflate a turn, but not every time."""
    for _ in range(5):
        cpu_ms, where = longest_turn_of_a_burst(nodes, directory)
        if cpu_ms <= TURN_MAX_MS:
            return
    pytest.fail(f"a turn took {cpu_ms} ms on {where}")
