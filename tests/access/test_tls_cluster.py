"""Mutual TLS between nodes and for warrenctl, and the rolling changes to TLS and to a new secret."""
import contextlib
import os
import signal
import socket
import subprocess

import pytest

from certificates import Identity
from lone_node import Node, round_trip
from warren import QUORUM, build

PREFIX = "warren.cluster.tls"


@pytest.fixture
def ca(tmp_path):
    return Identity(str(tmp_path), "ca")


@contextlib.contextmanager
def listed_nodes(box, count):
    """Nodes that list each other and have not been started."""
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Node(box, name=f"n{i}@localhost")) for i in range(1, count + 1)]
        peers = "".join(f"warren.peer_address.{n.name} = 127.0.0.1:{n.cluster_port}\n" for n in nodes)
        for node in nodes:
            node.basics += f"{peers}warren.cluster_secret = tls-test\n"
        yield nodes


def test_a_running_cluster_moves_to_tls_one_node_at_a_time(box, ca):
    with listed_nodes(box, 3) as nodes:
        for node in nodes:
            node.configure("")
            node.launch()
        sent = []

        def publish(via):
            with via.wait().connect() as connection:
                channel = connection.channel()
                channel.queue_declare("kept", durable=True, arguments=QUORUM)
                channel.confirm_delivery()
                for size in (10, 3_000_000):
                    sent.append(os.urandom(size))
                    channel.basic_publish("", "kept", sent[-1])

        nodes[0].wait().ctl("await_online_nodes", "3")
        publish(nodes[0])
        for mode in ("accept", "prefer", "require"):
            for i, node in enumerate(nodes):
                assert node.stop() == 0
                node.configure(f"{ca.issue(f'n{i}').options(PREFIX)}{PREFIX}.mode = {mode}\n")
                node.start().ctl("await_online_nodes", "3")
                publish(node)
        assert not any("refuse" in node.log() for node in nodes)

        nodes[0].stop(signal.SIGKILL)
        with nodes[1].connect() as connection:
            deliveries = connection.channel().consume("kept", auto_ack=True, inactivity_timeout=60)
            assert [next(deliveries)[2] for _ in sent] == sent


@pytest.mark.parametrize("kind, dialling, accepting", [
    ("stranger", "CN=bad,O=Tests: it is signed by an unknown CA", "cluster port: refused a connection"),
    ("misnamed", "CN=bad,O=Tests: it is for another host name", "is for another host name than localhost"),
    ("plain", "check that it has TLS turned on", "it does not use TLS, which this node requires"),
])
def test_a_peer_with_a_bad_certificate_is_refused(box, ca, kind, dialling, accepting):
    conf = {"stranger": lambda: Identity(ca.directory, "other-ca").issue("bad").options(PREFIX),
            "misnamed": lambda: ca.issue("bad", hosts=("elsewhere",)).options(PREFIX),
            "plain": lambda: ""}[kind]()
    with listed_nodes(box, 2) as (good, bad):
        good.configure(ca.issue("good").options(PREFIX))
        bad.configure(conf)
        good.launch()
        bad.launch()
        good.await_log(dialling)
        good.await_log(accepting)
        assert good.ctl("await_startup", "--timeout", "1", check=False).returncode != 0


def test_an_expired_peer_is_refused(box, ca):
    with Node(box, ca.issue("node").options(PREFIX)) as node:
        round_trip(node.start().connect())
        context = ca.client_context(ca.issue("late", valid_days=-1))
        with pytest.raises(OSError), socket.create_connection(("127.0.0.1", node.cluster_port)) as plain:
            context.wrap_socket(plain, server_hostname="localhost").recv(1)
        node.await_log("CN=late,O=Tests: certificate has expired")


def test_remote_warrenctl_needs_a_certificate_and_the_secret(box, ca, tmp_path):
    with Node(box, ca.issue("node").options(PREFIX) + "warren.cluster_secret = right\n") as node:
        node.start()

        def remote(conf):
            path = tmp_path / "tool.conf"
            path.write_text(f"warren.data_dir = {tmp_path}\nwarren.cluster_secret = right\n"
                            f"warren.peer_address.{node.name} = 127.0.0.1:{node.cluster_port}\n{conf}")
            command = [os.path.join(build, "warrenctl"), "--config", path, "-n", node.name, "list_users"]
            return subprocess.run(command, capture_output=True, text=True)

        operator = ca.issue("operator", hosts=("laptop",)).options(PREFIX)
        assert "guest" in remote(operator).stdout
        assert "if it requires TLS" in remote("").stderr
        assert "cluster secret" in remote(operator + "warren.cluster_secret = wrong\n").stderr
        stranger = Identity(ca.directory, "other-ca").issue("stranger").options(PREFIX)
        assert remote(f"{stranger}{PREFIX}.cacertfile = {ca.cert}\n").returncode != 0
        node.await_log("CN=stranger,O=Tests: it is signed by an unknown CA")


def test_a_reload_refuses_the_certificate_of_another_host(box, ca):
    with Node(box, ca.issue("node").options(PREFIX)) as node:
        node.start()
        ca.issue("node", hosts=("elsewhere",))
        refused = node.ctl("reload_certificates", check=False)
        assert refused.returncode == 65 and "not valid for this node's host name localhost" in refused.stderr
        with socket.create_connection(("127.0.0.1", node.cluster_port)) as plain:
            ca.client_context(ca.issue("peer")).wrap_socket(plain, server_hostname="localhost").close()
        ca.issue("node")
        node.ctl("reload_certificates")


def test_the_secret_is_changed_one_node_at_a_time(box, tmp_path):
    (tmp_path / "old").write_text("tls-test\n")
    old, new = "warren.cluster_secret = tls-test\n", "warren.cluster_secret = new\n"
    both = f"{new}warren.cluster_secret_accepted_file = {tmp_path}/old\n"

    def is_let_in(node, secrets):
        path = tmp_path / "tool.conf"
        path.write_text(f"warren.data_dir = {tmp_path}\n{secrets}"
                        f"warren.peer_address.{node.name} = 127.0.0.1:{node.cluster_port}\n")
        command = [os.path.join(build, "warrenctl"), "--config", path, "-n", node.name, "list_users"]
        result = subprocess.run(command, capture_output=True, text=True)
        assert "guest" in result.stdout or "cluster secret" in result.stderr
        return result.returncode == 0

    with listed_nodes(box, 3) as nodes:
        for node in nodes:
            node.configure("")
            node.launch()
        nodes[0].wait().ctl("await_online_nodes", "3")
        assert [is_let_in(nodes[0], secrets) for secrets in (old, new, both)] == [True, False, True]
        for step in (both, new):
            for node in nodes:
                assert node.stop() == 0
                node.configure(step)
                node.start().ctl("await_online_nodes", "3")
                assert is_let_in(node, new) and is_let_in(node, both)
                assert is_let_in(node, old) == (step == both)
                assert "tls-test" not in node.ctl("environment").stdout
        assert not any("refuses this node" in node.log() for node in nodes)
        assert not is_let_in(nodes[0], "warren.cluster_secret = a\nwarren.cluster_secret_accepted = b\n")
