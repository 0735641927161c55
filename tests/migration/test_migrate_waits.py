# SPDX-License-Identifier: Apache-2.0
"""While migrate waits for one thing, it still sends heartbeats, and obeys -t and Ctrl-C."""
import contextlib
import json
import select
import signal
import socket
import subprocess
import threading

import proton
import pytest
from proton.utils import BlockingConnection

from http_api import Api, path
from real_rabbitmq import RabbitMQ
from switch import OTHER_BROKERS, PASSWORD, Switch
from waiting import LIMIT_S, wait_until
from warren import Cluster

CONF = "heartbeat = 1\n"
BEYOND_THE_SOCKET_BUFFERS = 12 << 20


@pytest.fixture(scope="module")
def warren():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module", params=OTHER_BROKERS)
def other(request):
    with (Cluster(1, conf=CONF) if request.param == "stand-in"
          else RabbitMQ(request.param, CONF, ("rabbitmq_management", "rabbitmq_stream"))) as running:
        yield running


@pytest.fixture
def s(other, warren):
    with Switch(other, warren) as switch:
        yield switch


def fill(s, broker, protocol, count, size=0):
    bodies = [str(number).ljust(size).encode() for number in range(count)]
    s.fill(broker, "q", "classic", [body.decode() for body in bodies] if protocol == "amqp" else [])
    if protocol == "amqp10":
        client = BlockingConnection(s.url(broker), virtual_host=f"vhost:{s.vhost}", allowed_mechs="PLAIN",
                                    allow_insecure_mechs=True)
        with contextlib.closing(client):
            sender = client.create_sender("/queues/q")
            for body in bodies:
                sender.send(proton.Message(body, subject="kept", durable=True, inferred=True))


def outlast_heartbeats(s):
    """Returns once the other broker has closed two silent connections, one after the other."""
    for _ in range(2):
        silent = s.other.connect("n1", heartbeat=1)._impl._transport._sock
        while select.select([silent], [], [], LIMIT_S)[0]:
            with contextlib.suppress(ConnectionResetError):
                if silent.recv(4096):
                    continue
            break


def set_alarm(broker, is_on):
    """Also waits for RabbitMQ's statistics, which are some seconds old, since a cutover goes by them.

    If they had not shown the alarm yet, they could still do so after it has ended.
    """
    words = ["set_vm_memory_high_watermark", "0.0000001" if is_on else "0.6"]
    broker.rabbitmqctl(*words) if isinstance(broker, RabbitMQ) else broker.ctl("n1", *words)
    wait_until(lambda: (Api(broker).request("GET", "health/checks/alarms").status == 503) == is_on)
    wait_until(lambda: any(node.get("mem_alarm") for node in Api(broker).get("nodes")) == is_on)


