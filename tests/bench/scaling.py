#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Shows how the broker's CPU time grows from n to 10 n objects of each kind, and what more workers cost.

It covers creation and removal, and for each queue type a policy change, a fail-over and a restart.
A ratio near 10 means that the cost is linear. The dimensions that begin with "one-" make requests about one
object beside the others, so their ratio should be near 1. Those that begin with "workers-" compare numbers of
workers. Every run starts a cluster of its own. The time is the CPU time of the broker's threads, so the
client's speed and other programs matter little. Nothing is asserted about it.
"""
import argparse
import os
import resource
import sys
from collections.abc import Callable
from typing import NamedTuple

import scaling_workers
from scaling_run import (BATCH, CLASSIC, QUORUM, SINGLE_ACTIVE, STREAM, Arguments, Client, Run, declare,
                         message, method, spread)

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
import warren  # noqa: E402
from one_object import Objects  # noqa: E402

CONF = "warren.workers = 2\nchannel_max = 0\nlog.console.level = warning\n"
TARGET_RATIO = 12
ONE_OBJECT_RATIO = 1.5
FANOUT_MESSAGES = 100
REPEATS = 20  # Of a request about one object, in each of the rounds.
ROUNDS = 3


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


def time_request(run: Run, name: str, request: Callable[[], object]) -> None:
    """The node's periodic work grows with its objects and falls into some rounds, so the best one counts."""
    rounds = []
    for _ in range(ROUNDS):
        start = run.cpu_seconds_at_rest()
        for _ in range(REPEATS):
            request()
        rounds.append((run.cpu_seconds() - start) / REPEATS)
    run.seconds[name] = min(rounds)


def one_object(run: Run, n: int) -> None:
    """There are n other objects of each kind."""
    with Objects(run.cluster) as objects:
        objects.add_others(n)
        for name, request in objects.requests().items():
            time_request(run, name, request)


def one_queue(run: Run, n: int) -> None:
    """An autoscaler polls one queue, beside n consumers of 100 others."""
    run.client.call_all((declare(i) for i in range(101)), "queue.declare-ok")
    run.client.call(method("basic.consume", queue="q0"), "basic.consume-ok")
    consumes = (spread("basic.consume", i, queue=f"q{1 + i % 100}") for i in range(n))
    run.client.call_all(consumes, "basic.consume-ok")
    time_request(run, "GET", lambda: run.api.get("queues/%2F/q0"))


def overview(run: Run, n: int) -> None:
    """There are n vhosts."""
    run.api.expect(204, "POST", "definitions", {"vhosts": [{"name": f"v{i}"} for i in range(n)]})
    time_request(run, "whole", lambda: run.api.get("overview"))
    time_request(run, "with columns", lambda: run.api.get("overview?columns=queue_totals,object_totals"))


class Dimension(NamedTuple):
    work: Callable[[Run, int], None]
    n: int
    nodes_min: int = 1
    target: float = TARGET_RATIO
    factor: int = 10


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
    "overview": Dimension(overview, 200),
    "one-object": Dimension(one_object, 200, target=ONE_OBJECT_RATIO),
    "one-queue": Dimension(one_queue, 200, target=ONE_OBJECT_RATIO, factor=50),
}


def measure(work: Callable[[Run, int], None], n: int, nodes: int) -> dict[str, float]:
    with warren.Cluster(nodes, CONF) as cluster:
        run = Run(cluster)
        work(run, n)
        return run.seconds


def print_growth(names: list[str], smaller: int | None, nodes_min: int) -> None:
    print(f"{'dimension':<16}{'step':<17}{'n':>6}{'CPU ms':>10}{'larger n':>10}{'CPU ms':>10}{'ratio':>7}")
    for name in names:
        d = DIMENSIONS[name]
        n, nodes = smaller or d.n, max(nodes_min, d.nodes_min)
        small, large = measure(d.work, n, nodes), measure(d.work, d.factor * n, nodes)
        for step in small:
            ratio = large[step] / small[step]
            note = f"  above the target of {d.target}" if ratio > d.target else ""
            times = f"{n:>6}{small[step] * 1e3:>10.2f}{d.factor * n:>10}{large[step] * 1e3:>10.2f}"
            print(f"{name:<16}{step:<17}{times}{ratio:>7.1f}{note}", flush=True)


def main() -> None:
    known = [*DIMENSIONS, *scaling_workers.CASES]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dimensions", nargs="*", metavar="DIMENSION",
                        help=f"any of {', '.join(known)}, or workers for all that begin so (default: all)")
    parser.add_argument("--nodes", type=int, default=1, help="the least size of the cluster (default: 1)")
    parser.add_argument("-n", type=int, help="the smaller number of objects (default: by dimension)")
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 16], choices=range(1, 17), metavar="N",
                        help="the numbers of workers to compare (default: 1 16)")
    args = parser.parse_args()
    names = []
    for name in args.dimensions or known:
        if name not in [*known, "workers"]:
            parser.error(f"unknown dimension {name!r}; choose from {', '.join(known)}")
        names += scaling_workers.CASES if name == "workers" else [name]
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if of_objects := [name for name in names if name in DIMENSIONS]:
        print_growth(of_objects, args.n, args.nodes)
    if of_workers := [name for name in names if name in scaling_workers.CASES]:
        scaling_workers.print_cases(of_workers, args.workers)


if __name__ == "__main__":
    main()
