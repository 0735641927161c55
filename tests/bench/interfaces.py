#!/usr/bin/env python3
"""Times each feature through each interface that has it, on a small and a large input, beside RabbitMQ.

It starts one node of each broker, which needs root for RabbitMQ, and takes about two minutes.
features.py has the requests. Each figure is the median of requests that are made one after another.
"""
import argparse
import base64
import contextlib
import http.client
import json
import math
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from compare import two_digits  # noqa: E402
from features import SIZES, Feature, Request, features, populate, queue_of  # noqa: E402
from over_url import CTL, environment, url_of  # noqa: E402
from real_rabbitmq import DEBIAN, RabbitMQ  # noqa: E402
from scratch import compiled  # noqa: E402
from warren import AS_SHIPPED, Cluster  # noqa: E402

Node = Cluster | RabbitMQ
WORKERS = 4  # A message then passes between workers, as it does on most servers.
SECONDS = 0.2  # A request is repeated for this long.
PLACEMENTS = 4  # Direct reply-to is timed with so many queues, which lie on different workers.
CALLS = (("classic", 100), ("classic", 100_000), ("quorum", 100))  # The queue's type and the body's bytes.
HTTP, SOCKET, URL, AMQP = "HTTP", "`warrenctl`", "`warrenctl --url`", "AMQP"
HEADERS = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode(),
           "Content-Type": "application/json"}


@dataclass
class Timing:
    feature: str
    variant: str  # The input, in words.
    interface: str
    ours_ms: float
    theirs_ms: float | None = None  # None if RabbitMQ lacks the feature, or that interface.

    @property
    def ratio(self) -> float | None:
        return None if self.theirs_ms is None else self.theirs_ms / self.ours_ms

    def cells(self) -> list[str]:
        ours = [self.feature, self.variant, self.interface, f"{two_digits(self.ours_ms)} ms"]
        if self.theirs_ms is None:
            return [*ours, "", ""]
        return [*ours, f"{two_digits(self.theirs_ms)} ms", two_digits(self.theirs_ms / self.ours_ms)]


@dataclass
class Client:
    """Keeps its HTTP connections open, and does not parse the answers."""
    node: Node
    connections: dict[str, http.client.HTTPConnection] = field(default_factory=dict)

    def prepare(self, request: Request) -> Callable[[], bytes]:
        kind = "prometheus" if request.target.startswith("/metrics") else "http"
        target = request.target if kind == "prometheus" else f"/api/{request.target}"
        body = None if request.body is None else json.dumps(request.body).encode()
        if kind in self.connections:
            self.connections[kind].close()  # The broker may have closed it since.
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port("n1", kind), timeout=300)
        self.connections[kind] = connection

        def send() -> bytes:
            connection.request(request.method, target, body, HEADERS)
            answer = connection.getresponse()
            text = answer.read()
            if answer.status >= 300:
                raise SystemExit(f"{request.method} {target}: {answer.status} {text[:300]!r}")
            return text

        return send

    def ask(self, request: Request) -> bytes:
        return self.prepare(request)()


def median_ms(action: Callable[[], object], before: Callable[[], object], runs_min: int) -> float:
    times: list[float] = []
    began = time.perf_counter()
    while len(times) < runs_min or time.perf_counter() - began < SECONDS:
        before()
        started = time.perf_counter()
        action()
        times.append(time.perf_counter() - started)
    return statistics.median(times) * 1000


def command_of(node: Node, interface: str, words: list[str]) -> Callable[[], object]:
    if isinstance(node, RabbitMQ):
        return lambda: node.rabbitmqctl(*words)
    way = ["--url", url_of(node, "guest")] if interface == URL else [
        "--socket", f"{node.root}/n1/control.sock"]
    return lambda: subprocess.run([CTL, *way, *words], check=True, capture_output=True,
                                  env=environment(WARREN_PASSWORD="guest"))


