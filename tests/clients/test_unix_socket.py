"""An AMQP listener on a Unix socket."""
import signal
import socket
import tempfile
from pathlib import Path

import pytest

from amqp10_client import Client
from lone_node import Node


@pytest.fixture
def path():
    with tempfile.TemporaryDirectory() as directory:  # That of pytest may be too long for a socket.
        yield Path(directory, "amqp")


def connect(path):
    link = socket.socket(socket.AF_UNIX)
    link.connect(str(path))
    return Client(link).open().begin()


def test_clients_connect_also_after_a_crash_and_no_other_node_takes_the_path(box, path):
    conf = f"listeners.tcp.local = unix:{path}:0\n"
    with Node(box, conf) as node:
        node.start().stop(signal.SIGKILL)
        node.start()
        other = Node(box, conf).run()
        assert other.returncode != 0 and "address in use" in other.stdout + other.stderr
        with connect(path), connect(path):
            names = node.ctl("list_connections", "name", "--no-table-headers").stdout.splitlines()
            assert len(set(names)) == 2
        node.ctl("check_port_connectivity")


@pytest.mark.parametrize("prefix, why", [("", "address in use"), ("stream.", "only AMQP")])
def test_a_file_at_the_path_is_kept(box, path, prefix, why):
    path.write_text("kept")
    done = Node(box, f"{prefix}listeners.tcp.local = unix:{path}:0\n").run()
    assert done.returncode != 0 and why in done.stdout + done.stderr and path.read_text() == "kept"
