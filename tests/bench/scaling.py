#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Shows how the broker's CPU time grows from n to 10 n objects of each kind.

It covers creation and removal, and for each queue type a policy change, a fail-over and a restart.
A ratio near 10 means that the cost is linear. Every run starts a cluster of its own. The time is the CPU time
of the broker's threads, so the client's speed and other programs matter little. Nothing is asserted about it.
"""
import argparse
import contextlib
import glob
import os
import resource
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import amqp_raw  # noqa: E402
import http_api  # noqa: E402
import warren  # noqa: E402

CONF = "warren.workers = 2\nchannel_max = 0\nlog.console.level = warning\n"
TARGET_RATIO = 12
# Requests in flight, and the channels that they are spread over, since a channel serves one at a time. It is
# the same at both sizes, so that batching favours neither.
BATCH = 50
HTTP_CLIENTS = 10
FANOUT_MESSAGES = 100
CODER = amqp_raw.Coder("")
Arguments = dict[str, object]
QUORUM: Arguments = {"x-queue-type": "quorum"}
SINGLE_ACTIVE = QUORUM | {"x-single-active-consumer": True}
CLASSIC: Arguments = {"x-queue-type": "classic"}
STREAM: Arguments = {"x-queue-type": "stream"}


def frame(kind: int, channel: int, payload: bytes) -> bytes:
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def method(name: str, channel: int = 1, **fields: object) -> bytes:
    return frame(1, channel, CODER.method(name, fields))


def message(exchange: str, key: str) -> bytes:
    header = struct.pack(">HHQ", 60, 0, 100) + CODER.properties({"delivery_mode": 2})
    publish = method("basic.publish", exchange=exchange, routing_key=key)
    return publish + frame(2, 1, header) + frame(3, 1, bytes(100))


def spread(name: str, i: int, **fields: object) -> bytes:
    """The i-th request of a series, on the channel whose turn it is."""
    return method(name, 1 + i % BATCH, **fields)


def declare(i: int, arguments: Arguments = QUORUM) -> bytes:
    return spread("queue.declare", i, queue=f"q{i}", durable=True, arguments=arguments)


class Client:
    """An AMQP connection with channel 1 open. It sends requests in batches and counts the replies."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.call(amqp_raw.HEADER, "connection.start")
        login = method("connection.start-ok", 0, mechanism="PLAIN", response=amqp_raw.GUEST, locale="en_US")
        self.call(login, "connection.tune")
        tune = method("connection.tune-ok", 0, channel_max=65535, frame_max=131072)
        self.call(tune + method("connection.open", 0, virtual_host="/"), "connection.open-ok")
        self.call(method("channel.open"), "channel.open-ok")

    def expect(self, reply: str, count: int = 1) -> None:
        while count > 0:
            kind, _, size = struct.unpack(">BHI", self.input.read(7))
            payload = self.input.read(size + 1)
            if kind == 1:
                if amqp_raw.BY_ID[struct.unpack_from(">HH", payload)][0] != reply:
                    raise RuntimeError(f"expected {reply}, got {CODER.read_method(payload)}")
                count -= 1

    def call(self, request: bytes, reply: str) -> None:
        self.call_all([request], reply)

    def call_all(self, requests: Iterable[bytes], reply: str) -> None:
        pending = list(requests)
        for at in range(0, len(pending), BATCH):
            batch = pending[at:at + BATCH]
            self.socket.sendall(b"".join(batch))
            self.expect(reply, len(batch))

    def close(self) -> None:
        self.call(method("connection.close", 0, reply_code=200), "connection.close-ok")
        self.input.close()
        self.socket.close()


class Run:
    """One cluster, and the CPU time of each step that ran on it."""

    def __init__(self, cluster: warren.Cluster) -> None:
        self.cluster = cluster
        self.port = cluster.port("n1")
        self.api = http_api.Api(cluster)
        self.thread_ns: dict[str, int] = {}  # Threads that have ended keep their last reading.
        self.seconds: dict[str, float] = {}
        self.attach()

    def attach(self) -> None:
        """Finds the nodes' processes and connects to the first. All nodes must be running."""
        self.pids = [self.cluster.pid(f"n{i + 1}") for i in range(self.cluster.nodes)]
        self.client = Client(self.port)
        self.client.call_all((method("channel.open", i) for i in range(2, BATCH + 1)), "channel.open-ok")

    def cpu_seconds(self) -> float:
        for pid in self.pids:
            for path in glob.glob(f"/proc/{pid}/task/*/schedstat"):
                with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(path) as f:
                    self.thread_ns[path] = int(f.read().split()[0])
        return sum(self.thread_ns.values()) / 1e9

    def stop_all(self) -> None:
        """Reads the CPU time until the nodes have ended, since it cannot be read afterwards."""
        with ThreadPoolExecutor(1) as pool:
            stopping = pool.submit(self.cluster.do, "stop-all")
            while not stopping.done():
                self.cpu_seconds()
                time.sleep(0.005)
            stopping.result()

    def cpu_seconds_at_rest(self) -> float:
        """Waits for the work that follows the last reply, until the broker uses under 5 % of a core."""
        now = self.cpu_seconds()
        for _ in range(100):
            time.sleep(0.05)
            before, now = now, self.cpu_seconds()
            if now - before < 0.0025 * len(self.pids):
                break
        return now

    def http_all(self, status: int, verb: str, requests: Iterable[tuple[str, object]]) -> None:
        with ThreadPoolExecutor(HTTP_CLIENTS) as pool:
            list(pool.map(lambda request: self.api.expect(status, verb, *request), requests))

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        start = self.cpu_seconds_at_rest()
        yield
        self.seconds[name] = self.cpu_seconds_at_rest() - start


