"""No single management request takes a node beyond its memory, here 256 MiB."""
import base64
import contextlib
import gzip
import http.client
import json
import os
import select
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from http_api import Api
from waiting import wait_until
from warren import Cluster, build

MIB = 1 << 20
CAP = 256 * MIB
CONF = f"total_memory_available_override_value = {CAP}\n"
LOGIN = "Basic " + base64.b64encode(b"guest:guest").decode()
pytestmark = pytest.mark.skipif("WARREN_SANITIZED" in os.environ, reason="a sanitizer multiplies the memory")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2, conf=CONF + "max_message_size = 67108864\n") as running:
        yield running


def status_bytes(cluster, node, key):
    return int(Path(f"/proc/{cluster.pid(node)}/status").read_text().split(f"{key}:")[1].split()[0]) * 1024


@contextlib.contextmanager
def peak_below(cluster, limit_bytes=CAP, node="n1"):
    """Nothing enforces the cap here, so this fails where the kernel would have ended the node."""
    Path(f"/proc/{cluster.pid(node)}/clear_refs").write_text("5")
    yield
    assert status_bytes(cluster, node, "VmHWM") - status_bytes(cluster, node, "RssFile") < limit_bytes


def ask(cluster, line):
    """Sends a line to the command socket, as warrenctl does."""
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(f"{cluster.env['WARREN_CLUSTER_DIR']}/n1/control.sock")
        client.sendall(line + b"\n")
        return json.loads(client.makefile("rb").readline())


def zeros(path, size):
    with open(path, "wb") as file:
        file.truncate(size)
    return path


@pytest.mark.parametrize("options", [(), ("-n", "n2")], ids=["here", "passed on"])
def test_a_file_is_refused_by_its_announced_size(cluster, tmp_path, options):
    socket_path = f"{cluster.env['WARREN_CLUSTER_DIR']}/n1/control.sock"
    with peak_below(cluster, status_bytes(cluster, "n1", "VmRSS") + 16 * MIB):
        done = cluster.ctl("n1", "--socket", socket_path, *options, "publish", "none", "--file",
                           zeros(tmp_path / "large", 130 * MIB), check=False)
    assert done.returncode == 65 and "the request is too large" in done.stderr
    assert "0 messages were confirmed." in done.stderr


def test_a_file_is_refused_on_the_cluster_port_too(cluster, tmp_path):
    conf = tmp_path / "elsewhere.conf"
    conf.write_text(f"warren.data_dir = {tmp_path}\nwarren.cluster_secret = local-cluster\n")
    command = [f"{build}/warrenctl", "--config", conf, "-n",
               f"n1@localhost=127.0.0.1:{cluster.port('n1', 'cluster')}", "publish", "none", "--file",
               zeros(tmp_path / "large", 130 * MIB)]
    with peak_below(cluster, status_bytes(cluster, "n1", "VmRSS") + 16 * MIB):
        done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 65 and "the request is too large" in done.stderr


@pytest.mark.parametrize("kind", ["quorum", "classic", "stream"])
def test_a_file_that_fits_is_published(cluster, tmp_path, kind):
    with peak_below(cluster):
        cluster.ctl("n1", "publish", f"fits-{kind}", "--declare", "--queue-type", kind, "--file",
                    zeros(tmp_path / "large", 32 * MIB))
    cluster.ctl("n1", "delete_queue", f"fits-{kind}")


LINES = {
    "a long string": lambda: b'{"verb": "status", "body": "' + b"a" * 120 * MIB + b'"}',
    "many values": lambda: b'{"verb": "status", "more": [' + b"{}," * 2 * MIB + b"0]}",
    "JSON in an argument": lambda: json.dumps(
        {"verb": "set_policy", "args": ["p", "^p", '{"a": [' + "{}," * 2 * MIB + "0]}"]}).encode(),
    "many columns": lambda: json.dumps({"verb": "list_queues", "args": ["a," * 4 * MIB]}).encode(),
}


@pytest.mark.parametrize("kind", LINES)
def test_a_line_that_would_grow_too_large_is_refused(cluster, kind):
    with peak_below(cluster):
        answer = ask(cluster, LINES[kind]())
    assert answer["exit"] == 65 and "the request is too large" in answer["error"]


@pytest.mark.parametrize("is_chunked", [False, True])
def test_definitions_with_one_long_string_are_refused(cluster, is_chunked):
    parts = [b'{"explanation": "', *[b"a" * MIB] * 120, b'"}']
    connection = http.client.HTTPConnection("127.0.0.1", cluster.port("n1", "http"), timeout=60)
    with peak_below(cluster), contextlib.closing(connection):
        connection.request("POST", "/api/definitions", iter(parts) if is_chunked else b"".join(parts),
                           {"Authorization": LOGIN})
        answer = connection.getresponse()
        assert answer.status == 413 and "MiB free" in json.load(answer)["reason"]


@pytest.fixture(scope="module")
def small_node():
    with Cluster(1, conf=f"total_memory_available_override_value = {128 * MIB}\n") as running:
        running.declare("n1", "q")
        yield running


