"""The recipes of docs/operating/nodes.md that need more than a running cluster."""
import base64
import contextlib
import re
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from guides import blocks
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
GUIDE = "operating/nodes.md"


def block(kind, word):
    text, = [text for _, text in blocks(GUIDE, kind) if word in text]
    return text


@contextlib.contextmanager
def nginx(location, port, directory):
    paths = "".join(f"{kind}_temp_path {directory}/{kind};"
                    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (directory / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {directory}/pid; events {{}}\n"
        f"http {{ access_log off; {paths} server {{ listen 127.0.0.1:{port};\n{location} }} }}")
    with subprocess.Popen(["/usr/sbin/nginx", "-e", "stderr", "-c", directory / "nginx.conf"]) as process:
        try:
            wait_until((directory / "pid").exists, "nginx to listen")
            yield
        finally:
            process.terminate()


def status_of(port, path, body=None, login="admin:pw"):
    """Asks as a browser does on a page without TLS, which names its origin and sends no Sec-Fetch-Site."""
    origin = f"http://127.0.0.1:{port}"
    headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode(), "Origin": origin}
    request = urllib.request.Request(origin + path, body, headers, method="PUT" if body else "GET")
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        return error.code


def test_nginx_serves_the_console_and_fails_as_the_guide_warns(tmp_path):
    with Cluster(1, conf=block("ini", "path_prefix")) as cluster:
        port = cluster.port("n2", "http")  # No such node runs, so its port is free.
        location = block("nginx", "proxy_pass").replace("15672", str(cluster.port("n1", "http")))
        queue = "/warren/api/queues/%2F/orders"
        cluster.ctl("n1", "add_user", "admin", "pw")
        cluster.ctl("n1", "set_user_tags", "admin", "administrator")
        cluster.ctl("n1", "set_permissions", "admin", ".*", ".*", ".*")
        with nginx(location, port, tmp_path):
            assert status_of(port, "/warren/") == 200
            assert status_of(port, "/warren/api/definitions", login="guest:guest") == 401
            assert status_of(port, queue, b'{"durable": true}') == 201
            assert status_of(port, queue) == 200
        with nginx(re.sub(r"(proxy_pass .*);", r"\1/warren/;", location), port, tmp_path):
            assert (status_of(port, "/warren/api/queues"), status_of(port, queue)) == (200, 404)
        with nginx(re.sub("proxy_set_header Host.*", "", location), port, tmp_path):
            assert status_of(port, queue, b'{"durable": true}') == 403


def test_a_member_keeps_its_classic_queue_when_its_data_directory_moves(tmp_path):
    with Cluster(3) as cluster:
        cluster.ctl("n1", "publish", "orders", "an order", "--declare", "--queue-type", "classic")
        cluster.do("stop", "n1")
        move, = re.findall(r"sudo (mv .*)", block("console", "systemctl stop"))
        old = Path(cluster.root, "n1")
        move = move.replace("/var/lib/warren/warren@host1", str(old)).replace("/srv/warren", str(tmp_path))
        subprocess.run(move.split(), check=True)
        with old.with_suffix(".conf").open("a") as settings:
            settings.write(block("ini", "data_dir").replace("/srv/warren", str(tmp_path)))
        cluster.do("start", "n1")
        cluster.do("await", "n1")
        wait_until(lambda: cluster.queue_row("n2", "orders", "messages")["messages"] == 1, "the message")
        assert not (old / "wal").exists()


def test_a_reset_leaves_a_single_node_with_the_defaults():
    with Cluster(1) as cluster:
        cluster.ctl("n1", "publish", "orders", "an order", "--declare")
        cluster.ctl("n1", "add_user", "clerk", "a password")
        for command in re.findall(r"warrenctl (.*)", block("console", "stop_app")):
            cluster.ctl("n1", command)
        assert cluster.json("n1", "list_queues", "name") == []
        assert cluster.json("n1", "list_users") == [{"user": "guest", "tags": ["administrator"]}]
