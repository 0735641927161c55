"""`warrenctl migrate` moves streams whose leaders are on other nodes, and streams behind TLS."""
import contextlib
import shutil

import pytest

from certificates import Identity
from http_api import Api, path
from real_rabbitmq import RabbitMQ, rabbitmq_cluster
from stream_client import Code, StreamClient
from switch import OTHER_BROKERS, PASSWORD, Switch
from waiting import wait_until
from warren import Cluster

NODES = ["n1", "n2", "n3"]
PLUGINS = ("rabbitmq_management", "rabbitmq_stream")


@contextlib.contextmanager
def client_at(s, broker, node):
    member = broker.members[NODES.index(node)] if hasattr(broker, "members") else None
    with StreamClient(member.port("n1", "stream") if member else broker.port(node, "stream"),
                      login=False) as client:
        client.login(s.user, PASSWORD, s.vhost)
        yield client
        client.close()


def leader_of(s, broker, stream):
    name = wait_until(lambda: Api(broker).get(path("queues", s.vhost, stream)).get("leader"), "a leader")
    names = [member.name for member in broker.members] if hasattr(broker, "members") else [
        f"{node}@localhost" for node in NODES]
    return NODES[names.index(name)]


def append(s, broker, node, stream, numbers):
    """A new stream is led by `node`. The reader's stored offset is that of the first new message."""
    with client_at(s, broker, node) as client:
        client.create(stream, {"queue-leader-locator": "client-local"})
    with client_at(s, broker, leader_of(s, broker, stream)) as client:
        assert client.declare_publisher(0, stream) == Code.OK
        for number in numbers:
            client.write(0, number, [b"%d" % number])
        client.store_offset("reader", stream, numbers[0])
        wait_until(lambda: client.query_offset("reader", stream) == (Code.OK, numbers[0]), "the offset")


def contents(s, broker, stream, count):
    with client_at(s, broker, leader_of(s, broker, stream)) as client:
        assert client.subscribe(0, stream, "first") == Code.OK
        messages = []
        while len(messages) < count:
            messages += client.next_chunk().messages
        return messages, client.query_offset("reader", stream)


@pytest.mark.parametrize("kind", OTHER_BROKERS)
def test_streams_move_whichever_nodes_lead_them(kind):
    """The command is given only the first node of each broker."""
    with ((Cluster(3) if kind == "stand-in" else rabbitmq_cluster(kind, 3, PLUGINS)) as other,
          Cluster(3) as warren, Switch(other, warren) as s):
        for turn, (way, old, new) in enumerate([("--from", other, warren), ("--to", warren, other)] * 2):
            for node in NODES:
                append(s, old, node, node, range(6 * turn, 6 * turn + 3))
            s.run(way, "--prepare")
            for node, leader in zip(NODES, NODES[1:] + NODES[:1]):
                if leader_of(s, warren, node) != leader:
                    warren.ctl("n1", "transfer_leadership", "-p", s.vhost, node, f"{leader}@localhost")
                    wait_until(lambda: leader_of(s, warren, node) == leader, "the new leader")
                append(s, old, node, node, range(6 * turn + 3, 6 * turn + 6))
            assert [leader_of(s, other, node) for node in NODES] == NODES
            before = [contents(s, old, node, 6 * turn + 6) for node in NODES]
            s.run(way, "--cutover")
            assert [contents(s, new, node, 6 * turn + 6) for node in NODES] == before


def rabbitmq_with_files(version, conf, folder):
    """It may see only its own home, so the files of `folder` are copied there."""
    broker = RabbitMQ(version, plugins=PLUGINS)
    broker.members = [broker]
    shutil.copytree(folder, broker.home / "files")
    with open(broker.home / "rabbitmq.conf", "a") as file:
        file.write(conf.replace(str(folder), f"{broker.env['HOME']}/files"))
    return broker


@pytest.mark.parametrize("kind", OTHER_BROKERS)
def test_streams_move_over_tls_that_is_verified(kind, box, tmp_path):
    ca = Identity(str(tmp_path), "ca")
    port = box.spare_port()
    conf = (f"stream.listeners.ssl.1 = 127.0.0.1:{port}\nstream.advertised_tls_host = localhost\n"
            f"{ca.issue('server').options('ssl_options')}")
    url = ["--stream-url", f"rabbitmq-stream+tls://localhost:{port}"]
    other = Cluster(1, conf=conf) if kind == "stand-in" else rabbitmq_with_files(kind, conf, tmp_path)
    with other, Cluster(1) as warren, Switch(other, warren) as s:
        for turn, (way, old, new) in enumerate([("--from", other, warren), ("--to", warren, other)]):
            append(s, old, "n1", "log", range(3 * turn, 3 * turn + 3))
            before = contents(s, old, "log", 3 * turn + 3)
            assert s.call(way, "--cutover", *url).returncode != 0
            assert s.served(old, ["amqp"])
            s.run(way, "--cutover", *url, "--cacert", ca.cert)
            assert contents(s, new, "log", 3 * turn + 3) == before
