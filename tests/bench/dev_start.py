#!/usr/bin/env python3
"""Measures the time from `warren --dev` to a confirmed message, beside nats-server with JetStream.

  tests/bench/dev_start.py [--runs N] [--nats PROGRAM]

The brokers start in turn, each on a new directory in TMPDIR. The clock runs from the start of the process.
A client tries to connect every millisecond, declares a durable queue or a stream in files, publishes one
persistent message, and waits for its confirm. The row with warrenctl instead runs `warrenctl publish` once
the node has printed its addresses. Warren syncs before it confirms, and nats-server does not.
"""
import argparse
import contextlib
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pika

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))
import sandbox  # noqa: E402

BODY = b'{"id": 1}'
WARREN = [f"{sandbox.BUILD}/warren", "--dev", "--port"]


@contextlib.contextmanager
def running(command, folder):
    with subprocess.Popen(command, env={"TMPDIR": folder}, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
                          start_new_session=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def connect(process, port):
    while process.poll() is None:
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port))
        time.sleep(0.001)
    sys.exit(f"{process.args[0]} has exited with {process.returncode}")


# Each of these returns the time of the confirm.

def warren_with_pika(folder, port):
    with running([*WARREN, str(port)], folder) as process:
        connect(process, port).close()
        with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.basic_publish("", "orders", BODY, pika.BasicProperties(delivery_mode=2), mandatory=True)
            return time.monotonic()


def warren_with_warrenctl(folder, _):
    with running([*WARREN, "0"], folder) as process:
        path = json.loads(process.stdout.readline())["control_socket"]
        command = [f"{sandbox.BUILD}/warrenctl", "--socket", path, "publish", "orders", BODY, "--declare"]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        return time.monotonic()


def nats_request(link, subject, payload):
    link.write(b"PUB %s answers %d\r\n%s\r\n" % (subject, len(payload), payload))
    link.flush()
    while not (line := link.readline()).startswith(b"MSG"):
        assert line, "nats-server has closed the connection"
    answer = json.loads(link.readline())
    assert "error" not in answer, answer
    return answer


def nats(program, folder, port):
    with running([program, "-js", "-sd", folder, "-a", "127.0.0.1", "-p", str(port)], folder) as process:
        with connect(process, port) as client, client.makefile("rwb") as link:
            link.write(b'CONNECT {"verbose": false}\r\nSUB answers 1\r\n')
            nats_request(link, b"$JS.API.STREAM.CREATE.orders", b'{"name": "orders", "storage": "file"}')
            assert nats_request(link, b"orders", BODY)["seq"] == 1
            return time.monotonic()


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=30)
    parser.add_argument("--nats", metavar="PROGRAM", default="nats-server")
    args = parser.parse_args()
    rows = {"`warren --dev`, and pika": warren_with_pika,
            "`warren --dev`, and `warrenctl publish`": warren_with_warrenctl}
    program = shutil.which(args.nats, path=f"{os.environ['PATH']}:/usr/sbin")
    if not program:
        sys.exit(f"{args.nats} was not found; install Debian's package nats-server")
    version = subprocess.check_output([program, "--version"], text=True).split()[-1].lstrip("v")
    rows[f"nats-server {version} with JetStream"] = lambda folder, port: nats(program, folder, port)
    port, _lock = sandbox.reserve()
    times = {name: [] for name in rows}
    for _ in range(1 + args.runs):  # The first fills the page cache, and is not counted.
        for name, confirm in rows.items():
            with tempfile.TemporaryDirectory() as folder:
                begin = time.monotonic()
                times[name].append(1000 * (confirm(folder, port) - begin))
    print("| Broker and client | Median | Fastest | Slowest |\n|---|--:|--:|--:|")
    for name, (_, *taken) in times.items():
        print(f"| {name} | {statistics.median(taken):.0f} ms | {min(taken):.0f} ms | {max(taken):.0f} ms |")
    print(f"\n{args.runs} runs, at a load average of {os.getloadavg()[0]:.1f}. The target is 100 ms.")


if __name__ == "__main__":
    main()
