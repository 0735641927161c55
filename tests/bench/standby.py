#!/usr/bin/python3
"""Measures a standby vhost behind a long round trip, beside idle queues and a deep backlog.

Both sites run on this machine. With few cores the standby takes processor time from its primary, so the
primary's CPU time for each message is printed beside its highest rate.
"""
import argparse
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from http_api import Api, path  # noqa: E402
from scratch import compiled  # noqa: E402
from standby_sites import StandbySite, nodes_of  # noqa: E402
from waiting import wait_until  # noqa: E402
from warren import Cluster, build  # noqa: E402


class Meter:
    """The CPU time and the memory of a cluster's nodes."""

    def __init__(self, cluster: Cluster) -> None:
        self.folders = [Path(f"/proc/{cluster.pid(node)}") for node in nodes_of(cluster)]

    def cpu_s(self) -> float:
        ticks = [int(field) for f in self.folders for field in (f / "stat").read_text().split()[13:15]]
        return sum(ticks) / os.sysconf("SC_CLK_TCK")

    def memory_mb(self) -> float:
        """Of the largest node."""
        texts = [(f / "status").read_text() for f in self.folders]
        return max(int(text.split("RssAnon:")[1].split()[0]) for text in texts) / 1000


class Bench:
    def __init__(self, options: argparse.Namespace, first: Cluster, second: Cluster) -> None:
        self.options = options
        self.primary, self.standby = StandbySite(first, "shop"), StandbySite(second, "shop")
        self.meters = Meter(first), Meter(second)
        self.is_following = False

    def load(self, queue: str, count: int, *flags: str) -> list[str]:
        return [f"{build}/warren-perf", "-h", self.primary.uri(), "-qq", "-u", queue, "-c", "1000",
                "-s", str(self.options.size), "-C", str(count), *flags]

    def measure(self, title: str, is_over: Callable[[], bool], messages: int = 0) -> None:
        started, cpu_before = time.monotonic(), [meter.cpu_s() for meter in self.meters]
        memory, lag = [0.0, 0.0], 0.0

        def look() -> bool:
            nonlocal memory, lag
            memory = [max(peak, meter.memory_mb()) for peak, meter in zip(memory, self.meters)]
            if self.is_following:
                lag = max(lag, self.standby.status()["lag_seconds"])
            return is_over()

        wait_until(look, title, 900, details=self.standby.status)
        seconds = time.monotonic() - started
        cpu = [meter.cpu_s() - before for meter, before in zip(self.meters, cpu_before)]
        rate = f"{messages / seconds:,.0f} | {cpu[0] / messages * 1e6:.2f}" if messages else " | "
        print(f"| {title} | {seconds:.1f} | {rate} | {lag:.1f} | {cpu[0]:.2f}, {cpu[1]:.2f} "
              f"| {memory[0]:.0f}, {memory[1]:.0f} |", flush=True)

    def run(self, title: str, command: list[str], messages: int = 0) -> None:
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            self.measure(title, lambda: process.poll() is not None, messages)
        assert process.returncode == 0, command

    def fill(self) -> None:
        queues = [{"name": f"idle-{i}", "durable": True, "arguments": {"x-queue-type": "quorum"}}
                  for i in range(self.options.queues)]
        api, count = Api(self.primary.broker, timeout_s=900), self.options.backlog
        api.expect(204, "POST", path("definitions", "shop"), {"queues": queues})
        self.run("Fill the backlog", self.load("backlog", count, "-y", "0"), count)

    def run_all(self, uri: str) -> None:
        options, second = self.options, self.standby.broker
        print("| Step | Seconds | Messages/s | Primary's CPU, µs each | Highest lag, s | CPU of each site, s "
              "| Largest node of each, MB |\n|---|--:|--:|--:|--:|--:|--:|")
        self.fill()
        fastest = self.load("passing", options.backlog, "-D", str(options.backlog), "-q", "1000")
        self.run("Highest rate, alone", fastest, options.backlog)
        count = options.rate * 10
        steady = self.load("backlog", count, "-y", "0", "-r", str(options.rate))
        self.run("Steady rate, alone", steady, count)
        self.standby.ctl("start_standby", "--uri", uri)
        self.measure("First copy", lambda: self.standby.status()["rounds"] > 0, options.backlog + count)
        self.standby.catch_up()
        self.is_following = True
        self.run("Idle", ["sleep", "5"])
        self.run("Steady rate, all copied", steady, count)
        self.run("Highest rate, followed", fastest, options.backlog)
        self.is_following = False
        self.run("Promotion", [f"{build}/warrenctl", "--socket", f"{second.root}/n1/control.sock",
                               "promote_standby", "-p", "shop", *["--force"] * options.force])
        assert self.standby.ready("backlog") == options.backlog + 2 * count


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
