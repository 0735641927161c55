# SPDX-License-Identifier: Apache-2.0
"""A Warren that pauses costs no connection to the source, and a lost connection doubles no message."""
import contextlib
import json
import select
import socket
import threading

import pytest

from switch import Switch, kill
from waiting import LIMIT_S, wait_until
from warren import Cluster

MIB = 1 << 20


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


class Relay:
    """Passes connections on to a port, and counts the bytes that the clients have taken."""

    def __init__(self, port):
        self.target, self.sent, self.ends, self.is_over = ("127.0.0.1", port), [], [], threading.Event()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"amqp://127.0.0.1:{self.listener.getsockname()[1]}"
        self.thread = threading.Thread(target=self.accept)

    def pump(self, sender, receiver, sent):
        with contextlib.suppress(OSError):
            while data := sender.recv(1 << 16):
                receiver.sendall(data)
                sent.append(len(data))
        with contextlib.suppress(OSError):
            receiver.shutdown(socket.SHUT_RDWR)

    def accept(self):
        while not self.is_over.is_set():
            if select.select([self.listener], [], [], 0.05)[0]:
                client, broker = self.listener.accept()[0], socket.create_connection(self.target)
                self.ends += client, broker
                for arguments in (client, broker, []), (broker, client, self.sent):
                    threading.Thread(target=self.pump, args=arguments, daemon=True).start()

    def cut(self):
        for end in self.ends:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.thread.join()
        for end in self.listener, *self.ends:
            end.close()


def is_loading(data):
    return b"load_messages" in data or b"restore_write" in data


def peak_memory(process):
    with open(f"/proc/{process.pid}/status") as status:
        return next(int(line.split()[1]) << 10 for line in status if line.startswith("VmHWM"))


def read_once(s, other):
    """A source of version 3 is read only in AMQP 0-9-1, with one consumer that is sent all it may hold."""
    other.ctl("n1", "update_vhost_metadata", s.vhost, "--compatibility", "3")


def test_the_source_is_read_while_warren_pauses_and_memory_stays_bounded(s, other, warren):
    count, peaks = 100, []
    read_once(s, other)
    s.fill(other, "q", "classic", [str(number).ljust(MIB) for number in range(count)])

    def pause(process):
        before = peak_memory(process)
        with contextlib.suppress(AssertionError, TimeoutError):  # The test fails below, after the command.
            wait_until(lambda: sum(relay.sent) > count * MIB, "the source to send all", limit_s=LIMIT_S / 2)
            peaks.append(peak_memory(process) - before)

    with Relay(other.port("n1")) as relay:
        assert s.interrupt(is_loading, pause, "--from", "--amqp", relay.url) == 0
    assert peaks and peaks[0] < 80 * MIB
    assert s.numbers(warren, "q") == list(range(count))


def ready(s, broker):
    with s.channel(broker) as channel:
        return channel.queue_declare("q", passive=True).method.message_count


@pytest.mark.parametrize("kind", ["classic", "quorum"])
@pytest.mark.parametrize("readings", [1, 2])
def test_a_second_run_stops_at_what_the_first_has_stored(s, other, warren, kind, readings, capfd):
    if readings == 1:
        read_once(s, other)
    s.fill(other, "q", kind, range(30))
    with Relay(other.port("n1")) as relay:
        assert s.interrupt(is_loading, lambda _: relay.cut(), "--from", "--amqp", relay.url) == 75
    stored = ready(s, warren)
    assert stored > 0 and "--accept-loss" not in json.loads(capfd.readouterr().out)[-1]["detail"]
    wait_until(lambda: ready(s, other) == 30)
    assert "arrive twice" in s.run("--from", code=75)["messages", "q", "incomplete"]["detail"]
    wait_until(lambda: ready(s, other) == 30)
    assert ready(s, warren) == stored
    warren.ctl("n1", "purge_queue", "-p", s.vhost, "q")
    s.run("--from")
    assert sorted(s.numbers(warren, "q")) == list(range(30))


def test_a_second_run_needs_no_flag_for_other_bodies_or_for_new_messages(s, other, warren):
    s.fill(other, "q", "classic", range(3))
    s.run("--from")
    s.fill(other, "q", "classic", range(3, 6))
    s.interrupt(is_loading, kill, "--from")
    wait_until(lambda: ready(s, other) == 3)
    s.fill(other, "q", "classic", range(3))
    s.run("--from")
    assert s.numbers(warren, "q") == [0, 1, 2, 3, 4, 5, 0, 1, 2]
