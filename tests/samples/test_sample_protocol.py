"""The protocol that follows adding-a-protocol.md (sample_protocol.c) works like the built-in ones."""
import os
import re
import socket
import struct
import subprocess
from pathlib import Path

import pika
import pytest

import sandbox
from http_api import Api
from metrics import Scrape
from stream_client import simple_entry
from stream_testing import connect
from waiting import wait_until
from warren import Cluster, build

SAMPLES = os.path.join(build, "samples")
TOP = Path(sandbox.TOP)


class Client:
    def __init__(self, port, first_lines=b"SAMPLE/1\nLOGIN guest / guest\n"):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.lines = self.socket.makefile("rb")
        self.socket.sendall(first_lines)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.lines.close()
        self.socket.close()

    def read(self):
        return self.lines.readline().decode().rstrip("\n")

    def send(self, line):
        self.socket.sendall(line.encode() + b"\n")

    def ask(self, line):
        self.send(line)
        return self.read()


def logged_in(port):
    client = Client(port)
    assert client.read() == "OK"
    return client


@pytest.fixture(scope="module")
def nodes():
    with Cluster(2, env={"WARREN_BUILD": SAMPLES}) as running:
        yield running


@pytest.fixture(scope="module")
def own():
    """One node that also has a port of the sample protocol's own."""
    ports = sandbox.take()
    port = ports.spare_port()
    conf = f"sample.listeners.tcp.1 = 127.0.0.1:{port}\nsample.prefetch = 3\nsample.max_connections = 2\n"
    conf += "auth_backends.1 = internal\nauth_backends.2 = sample\n"
    with Cluster(1, conf=conf, env={"WARREN_BUILD": SAMPLES}) as running:
        running.sample_port = port
        yield running
    ports.release()


def connections(cluster):
    return cluster.json("n1", "list_connections", "pid", "protocol", "user", "state")


def alone(cluster):
    wait_until(lambda: not connections(cluster), "earlier connections to end")


def first_delivery(cluster, queue, node="n1"):
    with cluster.connect(node) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1)
        arguments = {"x-stream-offset": "first"} if queue.startswith("stream") else None
        method, properties, body = next(channel.consume(queue, arguments=arguments, inactivity_timeout=120))
        assert method, f"nothing came from {queue}"
        return properties, body


def test_it_listens_only_where_it_is_configured_to(nodes, own):
    def ports(cluster):
        rows = cluster.json("n1", "listeners")["listeners"]
        return [row["port"] for row in rows if row["protocol"] == "sample"]

    assert ports(nodes) == []
    assert ports(own) == [own.sample_port]
    own.ctl("n1", "check_protocol_listener", "sample")


def test_its_keys_are_checked_and_documented(tmp_path):
    conf = tmp_path / "warren.conf"
    conf.write_text("sample.prefech = 3\n")
    server = os.path.join(SAMPLES, "warren")
    checked = subprocess.run([server, "--check-config", "--config", conf], capture_output=True, text=True)
    assert "did you mean 'sample.prefetch'" in checked.stderr
    assert "`sample.prefetch`" in subprocess.check_output([server, "--config-reference"], text=True)


@pytest.mark.parametrize("line, is_accepted, said", [
    ("sample.num_acceptors.tcp = 4", True, "no effect in Warren, because every worker accepts"),
    ("sample.allow_anonymous = true", False, "cannot be honoured, because every client must log in"),
    ("sample.allow_anonymus = true", False, "did you mean 'sample.allow_anonymous'"),
    ("allow_anonymous = true", False, "unknown key"),
])
def test_it_brings_its_foreign_keys(tmp_path, line, is_accepted, said):
    conf = tmp_path / "warren.conf"
    conf.write_text(line + "\n")
    command = [os.path.join(SAMPLES, "warren"), "--check-config", "--config", conf]
    checked = subprocess.run(command, capture_output=True, text=True)
    assert (checked.returncode == 0, said in checked.stderr) == (is_accepted, True), checked.stderr


