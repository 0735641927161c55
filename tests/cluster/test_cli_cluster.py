"""What warrenctl and the log say when nodes are paused, stopped, remote or of the previous release."""
import json
import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")


@pytest.fixture
def healthy(cluster):
    """The shared cluster, with every node running again after the test."""
    yield cluster
    for node in NODES:
        if cluster.do("resume", node, check=False).returncode != 0:
            cluster.do("start", node)
    for node in NODES:
        cluster.do("await", node)
        cluster.ctl(node, "await_online_nodes", 3)


def fill(c, node, queue, count, arguments=None):
    c.declare(node, queue, arguments)
    with c.connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for _ in range(count):
            channel.basic_publish("", queue, b"body")


def queues(c, *args, node="n1"):
    return {row.pop("name"): row for row in c.json(node, "list_queues", "name", "state", "messages", *args)}


def lose_majority(c, how="kill"):
    for node in ("n2", "n3"):
        c.do(how, node)
    wait_until(lambda: c.json("n1", "cluster_status")["running_nodes"] == ["n1@localhost"])


def log_of(c, node):
    return c.do("logs", node).stdout


def test_a_refused_change_never_takes_effect(healthy):
    fill(healthy, "n1", "kept", 3)
    lose_majority(healthy)
    for command in (["purge_queue", "kept"], ["delete_queue", "kept"], ["add_user", "late", "secret"]):
        done = healthy.ctl("n1", "-t", 1, *command, check=False)
        assert done.returncode == 75 and "refused" in done.stderr, done
    for node in ("n2", "n3"):
        healthy.do("start", node)
    for node in ("n2", "n3"):
        healthy.do("await", node)
    fill(healthy, "n1", "kept", 1)
    assert queues(healthy)["kept"]["messages"] == 4
    assert "late" not in healthy.ctl("n1", "list_users").stdout


def test_a_change_sent_to_a_frozen_node_has_an_unknown_outcome(healthy):
    healthy.declare("n1", "frozen")
    healthy.do("pause", "n1")
    done = healthy.ctl("n1", "-t", 0.5, "purge_queue", "frozen", check=False)
    assert done.returncode == 75 and "outcome unknown" in done.stderr and "refused" not in done.stderr


@pytest.mark.parametrize("verb", ["list_connections", "list_channels", "list_consumers"])
def test_a_listing_names_a_node_that_does_not_answer(healthy, verb):
    healthy.do("pause", "n3")
    done = healthy.ctl("n1", verb, "-t", 2, check=False)
    assert done.returncode == 69 and "n3@localhost" in done.stderr


def test_a_stopped_node_leaves_no_gap_in_a_listing(healthy):
    healthy.do("kill", "n3")
    wait_until(lambda: healthy.ctl("n1", "list_connections", check=False).returncode == 0)


def test_a_listing_larger_than_a_frame_is_complete(healthy):
    properties = {"padding": "x" * 3000}
    connections = [healthy.connect("n2", client_properties=properties, heartbeat=0) for _ in range(400)]
    try:
        for through in (["n1"], ["n3", "-n", "n1@localhost"]):
            rows = healthy.json(*through, "list_connections", "client_properties")
            assert sum("x" * 3000 in str(row) for row in rows) == len(connections)
    finally:
        for connection in connections:
            connection.close()


