"""Heartbeats stop when a node's workers hang, and do not wait behind management requests."""
import contextlib
import json
import os
import socket
import subprocess
import time

import pytest

from sandbox import CC
from turns import no_stall
from waiting import wait_until
from warren import Cluster, top


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("hang")


@contextlib.contextmanager
def cluster_that_can_hang(size, directory, timeout="infinity"):
    """The workers of n1 can be made to hang."""
    library = directory / "hang.so"
    source = f"{top}/tests/fault/hang.c"
    subprocess.run([*CC, "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    with Cluster(size, f"warren.workers = 1\nwarren.hung_worker_timeout = {timeout}\n") as cluster:
        cluster.do("stop", "n1")
        cluster.do("start", "n1", env={"WARREN_WRAP": f"env LD_PRELOAD={library} HANG_FILE={directory}/hang"})
        cluster.do("await", "n1")
        yield cluster


@pytest.fixture
def nodes(directory):
    with cluster_that_can_hang(3, directory) as cluster:
        yield cluster


@pytest.fixture
def lone(directory):
    """A node without peers still has its majority after it has hung."""
    with cluster_that_can_hang(1, directory) as cluster:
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


@pytest.mark.long
def test_a_node_whose_worker_stays_hung_exits_and_keeps_its_messages(directory):
    with cluster_that_can_hang(1, directory, timeout=10000) as node:
        node.declare("n1", "orders")
        with node.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.basic_publish("", "orders", b"kept")
        pid = node.pid("n1")
        with hanging(directory):
            node.await_log("n1", "the thread worker-0 has not run for 10 s, so the node exits")
            wait_until(lambda: not os.path.exists(f"/proc/{pid}/exe"), "the process to end")
        node.do("start", "n1")
        node.do("await", "n1")
        with node.connect("n1") as connection:
            assert connection.channel().basic_get("orders", auto_ack=True)[2] == b"kept"


def test_a_burst_of_requests_is_spread_over_many_turns(lone, directory):
    """Requests of a few milliseconds each pile up, so that the worker finds them all at once."""
    exchange = json.dumps({"name": "x", "type": "direct", "arguments": {"a": [0] * 99000}})
    request = json.dumps({"verb": "put_exchange", "body": exchange, "options": {"timeout": "60"}}) + "\n"
    with no_stall(lone), contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(22)]
        with hanging(directory):
            for client in clients:
                client.connect(f"{lone.root}/n1/control.sock")
                client.sendall(request.encode())
            time.sleep(1)  # The last ones are being parsed. If they come late, the burst is only smaller.
        answers = [stack.enter_context(client.makefile("rb")).readline() for client in clients]
    assert all("smaller than 512 KiB" in json.loads(answer)["error"] for answer in answers), answers