@contextlib.contextmanager
def slow_link(port):
    """Gives a port that leads to that one, and passes on 400 kB a second in each direction."""
    is_over = threading.Event()

    def pump(sender, receiver):
        with contextlib.suppress(OSError):
            while (data := sender.recv(8192)) and not is_over.wait(len(data) / 400_000):
                receiver.sendall(data)
            receiver.shutdown(socket.SHUT_WR)

    def accept(listener, stack):
        while not is_over.is_set():
            if select.select([listener], [], [], 0.05)[0]:
                ends = [stack.enter_context(end)
                        for end in (listener.accept()[0], socket.create_connection(("127.0.0.1", port)))]
                for pair in (ends, ends[::-1]):
                    threading.Thread(target=pump, args=pair, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
        thread = threading.Thread(target=accept, args=(listener, stack))
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            is_over.set()
            thread.join()


@pytest.mark.long
@pytest.mark.parametrize("kind, request_text", [
    ("classic", b"load_messages"), ("stream", b"restore_write"), ("classic", b"DELETE /api/permissions")])
def test_connections_outlast_a_slow_answer_to_another_request(s, other, warren, kind, request_text):
    s.fill(other, "q", kind, range(3))
    assert s.interrupt(lambda data: request_text in data, lambda _: outlast_heartbeats(s),
                       "--from", "--cutover") == 0
    with s.channel(warren) as channel:
        assert channel.queue_declare("q", passive=True).method.message_count == 3


def move_over_a_slow_link(s, other, warren, way, protocol):
    old, new = (other, warren) if way == "--from" else (warren, other)
    if way == "--to":
        s.run("--from", "--cutover")
    fill(s, old, protocol, 60, 40_000)
    with slow_link(other.port("n1")) as port:
        s.run(way, "--cutover", "-t", "4", "--amqp", f"amqp://127.0.0.1:{port}")
    assert s.numbers(new, "q") == list(range(60))


@pytest.mark.long
@pytest.mark.parametrize("way", ["--to", "--from"])
def test_a_slow_link_outlasts_the_heartbeats_and_the_time_limit(s, other, warren, way):
    move_over_a_slow_link(s, other, warren, way, "amqp")


# RabbitMQ 3 is spoken to in AMQP 0-9-1 only.
@pytest.mark.parametrize("other", [OTHER_BROKERS[0], OTHER_BROKERS[2]], indirect=True)
@pytest.mark.parametrize("way", ["--to", pytest.param("--from", marks=pytest.mark.long)])
def test_a_slow_link_outlasts_them_in_amqp_1_0_too(s, other, warren, way):
    move_over_a_slow_link(s, other, warren, way, "amqp10")


@pytest.mark.parametrize("protocol", ["amqp", pytest.param("amqp10", marks=pytest.mark.long)])
def test_an_alarm_on_the_way_back_is_named_and_the_cutover_is_undone(s, other, warren, protocol, capfd):
    s.run("--from", "--cutover")
    fill(s, warren, protocol, 12, BEYOND_THE_SOCKET_BUFFERS // 12)
    try:
        # The import comes after the check for alarms, and may take longer than -t.
        assert s.interrupt(lambda data: b"POST /api/definitions" in data, lambda _: set_alarm(other, True),
                           "--to", "--cutover", "-t", "3") == 75
    finally:
        set_alarm(other, False)
    output = capfd.readouterr()
    assert "has a memory alarm" in output.out and "Warren serves the vhost" in output.err
    assert s.numbers(warren, "q") == list(range(12))


@contextlib.contextmanager
def running(command):
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.long
def test_an_interruption_ends_the_wait_for_a_broker_with_an_alarm(s, other, warren):
    s.run("--from")
    fill(s, warren, "amqp", 12, BEYOND_THE_SOCKET_BUFFERS // 12)
    set_alarm(other, True)
    try:
        with running(s.command("--to", "--keep-existing", "-t", "3600")) as process:
            wait_until(lambda: any(c.get("state") == "blocked" and c["vhost"] == s.vhost
                                   for c in Api(other).get(path("connections"))))
            process.send_signal(signal.SIGINT)
            rows = json.loads(process.communicate(timeout=LIMIT_S)[0])
    finally:
        set_alarm(other, False)
    assert process.returncode == 75 and any("has a memory alarm" in row["detail"] for row in rows)
    assert s.numbers(warren, "q") == list(range(12))


@pytest.mark.parametrize("listener", ["amqp", pytest.param("amqps", marks=pytest.mark.long),
                                      pytest.param("http", marks=pytest.mark.long)])
def test_an_interruption_ends_the_wait_for_a_silent_listener(s, other, listener):
    s.fill(other, "q", "classic", range(3))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        command = (s.command("--from", "-t", "3600", port=port) if listener == "http"
                   else s.command("--from", "-t", "3600", "--amqp", f"{listener}://127.0.0.1:{port}"))
        with running(command) as process, silent.accept()[0]:
            process.send_signal(signal.SIGINT)
            output = "".join(process.communicate(timeout=LIMIT_S))
    assert process.returncode in (69, 75) and PASSWORD not in output
    assert s.numbers(other, "q") == [0, 1, 2]