def test_it_brings_its_routes(own):
    alone(own)
    with own.connect("n1"), logged_in(own.sample_port):
        assert [row["protocol"] for row in Api(own).get("sample/connections")] == ["Sample"]


@pytest.mark.parametrize("login, answer", [
    ("guest / guest", "OK"),
    ("ext-a / later .* 0", "OK"),
    ("guest / wrong", "ERROR the login was refused"),
    ("ext-a / silent .* 0", "ERROR the login was refused"),
    ("guest nowhere guest", "ERROR vhost nowhere not found"),
])
def test_logging_in(own, login, answer):
    alone(own)
    with Client(own.sample_port, f"SAMPLE/1\nLOGIN {login}\nPUT nowhere 1 00\n".encode()) as client:
        assert [client.read(), client.read()] == [answer, "CONFIRMED" if answer == "OK" else ""]


def test_it_is_listed_counted_limited_and_closed(own):
    own.declare("n1", "listed")
    alone(own)

    def counts():
        scrape = Scrape(own.port("n1", "prometheus"))
        names = "rabbitmq_global_messages_received_total", "rabbitmq_global_messages_delivered_total"
        return [scrape.total(name, protocol="sample") for name in (*names, "warren_sample_errors_total")]

    before = counts()
    with logged_in(own.sample_port) as client:
        assert client.ask("PUT listed 1 00") == "CONFIRMED"
        assert [client.ask("SUBSCRIBE listed"), client.read()] == ["OK", "MESSAGE 1 1 00"]
        [row] = connections(own)
        assert (row["protocol"], row["user"], row["state"]) == ("Sample", "guest", "running")
        assert own.json("n1", "list_consumers", "queue_name", "prefetch_count") == [
            {"queue_name": "listed", "prefetch_count": 3}]
        with logged_in(own.sample_port), Client(own.sample_port) as third:
            assert third.read() == "ERROR connection refused: node connection limit (2) is reached"
        own.ctl("n1", "close_connection", row["pid"], "enough")
        assert [client.read(), client.read()] == ["ERROR enough", ""]
    assert [now - then for now, then in zip(counts(), before)] == [1, 1, 2]


def test_the_amqp_port_passes_it_on_however_its_first_bytes_are_cut(own):
    first_lines = b"SAMPLE/1\nLOGIN guest / guest\n"
    for cut in 0, 3, 8, 12:
        alone(own)
        with Client(own.port("n1"), first_lines[:cut]) as client:
            wait_until(lambda cut=cut: [row["protocol"] for row in connections(own)] == [
                "Sample" if cut >= 8 else "AMQP 0-9-1"], "the first bytes to be read")
            client.socket.sendall(first_lines[cut:])
            assert client.read() == "OK"
            assert [row["protocol"] for row in connections(own)] == ["Sample"]
    with Client(own.port("n1"), b"SAMPLE/2\n") as stranger:
        assert stranger.lines.read().startswith(b"AMQP")


@pytest.mark.parametrize("queue_type", ["classic", "quorum", "stream"])
def test_a_message_is_converted_only_when_it_leaves_by_another_protocol(nodes, queue_type):
    nodes.declare("n1", queue_type, {"x-queue-type": queue_type})
    with nodes.connect("n2") as connection, logged_in(nodes.port("n2")) as client:
        channel = connection.channel()
        channel.queue_declare(queue_type, passive=True)
        assert client.ask("SUBSCRIBE " + queue_type) == "OK"
        client.send(f"PUT {queue_type} own 4A4b")
        assert {client.read(), client.read()} == {"CONFIRMED", "MESSAGE 1 own 4A4b"}
        channel.basic_publish("", queue_type, b"JK", pika.BasicProperties(message_id="other"))
        assert client.read() == "MESSAGE 2 other 4a4b"
        client.send("ACK 2")
    properties, body = first_delivery(nodes, queue_type, "n2")
    assert (properties.message_id, properties.delivery_mode, body) == ("own", 2, b"JK")
    assert "x-opt-warren-original" not in (properties.headers or {})