def queues(run: Run, n: int, arguments: Arguments = QUORUM) -> None:
    with run.step("declare"):
        run.client.call_all((declare(i, arguments) for i in range(n)), "queue.declare-ok")
    with run.step("delete"):
        run.client.call_all((spread("queue.delete", i, queue=f"q{i}") for i in range(n)), "queue.delete-ok")


def bindings(run: Run, n: int) -> None:
    run.client.call(declare(0), "queue.declare-ok")
    for verb in ("bind", "unbind"):
        with run.step(verb):
            requests = (spread(f"queue.{verb}", i, queue="q0", exchange="amq.topic", routing_key=f"{i}.*")
                        for i in range(n))
            run.client.call_all(requests, f"queue.{verb}-ok")


def consumers(run: Run, n: int, arguments: Arguments = QUORUM) -> None:
    """Applications declare a queue before they consume, and each reply counts the queue's consumers."""
    run.client.call(declare(0, arguments), "queue.declare-ok")
    with run.step("consume"):
        requests = (spread("basic.consume", i, queue="q0", consumer_tag=f"c{i}") for i in range(n))
        run.client.call_all(requests, "basic.consume-ok")
    with run.step("declare again"):
        requests = (spread("queue.declare", i, queue="q0", passive=True) for i in range(n))
        run.client.call_all(requests, "queue.declare-ok")
    with run.step("cancel"):
        requests = (spread("basic.cancel", i, consumer_tag=f"c{i}") for i in range(n))
        run.client.call_all(requests, "basic.cancel-ok")


def channels(run: Run, n: int) -> None:
    """Every channel has a consumer on the same queue, and is closed without cancelling it."""
    numbers = range(BATCH + 1, BATCH + 1 + n)
    run.client.call(declare(0), "queue.declare-ok")
    with run.step("open"):
        run.client.call_all((method("channel.open", i) for i in numbers), "channel.open-ok")
    with run.step("consume"):
        run.client.call_all((method("basic.consume", i, queue="q0") for i in numbers), "basic.consume-ok")
    with run.step("close"):
        run.client.call_all((method("channel.close", i, reply_code=200) for i in numbers), "channel.close-ok")


def connections(run: Run, n: int) -> None:
    with run.step("open"):
        clients = [Client(run.port) for _ in range(n)]
    with run.step("close"):
        for client in clients:
            client.close()


def unacknowledged(run: Run, n: int) -> None:
    """The messages are acknowledged one by one, the newest first."""
    client = run.client
    client.call(declare(0), "queue.declare-ok")
    client.socket.sendall(message("", "q0") * n)
    client.call(method("basic.qos", prefetch_count=n), "basic.qos-ok")
    client.call(declare(0), "queue.declare-ok")
    with run.step("deliver"):
        client.call(method("basic.consume", queue="q0"), "basic.consume-ok")
        client.expect("basic.deliver", n)
    with run.step("acknowledge"):
        for newest in range(n, 0, -BATCH):
            acks = b"".join(method("basic.ack", delivery_tag=newest - i) for i in range(BATCH))
            client.call(acks + method("basic.get", queue="q0"), "basic.get-empty")


def policies(run: Run, n: int) -> None:
    """Each policy matches one of 100 queues, or none."""
    run.client.call_all((declare(i) for i in range(100)), "queue.declare-ok")
    with run.step("set"):
        bodies = ({"pattern": f"^q{i}$", "definition": {"max-length": 10}} for i in range(n))
        run.http_all(201, "PUT", ((f"policies/%2F/p{i}", body) for i, body in enumerate(bodies)))
    with run.step("clear"):
        run.http_all(204, "DELETE", ((f"policies/%2F/p{i}", None) for i in range(n)))


def vhosts(run: Run, n: int) -> None:
    with run.step("add"):
        run.http_all(201, "PUT", ((f"vhosts/v{i}", {}) for i in range(n)))
    with run.step("delete"):
        run.http_all(204, "DELETE", ((f"vhosts/v{i}", None) for i in range(n)))


