#!/usr/bin/env python3
"""Measures a standby vhost behind a long round trip, beside idle queues and a deep backlog.

Both sites run on this machine. With few cores the standby takes processor time from its primary, so the
primary's CPU time for each message is printed beside its highest rate. That rate is measured with a consumer
that keeps up, so that little is copied, and with all messages stored and copied.
"""
import argparse
import math
import os
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from http_api import Api, path  # noqa: E402
from scratch import compiled  # noqa: E402
from standby_sites import StandbySite, nodes_of  # noqa: E402
from waiting import wait_until  # noqa: E402
from warren import Cluster, build  # noqa: E402


def cpu_s(cluster: Cluster) -> float:
    stats = [Path(f"/proc/{cluster.pid(node)}/stat").read_text().split() for node in nodes_of(cluster)]
    return sum(int(field) for stat in stats for field in stat[13:15]) / os.sysconf("SC_CLK_TCK")


@dataclass
class Step:
    memory_mb: list[list[float]]  # The peak of each node of each site.
    seconds: float = 0
    lag_s: float = 0
    primary_cpu_s: float = 0


def peaks_mb(steps: list[Step], site: int) -> list[float]:
    return [max(node) for node in zip(*(step.memory_mb[site] for step in steps))]


class Bench:
    def __init__(self, options: argparse.Namespace, first: Cluster, second: Cluster) -> None:
        self.options, self.sites = options, (first, second)
        self.primary, self.standby = StandbySite(first, "shop"), StandbySite(second, "shop")
        self.is_following = False
        self.steps: list[Step] = []

    def measure(self, title: str, is_over: Callable[[], bool], messages: int = 0) -> Step:
        """All figures but the seconds include the rounds that copy what the step has left."""
        started, cpu_before = time.monotonic(), [cpu_s(site) for site in self.sites]
        step = Step([[0.0] * site.nodes for site in self.sites])

        def look() -> float:
            """Returns the recovery point. Without a standby it asks too, so that all steps pay the same."""
            for peaks, site in zip(step.memory_mb, self.sites):
                peaks[:] = [max(peak, site.memory(node) / 1e6) for peak, node in zip(peaks, nodes_of(site))]
            rows = self.standby.api.get("standby")
            if not self.is_following:
                return math.inf
            step.lag_s = max(step.lag_s, rows[0]["lag_seconds"])
            return float(rows[0]["recovery_point_ms"]) / 1000

        wait_until(lambda: look() and is_over(), title, 900, details=self.standby.status)
        step.seconds, ended = time.monotonic() - started, time.time()
        wait_until(lambda: look() > ended, "the standby to catch up", 900, details=self.standby.status)
        step.primary_cpu_s, standby_cpu_s = (cpu_s(site) - was for site, was in zip(self.sites, cpu_before))
        rate = " | "
        if messages:
            rate = f"{messages / step.seconds:,.0f} | {step.primary_cpu_s / messages * 1e6:.2f}"
        print(f"| {title} | {step.seconds:.1f} | {rate} | {step.lag_s:.1f} "
              f"| {step.primary_cpu_s:.2f}, {standby_cpu_s:.2f} "
              f"| {max(step.memory_mb[0]):.0f}, {max(step.memory_mb[1]):.0f} |", flush=True)
        self.steps.append(step)
        return step

    def run(self, title: str, command: list[str], messages: int = 0) -> Step:
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            step = self.measure(title, lambda: process.poll() is not None, messages)
        assert process.returncode == 0, command
        return step

    def load(self, title: str, queue: str, count: int, *flags: str) -> Step:
        return self.run(title, [f"{build}/warren-perf", "-h", self.primary.uri(), "-qq", "-u", queue,
                                "-c", "1000", "-s", str(self.options.size), "-C", str(count), *flags], count)

    def add_to_backlog(self, title: str, count: int, *flags: str) -> Step:
        """Once it is full, a message leaves for each that arrives, and the standby must follow both."""
        limit = f"x-max-length={self.options.backlog}"
        return self.load(title, "backlog", count, "-y", "0", "-qa", limit, *flags)

    def fill(self) -> None:
        queues = [{"name": f"idle-{i}", "durable": True, "arguments": {"x-queue-type": "quorum"}}
                  for i in range(self.options.queues)]
        api = Api(self.primary.broker, timeout_s=900)
        api.expect(204, "POST", path("definitions", "shop"), {"queues": queues})
        self.add_to_backlog("Fill the backlog", self.options.backlog)

    def run_loads(self, how: str) -> dict[str, Step]:
        rate, count = self.options.rate, self.options.backlog
        self.run(f"Idle, {how}", ["sleep", "3"])
        return {
            "steady": self.add_to_backlog(f"Steady rate, {how}", rate * 10, "-r", str(rate)),
            "consumed": self.load(f"Highest rate, consumed, {how}", "passing", count, "-D", str(count),
                                  "-q", "1000"),
            "stored": self.add_to_backlog(f"Highest rate, stored, {how}", count),
        }

    def run_all(self, uri: str) -> None:
        options, second = self.options, self.standby.broker
        print("| Step | Seconds | Messages/s | Primary's CPU, µs each | Highest lag, s | CPU of each site, s "
              "| Largest node of each, MB |\n|---|--:|--:|--:|--:|--:|--:|")
        self.fill()
        alone = self.run_loads("alone")
        alone_mb = peaks_mb(self.steps, 0)
        self.standby.ctl("start_standby", "--uri", uri)
        self.measure("First copy", lambda: self.standby.status()["rounds"] > 0, options.backlog)
        self.standby.catch_up()
        self.is_following = True
        followed = self.run_loads("followed")
        self.is_following = False
        promotion = self.run("Promotion", [f"{build}/warrenctl", "--socket", f"{second.root}/n1/control.sock",
                                           "promote_standby", "-p", "shop", *["--force"] * options.force])
        assert self.standby.ready("backlog") == options.backlog
        assert self.standby.confirms("passing", b"open")

        print("\n| Figure | Measured | Target |\n|---|--:|--:|")
        print(f"| Lag at {options.rate:,} messages/s | {followed['steady'].lag_s:.1f} s | 3 s |")
        print(f"| Promotion | {promotion.seconds:.1f} s | 10 s |")
        for kind in "consumed", "stored":
            by_time = 1 - alone[kind].seconds / followed[kind].seconds
            by_cpu = 1 - alone[kind].primary_cpu_s / followed[kind].primary_cpu_s
            print(f"| Loss of the highest rate, {kind} | {by_time:.0%}, or {by_cpu:.0%} by CPU time | 20% |")
        more_mb = max(now - was for now, was in zip(peaks_mb(self.steps, 0), alone_mb))
        print(f"| More memory on a node of the primary | {more_mb:.0f} MB | 100 MB |")
        more_mb = max(peaks_mb(self.steps, 1)) - max(alone_mb)
        print(f"| More on a node of the standby than on the primary alone | {more_mb:.0f} MB | 100 MB |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="of each site")
    parser.add_argument("--queues", type=int, default=10000)
    parser.add_argument("--backlog", type=int, default=1000000)
    parser.add_argument("--rate", type=int, default=10000)
    parser.add_argument("--size", type=int, default=100)
    parser.add_argument("--round-trip-ms", type=int, default=100)
    parser.add_argument("--force", action="store_true", help="promote by force")
    options = parser.parse_args()
    conf = "warren.workers = 1\n"
    with Cluster(options.nodes, conf) as first, Cluster(options.nodes, conf) as second:
        port = first.sandbox.spare_port()
        # The link enters by another node than the one that leads the busy queues.
        route = [options.round_trip_ms * 500, port, first.port(nodes_of(first)[-1])]
        with subprocess.Popen([compiled("late_relay"), *map(str, route)]) as relay:
            try:
                Bench(options, first, second).run_all(f"amqp://guest:guest@127.0.0.1:{port}/shop")
            finally:
                relay.terminate()


if __name__ == "__main__":
    main()