@pytest.mark.parametrize("method, route, template", [
    ("POST", "queues/%2F/q/update", '{"set": {"x-dead-letter-exchange": "TEXT"}}'),
    ("POST", "queues/%2F/q/update", '{"set": {"TEXT": 1}}'),
    ("POST", "queues/%2F/q/update", '{"TEXT": 1}'),
    ("POST", "plans/queues/%2F/q/update", '{"unset": ["TEXT"]}'),
    ("PUT", "queues/%2F/new", '{"durable": true, "arguments": {"note": "TEXT"}}'),
    ("PUT", "policies/%2F/p", '{"pattern": "q", "definition": {"dead-letter-exchange": "TEXT"}}'),
    ("PUT", "global-parameters/p", '{"value": ["TEXT"]}'),
    ("PUT", "users/u", '{"password": "word", "tags": ["TEXT"]}'),
    ("POST", "bindings/%2F/e/amq.topic/q/q", '{"arguments": {"note": "TEXT"}}'),
])
def test_a_change_of_19_mb_is_refused_within_the_memory_of_a_small_node(small_node, method, route, template):
    connection = http.client.HTTPConnection("127.0.0.1", small_node.port("n1", "http"), timeout=60)
    with peak_below(small_node, 128 * MIB), contextlib.closing(connection):
        connection.request(method, f"/api/{route}", template.replace("TEXT", "a" * 19_000_000),
                           {"Authorization": LOGIN})
        assert connection.getresponse().status in (400, 413)


def test_a_message_whose_json_does_not_fit_stays_in_its_queue(cluster, tmp_path):
    api = Api(cluster)
    cluster.ctl("n1", "publish", "zeros", "--declare", "--file", zeros(tmp_path / "large", 36 * MIB))
    get = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    with peak_below(cluster):  # Each zero becomes six characters.
        assert "set 'truncate'" in api.expect(503, "POST", "queues/%2F/zeros/get", get)["reason"]
    [message] = api.expect(200, "POST", "queues/%2F/zeros/get", get | {"truncate": 10})
    assert message["payload_bytes"] == 36 * MIB


def test_a_get_for_another_node_loses_no_message_on_the_way(cluster, tmp_path):
    """Either node can print this message, but neither could also parse that text."""
    cluster.ctl("n1", "publish", "far", "--declare", "--file", zeros(tmp_path / "large", 14 * MIB))
    get = {"queue": "far", "count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    request = {"verb": "get_messages", "node": "n2", "body": json.dumps(get)}
    with peak_below(cluster):
        answer = ask(cluster, json.dumps(request).encode())
    assert answer["exit"] == 0, answer["error"]
    assert [len(message["payload"]) for message in answer["object"]] == [14 * MIB]


def test_searches_do_not_each_keep_an_inflated_body(cluster):
    body = gzip.compress(b'["\\n' + b"a" * 15_000_000 + b'"]')
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("packed", durable=True, arguments={"x-queue-type": "classic"})
        for _ in range(3):
            channel.basic_publish("", "packed", body)
    line = json.dumps({"verb": "browse", "args": ["packed"], "options": {"body": "absent"}}).encode()
    with peak_below(cluster, status_bytes(cluster, "n1", "VmRSS") + 64 * MIB), ThreadPoolExecutor(16) as pool:
        assert [answer["exit"] for answer in pool.map(lambda _: ask(cluster, line), range(16))] == [0] * 16


def test_uploads_that_wait_are_charged(cluster):
    head = (f"POST /api/definitions HTTP/1.1\r\nHost: a\r\nAuthorization: {LOGIN}\r\n"
            "Content-Length: 10000000\r\n\r\n").encode()
    poll = select.poll()
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(("127.0.0.1", cluster.port("n1", "http"))))
                   for _ in range(200)]
        for client in clients:
            client.sendall(head)
            poll.register(client, select.POLLIN)
        # Two are being read, and an eighth of the watermark has room for 122 to wait.
        wait_until(lambda: len(poll.poll(0)) == 200 - 2 - 122, "the refusals")
        assert b" 503 " in os.read(poll.poll(0)[0][0], 4096)
        Api(cluster).get("overview")


@pytest.mark.long
def test_imports_stop_in_time_and_the_full_node_survives_its_listings():
    cap = 128 * MIB

    def import_more(number):
        queues = [{"name": f"{number}-{i}".ljust(200, "q"), "durable": True} for i in range(1500)]
        return api.request("POST", "definitions/%2F", {"queues": queues})

    with Cluster(1, conf=f"total_memory_available_override_value = {cap}\n") as node, peak_below(node, cap):
        api = Api(node)
        refused = next(answer for answer in map(import_more, range(80)) if answer.status != 204)
        assert refused.status == 503 and "no memory for further objects" in refused.body["reason"]
        for target in "queues", "bindings", "definitions":
            assert "the answer is too large" in api.expect(503, "GET", target)["reason"]
        assert api.get("queues?page=1&name=7-1")["item_count"] == 100
        scrape = http.client.HTTPConnection("127.0.0.1", node.port("n1", "prometheus"))
        with contextlib.closing(scrape):
            scrape.request("GET", "/metrics/per-object")
            assert scrape.getresponse().status == 503
