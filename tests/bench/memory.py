#!/usr/bin/env python3
"""Measures the memory of an idle node, and how much it grows for each queue, message and connection."""
import argparse
import contextlib
import functools
import resource
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from scaling_run import (CLASSIC, CODER, QUORUM, STREAM, Arguments, Client, Run, declare, frame, message,
                         method, spread)
from scratch import BUILD, TOP, scratch

sys.path.insert(0, str(TOP / "tests" / "lib"))
import amqp_raw  # noqa: E402
from warren import Cluster  # noqa: E402

CONF = "warren.workers = 1\nchannel_max = 0\n"
QUEUES = 10_000
MESSAGES = 1_000_000
CONNECTIONS = 2000
REST_S = 15  # A worker frees its cached log records after ten seconds without a write.
DAY_MS = 86_400_000
PUBLISHES_AT_ONCE = 1000
Steps = Iterator[tuple[str, int]]  # After each, the name and the number of the objects that exist.


def publish_all(client: Client, frames: list[bytes]) -> None:
    """Returns when the queues have the messages, which is what commit-ok says."""
    for at in range(0, len(frames), PUBLISHES_AT_ONCE):
        client.socket.sendall(b"".join(frames[at:at + PUBLISHES_AT_ONCE]))
        client.call(method("tx.commit"), "tx.commit-ok")


def queues(name: str, arguments: Arguments, run: Run) -> Steps:
    run.client.call_all((declare(i, arguments) for i in range(QUEUES)), "queue.declare-ok")
    yield f"{name} that has never been used", QUEUES
    publisher = Client(run.port)
    publisher.call(method("tx.select"), "tx.select-ok")
    publish_all(publisher, [message("", f"q{i}") for i in range(QUEUES)])
    publisher.close()
    yield f"{name} with one message", QUEUES
    if arguments != STREAM:
        purges = (spread("queue.purge", i, queue=f"q{i}") for i in range(QUEUES))
        run.client.call_all(purges, "queue.purge-ok")
        yield f"{name} that is empty again", QUEUES


def messages(name: str, headers: Arguments, run: Run) -> Steps:
    """The first half fills the caches, whose size is fixed."""
    run.client.call(declare(0, QUORUM | {"x-delayed-delivery": True}), "queue.declare-ok")
    run.client.call(method("tx.select"), "tx.select-ok")
    header = struct.pack(">HHQ", 60, 0, 100) + CODER.properties({"delivery_mode": 2, "headers": headers})
    one = method("basic.publish", routing_key="q0") + frame(2, 1, header) + frame(3, 1, bytes(100))
    publish_all(run.client, [one] * MESSAGES)
    yield "", 0
    publish_all(run.client, [one] * MESSAGES)
    yield name, MESSAGES


def connect(port: int, context: ssl.SSLContext | None) -> socket.socket:
    """Logs in and opens a channel."""
    client = socket.create_connection(("127.0.0.1", port), timeout=60)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if context:
        client = context.wrap_socket(client, server_hostname="localhost")
    login = method("connection.start-ok", 0, mechanism="PLAIN", response=amqp_raw.GUEST, locale="en_US")
    opening = method("connection.tune-ok", 0, frame_max=131072, channel_max=1)
    opening += method("connection.open", 0, virtual_host="/")
    for request in (amqp_raw.HEADER, login, opening, method("channel.open")):
        client.sendall(request)
        if not client.recv(65536):
            raise SystemExit("the broker has closed a connection")
    return client


def connections(is_tls: bool, run: Run) -> Steps:
    port, context = run.port, None
    if is_tls:
        files = scratch("certificates")
        subprocess.run([BUILD / "warren", "--trial-certificates", files, "localhost"], check=True,
                       capture_output=True)
        port, context = run.cluster.sandbox.spare_port(), ssl.create_default_context(cafile=files / "ca.pem")
        run.cluster.do("stop", "n1")
        with open(Path(run.cluster.root, "n1.conf"), "a") as conf:
            conf.write(f"listeners.ssl.default = 127.0.0.1:{port}\n"
                       f"ssl_options.certfile = {files / 'localhost.pem'}\n"
                       f"ssl_options.keyfile = {files / 'localhost.key'}\n")
        run.cluster.do("start", "n1")
        run.cluster.do("await", "n1")
        yield "", 0
    with contextlib.ExitStack() as stack:
        for _ in range(CONNECTIONS):
            stack.enter_context(connect(port, context))
        yield f"An idle {'TLS' if is_tls else 'plain'} connection with one channel", CONNECTIONS


KINDS: dict[str, Callable[[Run], Steps]] = {
    "classic": functools.partial(queues, "A classic queue", CLASSIC),
    "quorum": functools.partial(queues, "A quorum queue", QUORUM),
    "stream": functools.partial(queues, "A stream", STREAM),
    "waiting": functools.partial(messages, "A waiting message", {}),
    "delayed": functools.partial(messages, "A delayed message", {"x-delay": DAY_MS}),
    "plain": functools.partial(connections, False),
    "tls": functools.partial(connections, True),
}


def print_idle_node() -> None:
    with Cluster(3, env={"WARREN_CONF": ""}) as cluster:
        time.sleep(REST_S)
        pages = int(Path(f"/proc/{cluster.pid('n1')}/statm").read_text().split()[1])
        print(f"| An idle node, resident | {pages * resource.getpagesize() / 2**20:.0f} MiB |", flush=True)


def print_growth(steps: Callable[[Run], Steps]) -> None:
    """A step without objects only sets the point from which the growth is counted."""
    with Cluster(3, CONF) as cluster:
        before = cluster.memory("n1")
        for name, count in steps(Run(cluster)):
            time.sleep(REST_S)
            if count == 0:
                before = cluster.memory("n1")
            else:
                print(f"| {name} | {(cluster.memory('n1') - before) / count:,.0f} bytes |", flush=True)


def main() -> None:
    names = ["idle", *KINDS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"any of {', '.join(names)} (default: all)")
    chosen = parser.parse_args().kinds or names
    for name in set(chosen) - set(names):
        parser.error(f"unknown kind {name!r}")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print("| What | Memory |\n|---|--:|")
    for name in chosen:
        if name == "idle":
            print_idle_node()
        else:
            print_growth(KINDS[name])


if __name__ == "__main__":
    main()
