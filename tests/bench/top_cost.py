#!/usr/bin/env python3
"""Measures what `warrenctl top` costs three nodes: their CPU time with it, less that without it."""
import argparse
import json
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from terminal import Terminal  # noqa: E402
from threads import cpu_ns  # noqa: E402
from warren import QUORUM, Cluster, build  # noqa: E402


def percent_of_a_core(pids: list[int], seconds: float) -> float:
    def total() -> int:
        return sum(sum(cpu_ns(pid).values()) for pid in pids)

    before = total()
    time.sleep(seconds)
    return (total() - before) / seconds / 1e7


def fill(cluster: Cluster, count: int) -> None:
    """Every queue gets a message, so that each has a length, an age and counters."""
    names = [f"q{i}" for i in range(count)]
    path = Path(cluster.root, "definitions.json")
    path.write_text(json.dumps({
        "queues": [{"name": name, "vhost": "/", "durable": True, "arguments": QUORUM} for name in names],
        "bindings": [{"source": "amq.fanout", "vhost": "/", "destination": name, "destination_type": "queue",
                      "routing_key": "", "arguments": {}} for name in names]}))
    cluster.ctl("n1", "import_definitions", path, "--timeout", 600, timeout=700)
    cluster.ctl("n1", "publish", "key", "body", "--exchange", "amq.fanout", "--timeout", 120)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--queues", type=int, default=10000)
    parser.add_argument("--seconds", type=float, default=50)
    parser.add_argument("--sort", nargs="+", default=["messages", "age"])
    options = parser.parse_args()
    with Cluster(3) as cluster:
        fill(cluster, options.queues)
        pids = [cluster.pid(f"n{i}") for i in (1, 2, 3)]
        time.sleep(20)  # The queues go to sleep.
        idle = percent_of_a_core(pids, options.seconds)
        print(f"without top: {idle:.2f} % of a core", flush=True)
        for sort in options.sort:
            command = [f"{build}/warrenctl", "--socket", f"{cluster.root}/n1/control.sock",
                       "top", "--sort", sort]
            with Terminal(command) as top:
                top.see(f"{options.queues:,} queues", without=["examining"])
                print(f"top --sort {sort}: {percent_of_a_core(pids, options.seconds) - idle:.2f} % more",
                      flush=True)


if __name__ == "__main__":
    main()
