#!/usr/bin/env python3
"""Measures ordered message groups beside a plain quorum queue, and beside RabbitMQ's way to order by key.

That way is a consistent-hash exchange, which needs its plugin, with a quorum queue and a single active
consumer for each consumer. It keeps the order through a requeue only with a prefetch of 1, so it is measured
both with that and with the prefetch of the others. Each broker must be running on 127.0.0.1.
"""
import argparse
import json
import os
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pika

NAME = "groups-bench"
QUORUM: dict[str, object] = {"x-queue-type": "quorum"}
BUILD = os.environ.get("WARREN_BUILD", Path(__file__).resolve().parents[2] / "build")


@dataclass
class Row:
    title: str
    port: int
    prefetch: int
    arguments: dict[str, object]
    is_hashed: bool = False


def run_load(row: Row, queues: int, args: argparse.Namespace) -> float:
    uri = f"amqp://guest:guest@127.0.0.1:{row.port}/{args.vhost.replace('/', '%2F')}"
    options = {"uri": uri, "queue": NAME, "queues": queues, "exchange": NAME, "routing-keys": args.groups,
               "consumers": args.consumers, "qos": row.prefetch, "confirm": args.window, "size": args.size,
               "time": args.seconds, "flag": "persistent"}
    command = [f"{BUILD}/warren-perf", "--predeclared", "--json", *(f"--{k}={v}" for k, v in options.items())]
    result = json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)
    return float(result["received"]) / args.seconds


def measure(row: Row, args: argparse.Namespace) -> float:
    names = [f"{NAME}-{i + 1}" for i in range(args.consumers)] if row.is_hashed else [NAME]
    parameters = pika.ConnectionParameters("127.0.0.1", row.port, args.vhost, heartbeat=0)
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.exchange_declare(NAME, "x-consistent-hash" if row.is_hashed else "fanout", durable=True)
        try:
            for name in names:
                channel.queue_declare(name, durable=True, arguments=QUORUM | row.arguments)
                channel.queue_bind(name, NAME, "1")
            return run_load(row, len(names), args)
        finally:
            for name in names:
                channel.queue_delete(name)
            channel.exchange_delete(NAME)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warren_port", type=int)
    parser.add_argument("rabbitmq_port", type=int, nargs="?")
    parser.add_argument("--vhost", default="/")
    for name, default in {"groups": 10000, "consumers": 20, "prefetch": 100, "window": 1000, "size": 100,
                          "seconds": 10, "rounds": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    args = parser.parse_args()
    rows = [Row("Warren, ordered groups", args.warren_port, args.prefetch,
                {"x-message-group-by": "routing-key"}),
            Row("Warren, a plain quorum queue", args.warren_port, args.prefetch, {})]
    for prefetch in (1, args.prefetch) if args.rabbitmq_port else ():
        rows.append(Row(f"RabbitMQ, hashed, prefetch {prefetch}", args.rabbitmq_port, prefetch,
                        {"x-single-active-consumer": True}, is_hashed=True))
    rounds = [[measure(row, args) for row in rows] for _ in range(args.rounds)]
    rates = [statistics.median(column) for column in zip(*rounds)]
    for row, rate in zip(rows, rates):
        ratio = "" if row is rows[0] else f"  (groups: {rates[0] / rate:.2f} times this)"
        print(f"{row.title:34} {rate:10,.0f} deliveries a second{ratio}")


if __name__ == "__main__":
    main()