def fanout(run: Run, n: int) -> None:
    """The same number of confirmed messages goes to n queues."""
    client = run.client
    client.call_all((declare(i) for i in range(n)), "queue.declare-ok")
    binds = (spread("queue.bind", i, queue=f"q{i}", exchange="amq.fanout") for i in range(n))
    client.call_all(binds, "queue.bind-ok")
    client.call(method("confirm.select"), "confirm.select-ok")
    with run.step("first message"):
        client.call(message("amq.fanout", ""), "basic.ack")
    with run.step("publish"):
        for _ in range(FANOUT_MESSAGES):
            client.call(message("amq.fanout", ""), "basic.ack")
    with run.step("close"):
        client.close()


def reach_all(run: Run, answer: str = "basic.ack") -> None:
    """Waits until every queue has answered a message. Polling a listing would itself grow with n."""
    client = Client(run.port)
    client.call(method("confirm.select"), "confirm.select-ok")
    client.call(message("amq.fanout", ""), answer)
    client.close()


def life(run: Run, n: int, arguments: Arguments) -> None:
    """Takes n queues with messages through what operators do. Their leaders are spread over three nodes."""
    with run.step("declare"):
        balanced = arguments | {"x-queue-leader-locator": "balanced"}
        run.client.call_all((declare(i, balanced) for i in range(n)), "queue.declare-ok")
        binds = (spread("queue.bind", i, queue=f"q{i}", exchange="amq.fanout") for i in range(n))
        run.client.call_all(binds, "queue.bind-ok")
    with run.step("first message"):
        reach_all(run)
    with run.step("policy change"):
        for status, limit in ((201, 10**9), (204, 2 * 10**9)):
            policy = {"pattern": "^q", "definition": {"max-length-bytes": limit}}
            run.api.expect(status, "PUT", "policies/%2F/all", policy)
            reach_all(run)
    with run.step("fail-over"):
        run.cluster.do("kill", "n3")
        reach_all(run, "basic.nack" if arguments == CLASSIC else "basic.ack")
    with run.step("rejoin"):
        run.cluster.do("start-all")
        run.attach()
        reach_all(run)
    with run.step("stop"):
        run.stop_all()
    with run.step("restart"):
        run.cluster.do("start-all")
        run.attach()
        reach_all(run)
    with run.step("delete"):
        run.client.call_all((spread("queue.delete", i, queue=f"q{i}") for i in range(n)), "queue.delete-ok")


class Dimension(NamedTuple):
    work: Callable[[Run, int], None]
    n: int
    nodes_min: int = 1


DIMENSIONS = {
    "queues": Dimension(queues, 1000),
    "classic-queues": Dimension(lambda run, n: queues(run, n, CLASSIC), 1000),
    "bindings": Dimension(bindings, 2000),
    "consumers": Dimension(consumers, 2000),
    "single-active": Dimension(lambda run, n: consumers(run, n, SINGLE_ACTIVE), 2000),
    "channels": Dimension(channels, 1000),
    "connections": Dimension(connections, 200),
    "unacknowledged": Dimension(unacknowledged, 6000),
    "policies": Dimension(policies, 100),
    "vhosts": Dimension(vhosts, 100),
    "fanout": Dimension(fanout, 100),
    "classic-life": Dimension(lambda run, n: life(run, n, CLASSIC), 500, 3),
    "quorum-life": Dimension(lambda run, n: life(run, n, QUORUM), 500, 3),
    "stream-life": Dimension(lambda run, n: life(run, n, STREAM), 200, 3),
    "max-age-life": Dimension(lambda run, n: life(run, n, STREAM | {"x-max-age": "1h"}), 200, 3),
}


def measure(work: Callable[[Run, int], None], n: int, nodes: int) -> dict[str, float]:
    with warren.Cluster(nodes, CONF) as cluster:
        run = Run(cluster)
        work(run, n)
        return run.seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dimensions", nargs="*", metavar="DIMENSION",
                        help=f"any of {', '.join(DIMENSIONS)} (default: all)")
    parser.add_argument("--nodes", type=int, default=1, help="the least size of the cluster (default: 1)")
    parser.add_argument("-n", type=int, help="the smaller number of objects (default: by dimension)")
    args = parser.parse_args()
    for name in args.dimensions:
        if name not in DIMENSIONS:
            parser.error(f"unknown dimension {name!r}; choose from {', '.join(DIMENSIONS)}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print(f"{'dimension':<16}{'step':<15}{'n':>6}{'CPU ms at n':>13}{'at 10 n':>10}{'ratio':>7}")
    for name in args.dimensions or DIMENSIONS:
        work, n, nodes_min = DIMENSIONS[name]
        n, nodes = args.n or n, max(args.nodes, nodes_min)
        small, large = measure(work, n, nodes), measure(work, 10 * n, nodes)
        for step in small:
            ratio = large[step] / small[step]
            note = f"  above the target of {TARGET_RATIO}" if ratio > TARGET_RATIO else ""
            times = f"{small[step] * 1e3:>13.1f}{large[step] * 1e3:>10.1f}"
            print(f"{name:<16}{step:<15}{n:>6}{times}{ratio:>7.1f}{note}", flush=True)


if __name__ == "__main__":
    main()
