"""What a node must not assume about its host, and how it finds peers by name."""
import contextlib
import json
import os
import re
from pathlib import Path

import pika
import pytest

from lone_node import Node, round_trip, with_mounts
from waiting import wait_until


def test_a_node_runs_under_an_address_space_limit(box):
    if "WARREN_SANITIZED" in os.environ:
        pytest.skip("sanitizers reserve terabytes of address space")
    with Node(box, wrap=["prlimit", f"--as={2 << 30}"]) as node:
        round_trip(node.start().connect())


def test_a_full_metadata_store_does_not_blame_the_disk(box):
    if "WARREN_SANITIZED" in os.environ:
        pytest.skip("sanitizers reserve terabytes of address space")
    with Node(box, wrap=["prlimit", f"--as={2 << 30}"]).start() as node:  # The store may have 64 MiB.
        channel = node.connect().channel()
        with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="has reached its size limit"):
            for i in range(2000):
                channel.exchange_declare(f"e{i}", durable=True, arguments={"padding": "x" * 60000})
        node.connect().channel().exchange_delete("e0")


def test_the_parents_of_new_directories_are_synced(box):
    node = Node(box)
    trace = os.path.join(node.directory, "trace")
    node.wrap = ["strace", "-D", "-f", "-y", "-e", "trace=mkdir,mkdirat,fsync", "-o", trace]
    node.data = os.path.join(node.directory, "a", "b")
    node.configure(f"warren.data_dir = {node.data}\n")
    with node:
        node.start()
    with open(trace) as f:
        calls = f.read()
    for made in (os.path.dirname(node.data), node.data, os.path.join(node.data, "meta")):
        after = calls[calls.index(f'"{made}"'):]
        assert re.search(rf"fsync\(\d+<{re.escape(os.path.realpath(os.path.dirname(made)))}>", after), made


def test_a_node_restarts_in_a_deep_directory(box):
    with Node(box) as node:
        node.data = os.path.join(node.directory, "d" * 200)
        node.configure(f"warren.data_dir = {node.data}\n")
        assert node.start().stop() == 0
        round_trip(node.start().connect())


@contextlib.contextmanager
def named_hosts(box, tmp_path, hosts, conf, secret="s"):
    """A node on 127.0.0.2 and up for each host name. They all resolve names with tmp_path/hosts."""
    (tmp_path / "host.conf").write_text("multi on\n")
    (tmp_path / "nsswitch.conf").write_text("hosts: files\n")
    wrap = with_mounts({tmp_path / name: f"/etc/{name}" for name in ("hosts", "host.conf", "nsswitch.conf")})
    port = box.spare_port()
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Node(box, name=f"mq@{host}", wrap=wrap)) for host in hosts]
        for i, node in enumerate(nodes):
            node.basics = re.sub(r"warren.cluster.listener.*\n", "", node.basics)
            node.configure(f"{conf}warren.cluster_secret = {secret}\n"
                           f"distribution.listener.port_range.min = {port}\n"
                           f"distribution.listener.interface = 127.0.0.{i + 2}\n")
        yield nodes


def write_hosts(tmp_path, hosts, listed=0):
    """The first `listed` hosts also have the name all.test."""
    lines = [f"127.0.0.{i + 2} {host} {'all.test' if i < listed else ''}\n" for i, host in enumerate(hosts)]
    (tmp_path / "hosts").write_text("".join(lines))


def members(node, count):
    node.wait().ctl("await_online_nodes", str(count))
    return sorted(json.loads(node.ctl("cluster_status", "--formatter", "json").stdout)["running_nodes"])


DNS = "cluster_formation.peer_discovery_backend = dns\ncluster_formation.dns.hostname = all.test\n"


