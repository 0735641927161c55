"""A node takes the name that the list of peers has for its host, and rabbit@HOST finds a node."""
import os
import re
import subprocess
from contextlib import ExitStack

import pytest

from lone_node import Node, round_trip
from named_host import Host, listing
from rabbitmq_tools import Tools
from waiting import wait_until


def test_one_file_that_lists_rabbit_at_each_host_forms_the_cluster(box):
    with ExitStack() as stack:
        hosts = {f"rabbit@host{i}": stack.enter_context(Host(box, f"host{i}")) for i in (1, 2, 3)}
        for host in hosts.values():
            host.configure(listing({name: peer.cluster_port for name, peer in hosts.items()}))
            host.launch()
        for name, host in hosts.items():
            host.await_log(f"starting node {name} ")
        for name, host in hosts.items():
            host.wait().ctl("await_online_nodes", "3")
            assert host.json("-n", "rabbit", "status")["node"] == name
        assert hosts["rabbit@host1"].json("-n", "rabbit@host3", "status")["node"] == "rabbit@host3"


@pytest.mark.parametrize("host, nodename, listed, taken", [
    ("h1.example.com", None, "rabbit@h1 rabbit@h2", "rabbit@h1"),
    ("h1", None, "mq@H1.example.com mq@h10.example.com", "mq@H1.example.com"),
    ("h1.a.com", None, "rabbit@h1.b.com rabbit@h1.a.com", "rabbit@h1.a.com"),
    ("h1.example.com", "rabbit", "rabbit@h1 hare@h1", "rabbit@h1"),
    ("h1", None, "rabbit@localhost", "rabbit@localhost"),
    ("h1", None, "rabbit@127.0.0.1 rabbit@h2", "rabbit@127.0.0.1"),
    ("h4", None, "rabbit@h1 rabbit@h2", None),
    ("h1", None, "a@h1 b@h1", None),
])
def test_the_listed_name_must_be_the_only_one_for_the_host(box, host, nodename, listed, taken):
    node = Host(box, host)
    node.configure(listing({name: box.spare_port() for name in listed.split()})
                   + (f"nodename = {nodename}\n" if nodename else ""))
    done = node.run("--check-config")
    assert done.returncode == 0
    assert re.findall(r"^nodename = (\S+)", done.stdout, re.M) == [taken] * bool(taken)
    assert ("this node is warren@h1, which is not in the list" in done.stderr) == (listed == "a@h1 b@h1")


def test_a_node_keeps_its_name_when_its_host_lacks_the_listed_address(box):
    with Host(box, "host1") as node:
        name = "rabbit@127.0.0.9"  # No interface has this address.
        peers = listing({name: node.cluster_port})
        node.configure(f"{peers}nodename = {name}\n")
        node.launch().await_log(f"node {name} is up")
        node.stop()
        node.configure(peers)
        assert re.findall(r"^nodename = (\S+)", node.run("--check-config").stdout, re.M) == [name]


def test_the_name_outlives_the_list_until_the_node_is_reset(box):
    with Host(box, "host1") as node:
        node.configure(listing({"rabbit@host1": node.cluster_port}))
        node.launch().await_log("starting node rabbit@host1 ")
        node.wait().stop()
        node.configure("")
        assert node.start().json("status")["node"] == "rabbit@host1"
        for verb in ("stop_app", "reset", "start_app"):
            node.ctl(verb)
        assert node.json("status")["node"] == "warren@host1"


@pytest.mark.parametrize("name", ["rabbit", "rabbit@localhost"])
def test_rabbit_is_the_local_node_whatever_its_name(box, name):
    with Node(box).start() as node:
        tools = Tools(node.directory, node.conf)
        assert "solo@localhost" in tools.run("rabbitmqctl", "-n", name, "status").stdout
        assert "solo@localhost" in node.ctl("-n", name, "status").stdout
        assert node.ctl("-n", "hare", "status", check=False).returncode == 69


def test_rabbit_is_not_the_local_node_if_a_stopped_node_has_that_name(box):
    with Host(box, "host1") as node:
        node.start()
        os.mkdir(f"{node.data}/rabbit@host1")
        assert node.ctl("-n", "rabbit", "stop", check=False).returncode == 69
        node.ctl("ping")


def test_a_script_clusters_unnamed_nodes_by_the_names_of_rabbitmq(box):
    with Host(box, "host1") as first, Host(box, "host2") as second:
        for node in (first, second):
            node.configure("warren.cluster_secret = secret\n")
            node.launch()
        address = f"rabbit@host1=127.0.0.1:{first.cluster_port}"
        first.wait()
        assert second.wait().json("-n", address, "status")["node"] == "warren@host1"
        second.ctl("join_cluster", address)
        first.ctl("await_online_nodes", "2")
        with first.connect() as connection:
            round_trip(connection)
        assert second.json("-n", "rabbit@host2", "status")["node"] == "warren@host2"
        wait_until(lambda: first.ctl("transfer_leadership", "round-trip", "rabbit@host2",
                                     check=False).returncode == 0, "the transfer")
        socket = f"{first.data}/warren@host1/control.sock"
        assert first.json("--socket", socket, "-n", "rabbit@host2", "status")["node"] == "warren@host2"


def test_the_server_takes_the_command_of_a_container_as_its_first_argument(box):
    node = Node(box)
    program, *options = node.command("--check-config")
    subprocess.run([program, "rabbitmq-server", *options], check=True, capture_output=True, timeout=60)


def test_rabbitmq_server_detaches_and_writes_its_pid_file(box):
    with Node(box, "log.dir = " + box.directory + "\n") as node:
        pid_file, link = f"{node.directory}/pid", f"{node.directory}/rabbitmq-server"
        os.symlink(node.command()[0], link)
        tools = Tools(node.directory, node.conf, {"RABBITMQ_PID_FILE": pid_file, "HOME": node.directory})
        try:
            subprocess.run([link, "-detached"], env=tools.env, check=True, capture_output=True, timeout=60)
            tools.run("rabbitmqctl", "wait", pid_file, "--timeout", 120)
            with open(pid_file) as f:
                pid = int(f.read())
            for verb in ("stop_app", "start_app"):
                tools.run("rabbitmqctl", verb)
            assert f"OS PID: {pid}\n" in node.ctl("status").stdout and os.getsid(pid) == pid
            wait_until(lambda: "is up" in node.ctl("log_tail").stdout, "the log file")
        finally:
            tools.run("rabbitmqctl", "stop", pid_file, "--idempotent", "--timeout", 120)
        assert not os.path.exists(pid_file)