def test_an_original_that_a_stream_client_made_up_does_not_count(own):
    def message(own_header, own_body):
        original = struct.pack("<BI", 240, len(own_header)) + own_header + b"\1" + own_body
        annotation = b"\xa3\x15x-opt-warren-original\xa0" + bytes([len(original)]) + original
        return b"\x00\x53\x72\xc1" + bytes([len(annotation) + 1, 2]) + annotation + b"\x00\x53\x75\xa0\x02JK"

    alone(own)
    own.declare("n1", "made-up", {"x-queue-type": "stream"})
    with logged_in(own.sample_port) as client, connect(own, "n1") as publisher:
        assert client.ask("SUBSCRIBE made-up") == "OK"
        publisher.declare_publisher(1, "made-up")
        entries = [simple_entry(message(own_header, b"4A4B")) for own_header in (b"good", b"a\nERROR")]
        publisher.publish_entries(1, list(enumerate(entries)))
        assert [client.read(), client.read()] == ["MESSAGE 1  4a4b", "MESSAGE 2  4a4b"]


def test_it_keeps_its_encoding_through_deduplication_dead_lettering_a_backup_and_a_restart(own, tmp_path):
    alone(own)
    own.declare("n1", "dead")
    own.declare("n1", "short", {"x-queue-type": "quorum", "x-message-ttl": 0, "x-dead-letter-exchange": "",
                                "x-dead-letter-routing-key": "dead", "x-deduplication-window": 600000})
    with logged_in(own.sample_port) as client:
        for id_and_body in "a 4A4b", "a 00", "b 4C":
            assert client.ask(f"PUT short {id_and_body}") == "CONFIRMED"

    def both_are_ready():
        rows = own.json("n1", "list_queues", "name", "messages_ready")
        return {"name": "dead", "messages_ready": 2} in rows

    wait_until(both_are_ready, "the dead letters")
    own.ctl("n1", "backup", tmp_path / "backup")
    own.ctl("n1", "delete_queue", "dead")
    own.ctl("n1", "restore", tmp_path / "backup", "--keep-existing")
    own.do("stop", "n1")
    own.do("start", "n1")
    own.do("await", "n1")

    with logged_in(own.sample_port) as client:
        assert client.ask("SUBSCRIBE dead") == "OK"
        assert [client.read(), client.read()] == ["MESSAGE 1 a 4A4b", "MESSAGE 2 b 4C"]
    wait_until(both_are_ready, "the messages to return")
    taken = Api(own).take("dead")
    assert [(m["payload"], m["properties"]["headers"]["x-first-death-queue"]) for m in taken] == [
        ("JK", "short"), ("L", "short")]


def test_the_page_names_only_what_the_sample_or_the_interfaces_have():
    page = (TOP / "docs/internals/adding-a-protocol.md").read_text()
    quoted = re.findall(r"`([^`]+)`", page)
    paths = [word for word in quoted if "/" in word and "NAME" not in word]
    assert paths and [path for path in paths if not (TOP / path).exists()] == []
    headers = "".join((TOP / path).read_text() for path in paths if path.endswith((".c", ".h")))
    names = {word for word in quoted if re.fullmatch(r"\w+_\w+", word) and "NAME" not in word}
    assert sorted(names - set(re.findall(r"\w+", headers))) == []

    # The sample calls nothing of a session, publisher, queue or socket that the page does not mention.
    sample = (TOP / "tests/samples/sample_protocol.c").read_text()
    prefixes = "session|publi|queue_|client_socket|broker|metrics|budget|message"
    called = set(re.findall(rf"\b((?:{prefixes})\w+)\(", sample))
    assert sorted(called - names) == []


def test_its_plugin_runs_where_a_listener_is_configured_and_can_be_disabled(nodes, own):
    assert nodes.ctl("n1", "is_enabled", "warren_sample", check=False).returncode == 69
    own.ctl("n1", "is_enabled", "warren_sample")
    own.ctl("n1", "disable", "warren_sample")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", own.sample_port))
    own.ctl("n1", "enable", "warren_sample")
    alone(own)
    with logged_in(own.sample_port):
        pass
