#!/usr/bin/env python3
"""Measures the rate of a quorum queue that keeps its messages, and the memory of a kept message.

The rate is that of three nodes, with bodies of 1 kB and a window and a prefetch of 1,000.
"""
import argparse
import contextlib
import json
import statistics
import subprocess
import sys
import time

from scratch import BUILD, TOP

sys.path.insert(0, str(TOP / "tests" / "lib"))
from warren import Cluster  # noqa: E402

CONF = "warren.workers = 1\n"
POLICY = ("set_policy", "keep", "", '{"keep-for": "1h"}')
REST_S = 16  # A worker frees its cached log records after ten seconds without a write.


def load(port: int, options: str) -> int:
    """Returns the number of deliveries."""
    command = [f"{BUILD}/warren-perf", "-h", f"amqp://127.0.0.1:{port}", "--json", "-qq", *options.split()]
    return int(json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["received"])


def measure_rates(args: argparse.Namespace) -> None:
    with contextlib.ExitStack() as stack:
        keeping = stack.enter_context(Cluster(3, CONF))
        keeping.ctl("n1", *POLICY)
        ports = {"keeping": keeping.port("n1"), "plain": stack.enter_context(Cluster(3, CONF)).port("n1")}
        if args.other:
            ports[args.other] = stack.enter_context(Cluster(3, CONF, {"WARREN_BUILD": args.other})).port("n1")
        if args.rabbitmq:
            ports["RabbitMQ"] = args.rabbitmq
        options = f"-s 1000 -c 1000 -q 1000 -z {args.seconds}"
        rounds = [[load(port, options) / args.seconds for port in ports.values()] for _ in range(args.rounds)]
    rates = [statistics.median(column) for column in zip(*rounds)]
    for name, rate in zip(ports, rates):
        print(f"{name:20} {rate:10,.0f} deliveries a second  (keeping: {rates[0] / rate:.2f} times this)")


def measure_memory(count: int) -> None:
    """The first half fills the caches, whose size is fixed."""
    with Cluster(1, CONF + "warren.wal_file_bytes = 8MiB\n") as node:
        node.ctl("n1", *POLICY)
        used = []
        for _ in range(2):
            load(node.port("n1"), f"-u kept -s 100 -c 1000 -q 1000 -C {count} -D {count}")
            time.sleep(REST_S)
            used.append(node.memory("n1"))
        kept = node.queue_row("n1", "kept", "messages_kept")["messages_kept"]
    print(f"{(used[1] - used[0]) / count:.1f} bytes of memory for each of {kept:,} kept messages")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=["rate", "memory"])
    parser.add_argument("--rabbitmq", type=int, metavar="PORT", help="of a running cluster of three")
    parser.add_argument("--other", metavar="DIR", help="another build, whose queue does not keep")
    for name, default in {"seconds": 5, "rounds": 3, "messages": 4_000_000}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    if args.what == "rate":
        measure_rates(args)
    else:
        measure_memory(args.messages // 2)


if __name__ == "__main__":
    main()