def test_a_queue_without_a_leader_is_down_and_has_no_count(healthy):
    fill(healthy, "n1", "replicated", 2)
    fill(healthy, "n1", "here", 1, {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
    fill(healthy, "n2", "there", 1, {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
    healthy.queue_row("n1", "there")
    assert "here" in queues(healthy, "--local") and "there" not in queues(healthy, "--local")
    lose_majority(healthy)
    wait_until(lambda: queues(healthy)["replicated"] == {"state": "down", "messages": ""})
    assert queues(healthy, "--online") == {"here": {"state": "running", "messages": 1}}
    offline = set(queues(healthy, "--offline"))
    assert {"replicated", "there"} <= offline and "here" not in offline


def test_the_log_and_the_checks_tell_of_a_lost_majority(healthy):
    for i in range(12):
        healthy.declare("n2", f"moving-{i}")
    before = {node: len(log_of(healthy, node)) for node in NODES}

    def await_log(text, nodes=("n1",)):
        wait_until(lambda: any(text in log_of(healthy, n)[before[n]:] for n in nodes), step_s=0.1)
    healthy.queue_row("n1", "moving-11")
    healthy.do("kill", "n2")
    await_log("now leads queue 'moving-", ("n1", "n3"))
    healthy.do("kill", "n3")
    await_log("majority lost: only 1 of 3 voting nodes are reachable; missing: n2@localhost, n3@")
    await_log("queues are unavailable")
    assert healthy.ctl("n1", "check_ready", check=False).returncode == 69
    healthy.do("start", "n2")
    await_log("majority regained")
    wait_until(lambda: healthy.ctl("n1", "check_ready", check=False).returncode == 0)


def test_a_stopping_node_does_not_report_that_the_others_are_gone():
    with Cluster() as c:
        c.declare("n1", "q")
        silent = c.connect("n1")  # The stop waits a second for its answer.
        first, *others = (c.pid(node) for node in NODES)
        os.kill(first, signal.SIGTERM)
        c.await_log("n1", "closing 1 connections")
        for pid in others:
            os.kill(pid, signal.SIGKILL)
        c.await_log("n1", "has stopped")
        del silent
        log = log_of(c, "n1").split("> stopping")[-1]
        assert "majority lost" not in log and "queues are unavailable" not in log


@pytest.mark.smoke
def test_doctor_names_the_command_that_mends_a_finding(healthy):
    def findings():
        done = healthy.ctl("n1", "doctor", "--formatter", "json", check=False)
        return done.returncode, {f["check"]: f["fix"] for f in json.loads(done.stdout)["findings"]}
    healthy.declare("n1", "lonely", {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1})
    healthy.ctl("n2", "drain")
    wait_until(lambda: {"maintenance", "few_replicas"} <= set(findings()[1]))
    for check in ("maintenance", "few_replicas"):
        healthy.ctl("n1", *findings()[1][check].split()[1:])
    unsettled = {"maintenance", "few_replicas", "missing_replicas", "replica_catching_up"}
    wait_until(lambda: not unsettled & set(findings()[1]), details=findings)
    wait_until(lambda: findings()[0] == 0, details=findings)
    healthy.do("kill", "n3")
    wait_until(lambda: {"node_down", "queue_at_risk"} <= set(findings()[1]), details=findings)
    assert findings()[0] == 69


def test_a_node_is_reached_through_its_cluster_port_with_the_secret(healthy, box):
    empty = os.path.join(box.directory, "empty.conf")
    open(empty, "w").close()

    def remote(secret, *args):
        node = f"n2@localhost=127.0.0.1:{healthy.port('n2', 'cluster')}"
        command = [os.path.join(build, "warrenctl"), "--config", empty, "-n", node, "--erlang-cookie", secret]
        return subprocess.run([*command, *args], capture_output=True, text=True, timeout=60)
    wrong = remote("guess", "add_user", "remote", "secret")
    assert wrong.returncode == 69 and "cluster secret" in wrong.stderr
    assert remote("local-cluster", "add_user", "remote", "secret").returncode == 0
    assert 'via warrenctl (127.0.0.1): add_user "remote" (hidden): ok' in log_of(healthy, "n2")
    assert healthy.json("n2", "cluster_status")["disk_nodes"] == [f"{n}@localhost" for n in NODES]
    assert healthy.json("n1", "-n", "n3", "status")["pid"] == healthy.pid("n3")


def test_nodes_of_the_previous_release_ask_and_answer():
    with Cluster(3, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as c:
        new = {"WARREN_BUILD": build}
        c.do("stop", "n1")
        c.do("start", "n1", env=new)
        c.do("await", "n1")
        c.ctl("n1", "await_online_nodes", 3)
        clients = []
        for node in ("n1", "n2"):
            fill(c, node, f"led-by-{node}", 2)
            clients.append(c.connect(node))
        for client, queue in zip(clients, ("led-by-n2", "led-by-n1")):
            client.channel().basic_consume(queue, print)
        for node, env in (("n1", new), ("n1", None), ("n2", new), ("n2", None)):
            def rows(*args):
                return sorted(c.do("ctl", node, "-s", *args, env=env).stdout.splitlines())
            wait_until(lambda: rows("list_queues") == ["led-by-n1\t2", "led-by-n2\t2"])
            assert rows("list_consumers", "queue_name") == ["led-by-n1", "led-by-n2"]
            wait_until(lambda: rows("list_connections", "node") == ["n1@localhost", "n2@localhost"])
            assert rows("list_channels", "consumer_count") == ["1", "1"]
        status = c.do("ctl", "n1", "cluster_status", env=new).stdout
        assert status.count(f"(Warren {c.json('n2', 'status')['warren_version']})") == 2
        assert "n1@localhost" in c.ctl("n2", "-n", "n1@localhost", "quorum_status", "led-by-n1").stdout


@pytest.mark.alone
@pytest.mark.timeout(900)
def test_a_page_of_fifty_thousand_queues():
    count = 50000
    with Cluster(3) as c:
        def declare(k):
            with c.connect(NODES[k % 3], heartbeat=0) as connection:
                channel = connection.channel()
                for i in range(k, count, 30):
                    channel.queue_declare(f"q-{i:05}", durable=True)
        with ThreadPoolExecutor(30) as pool:
            list(pool.map(declare, range(30)))
        fill(c, "n2", "q-31337", 2)
        began = time.monotonic()
        page = c.json("n1", "list_queues", "name", "messages", "leader", "--sort", "messages", "--reverse",
                      "--page", 1)
        print(f"# a sorted page: {time.monotonic() - began:.3f} s")
        assert len(page) == 100 and (page[0]["name"], page[0]["messages"]) == ("q-31337", 2)
        everything = queues(c, node="n3")
        assert len(everything) == count and {q["state"] for q in everything.values()} == {"running"}
