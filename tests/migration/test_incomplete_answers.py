# SPDX-License-Identifier: Apache-2.0
"""A command fails if a node's answer lacks a number that it counts by, and does not take it for 0."""
import contextlib
import os
import select
import socket
import subprocess
import tempfile
import threading

import pytest

from switch import Switch
from warren import Cluster, build

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")


@pytest.fixture(scope="module")
def warren():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module")
def other():
    with Cluster(1) as running:
        yield running


@pytest.fixture
def s(other, warren):
    with Switch(other, warren) as switch:
        yield switch


@contextlib.contextmanager
def answers_without(s, verb, key):
    """Gives a command socket that leads to Warren's, and renames the key in the answers to that verb."""
    is_over = threading.Event()

    def relay(listener):
        while not is_over.is_set():
            if not select.select([listener], [], [], 0.05)[0]:
                continue
            with listener.accept()[0] as client, socket.socket(socket.AF_UNIX) as node:
                node.connect(s.control_socket())
                is_meant = False
                while data := (end := select.select([client, node], [], [])[0][0]).recv(1 << 20):
                    is_meant |= end is client and f'"{verb}"'.encode() in data
                    if end is node and is_meant:
                        data = data.replace(f'"{key}"'.encode(), b'"renamed"')
                    (node if end is client else client).sendall(data)

    with (tempfile.TemporaryDirectory(dir="/tmp") as folder,
          socket.create_server(f"{folder}/s", family=socket.AF_UNIX) as listener):
        thread = threading.Thread(target=relay, args=(listener,))
        thread.start()
        try:
            yield f"{folder}/s"
        finally:
            is_over.set()
            thread.join()


@pytest.mark.parametrize("verb, key", [
    ("restore_probe", "dropped_undelivered"), ("restore_probe", "dropped_overflow"),
    ("restore_probe", "unacked"), ("browse", "delivery_count"), ("browse", "payload_bytes"),
    ("get_vhost_state", "epoch"), ("unload_extent", "end")])
def test_a_cutover_that_cannot_count_closes_no_client(s, warren, verb, key):
    s.run("--from", "--cutover")
    s.fill(warren, "log", "stream", range(3))
    s.fill(warren, "q", "quorum", ["1" * 2000] * 3, {"x-delivery-limit": 5})
    with s.channel(warren) as channel, answers_without(s, verb, key) as control:
        channel.basic_get("q")
        done = s.call("--to", "--cutover", control=control)
        assert done.returncode != 0 and f"lacks the number '{key}'" in done.stdout + done.stderr
        assert channel.queue_declare("q", passive=True).method.message_count == 2


def test_a_queue_without_a_count_does_not_pass_for_an_empty_one(s, warren):
    s.run("--from")
    s.fill(warren, "q", "classic", range(3))
    with answers_without(s, "restore_probe", "ready") as control:
        done = s.call("--to", "--keep-existing", control=control)
    assert done.returncode == 75 and "lacks the number 'ready'" in done.stdout
    assert s.numbers(warren, "q") == [0, 1, 2]


def ctl(s, control, *words):
    return subprocess.run([os.path.join(build, "warrenctl"), "--socket", control, *words, "-p", s.vhost],
                          capture_output=True, text=True)


@pytest.mark.parametrize("key", ["sent", "confirmed", "refused", "unknown"])
def test_publish_sends_no_message_again_that_it_cannot_count(s, warren, key):
    s.run("--from")
    s.fill(warren, "q", "classic", [0])
    with answers_without(s, "publish_messages", key) as control:
        done = ctl(s, control, "publish", "q", "1")
    assert done.returncode != 0 and f"lacks the number '{key}'" in done.stderr
    assert s.numbers(warren, "q") == [0, 1]


def test_backup_and_restore_report_no_total_that_they_were_not_told(s, warren, tmp_path):
    s.run("--from")
    s.fill(warren, "q", "classic", range(3))
    for verb, key in [("backup_read", "messages"), ("backup_mqtt", "messages"), ("backup_cut", "cut")]:
        with answers_without(s, verb, key) as control:
            done = ctl(s, control, "backup", tmp_path / "file")
        assert done.returncode != 0 and f"lacks the number '{key}'" in done.stderr
    assert ctl(s, s.control_socket(), "backup", tmp_path / "file").returncode == 0
    s.take(warren, "q")
    with answers_without(s, "restore_write", "messages") as control:
        done = ctl(s, control, "restore", tmp_path / "file")
    assert done.returncode != 0 and "lacks the number 'messages'" in done.stderr