def time_feature(node: Node, feature: Feature, interface: str) -> float:
    before = Client(node).prepare(feature.before) if feature.before else lambda: None
    if interface == HTTP:
        return median_ms(Client(node).prepare(feature.http), before, 3)
    runs_min = 3 if isinstance(node, Cluster) else 1  # rabbitmqctl takes most of a second to start.
    return median_ms(command_of(node, interface, feature.words), before, runs_min)


def time_features(ours: Cluster, theirs: RabbitMQ | None, chosen: list[Feature]) -> Iterator[Timing]:
    for feature in chosen:
        ways = {HTTP: feature.http, SOCKET: feature.words, URL: feature.words and feature.is_over_url}
        in_rabbitmq = {HTTP: feature.in_rabbitmq_api, SOCKET: feature.in_rabbitmqctl, URL: False}
        for interface in (name for name, way in ways.items() if way):
            nodes = [ours, theirs] if theirs and in_rabbitmq[interface] else [ours]
            yield Timing(feature.name, feature.variant, interface,
                         *(time_feature(node, feature, interface) for node in nodes))


def time_direct_reply(node: Node, kind: str, body_bytes: int) -> float:
    """The mean over several queues. Each run also has its connections on other workers."""
    times = []
    for queue in (f"calls{i}" for i in range(PLACEMENTS)):
        Client(node).ask(Request("PUT", f"queues/%2F/{queue}", queue_of(kind)))
        command = [compiled("direct_reply", "-lrabbitmq"), node.port("n1"), queue, body_bytes, 2 * SECONDS]
        times.append(float(subprocess.check_output([str(word) for word in command])) / 1000)
        Client(node).ask(Request("DELETE", f"queues/%2F/{queue}"))
    return statistics.mean(times)


def time_all(ours: Cluster, theirs: RabbitMQ | None, only: list[str]) -> Iterator[Timing]:
    def is_chosen(name: str) -> bool:
        return not only or any(word.lower() in name.lower() for word in only)

    nodes = [ours, theirs] if theirs else [ours]
    for kind, body_bytes in CALLS if is_chosen("A call by direct reply-to") else ():
        yield Timing("A call by direct reply-to", f"{body_bytes:,} bytes, {kind}", AMQP,
                     *(time_direct_reply(node, kind, body_bytes) for node in nodes))
    for size in SIZES:
        chosen = [feature for feature in features(size) if is_chosen(feature.name)]
        with contextlib.ExitStack() as clients:
            for node in nodes if chosen else []:
                clients.enter_context(populate(node, Client(node).ask, size))
            yield from time_features(ours, theirs, chosen)


def measure(only: list[str], has_rabbitmq: bool = True) -> list[Timing]:
    timings = []
    with contextlib.ExitStack() as stack:
        ours = stack.enter_context(Cluster(1, f"warren.workers = {WORKERS}", env=AS_SHIPPED))
        plugins = ("rabbitmq_management", "rabbitmq_prometheus")
        theirs = stack.enter_context(RabbitMQ(DEBIAN, plugins=plugins)) if has_rabbitmq else None
        for timing in time_all(ours, theirs, only):
            print(*timing.cells(), sep="  ", flush=True)
            timings.append(timing)
    return timings


def worst(timings: list[Timing]) -> list[Timing]:
    """Each feature's variant with the lowest ratio, or its slowest if RabbitMQ does not have it."""
    by_feature: dict[str, list[Timing]] = {}
    for timing in timings:
        by_feature.setdefault(timing.feature, []).append(timing)
    return [min(variants, key=lambda t: (t.ratio or math.inf, -t.ours_ms))
            for variants in by_feature.values()]


def table(timings: list[Timing]) -> str:
    head = ["| Feature | Worst variant | Interface | Warren | RabbitMQ | Ratio |",
            "|---|---|---|--:|--:|--:|"]
    return "\n".join(head + [f"| {' | '.join(timing.cells())} |" for timing in worst(timings)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", metavar="TEXT", help="only the features whose name contains one")
    parser.add_argument("--alone", action="store_true", help="without RabbitMQ")
    args = parser.parse_args()
    timings = measure(args.only, not args.alone)
    if not timings:
        parser.error("no feature has such a name")
    print(f"\n{table(timings)}")


if __name__ == "__main__":
    main()