def test_nodes_wait_for_dns_and_form_one_cluster(box, tmp_path):
    hosts = ["a.test", "b.test", "c.test"]
    write_hosts(tmp_path, hosts, listed=1)
    with named_hosts(box, tmp_path, hosts, DNS + "cluster_formation.target_cluster_size_hint = 2\n") as nodes:
        nodes[0].launch().await_log("it lists 1 of 2 nodes (cluster_formation.target_cluster_size_hint)")
        write_hosts(tmp_path, hosts, listed=2)
        nodes[0].await_log("mq@b.test")
        write_hosts(tmp_path, hosts, listed=3)  # The first node now holds an outdated list.
        nodes[1].launch()
        nodes[2].launch()
        assert members(nodes[0], 3) == [node.name for node in nodes]


@pytest.mark.parametrize("hint", ["", "cluster_formation.target_cluster_size_hint = 2\n"])
def test_pods_form_one_cluster_by_ordinal(box, tmp_path, hint):
    hosts = [f"mq-{i}.nodes.default" for i in range(3)]
    write_hosts(tmp_path, hosts)
    conf = "cluster_formation.peer_discovery_backend = k8s\n" + hint
    with named_hosts(box, tmp_path, hosts, conf) as nodes:
        for node in reversed(nodes):
            node.launch()
        assert members(nodes[2], 3) == [node.name for node in nodes]


PODS = "cluster_formation.peer_discovery_backend = k8s\ncluster_formation.target_cluster_size_hint = 3\n"


def test_a_pod_is_reached_although_the_others_have_its_old_address(box, tmp_path):
    """The third pod moves to 127.0.0.1, from which every connection over loopback comes."""
    hosts = [f"mq-{i}.nodes.default" for i in range(3)]
    write_hosts(tmp_path, hosts)
    with named_hosts(box, tmp_path, hosts, PODS + "warren.cluster.tls.auth = secret\n", "s" * 32) as nodes:
        for node in nodes:
            node.launch()
        assert len(members(nodes[2], 3)) == 3 and nodes[2].stop() == 0
        conf = Path(nodes[2].conf)
        conf.write_text(conf.read_text().replace("interface = 127.0.0.4", "interface = 127.0.0.1"))
        assert len(members(nodes[2].launch(), 3)) == 3
        round_trip(nodes[2].connect())


def test_doctor_names_the_size_hint_that_a_single_pod_waits_for(box, tmp_path):
    hosts = ["mq-0.nodes.default"]
    write_hosts(tmp_path, hosts)
    with named_hosts(box, tmp_path, hosts, PODS) as (node,):
        node.launch().await_log("waiting for ")
        wait_until(lambda: "target_cluster_size_hint" in node.ctl("doctor", check=False).stdout, "the advice",
                   details=lambda: node.ctl("doctor", check=False))
        node.stop()
        path = Path(node.conf)
        path.write_text(path.read_text().replace("size_hint = 3", "size_hint = 1"))
        round_trip(node.start().connect())


def test_commands_take_the_name_of_a_pod(box, tmp_path):
    hosts = [f"mq-{i}.nodes.default" for i in range(4)]
    write_hosts(tmp_path, hosts)
    with named_hosts(box, tmp_path, hosts, PODS) as nodes:
        for node in nodes:
            node.launch()
        members(nodes[0], 4)
        ctl = nodes[0].ctl
        ctl("publish", "q", "body", "--declare", "--queue-type", "classic")
        for name in ("mq-1", "mq@mq-2", "mq-3.nodes"):
            ctl("move_queue", "q", name)
        for name in ("mq", "mq-", "mq-3.no", "other@mq-3", "mq-4", "m" * 250):
            assert "is not a member" in ctl("decommission", name, check=False).stderr, name
        assert ctl("decommission", "m" * 5000, check=False).returncode == 64
        said = ctl("decommission", "mq-3", "--formatter", "json").stdout
        assert "mq@mq-3.nodes.default has left" in said and "replicas" in said and "systemctl" not in said
        assert "already" in ctl("decommission", "mq-3", "--formatter", "json").stdout
        assert members(nodes[0], 3) == [node.name for node in nodes[:3]]
        # The kubelet starts it again, and its stop hook must not wait for the cluster that it has left.
        nodes[3].process.wait(60)
        nodes[3].launch().await_log("refuses this node")
        nodes[3].ctl("drain", "--when-safe", "-t", "20")
