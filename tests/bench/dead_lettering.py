#!/usr/bin/env python3
"""Measures dead-lettering in bulk on three nodes of Warren, and with --rabbitmq also of RabbitMQ.

Consumers take a backlog of persistent messages, and then reject it with one basic.nack for each channel. The
clock runs from there until the dead-letter queue, which another node leads, has every message.
"""
import argparse
import statistics
import subprocess
import time

import pika

from clusters import Nodes, RabbitNodes, WarrenNodes, remove_data
from scratch import BUILD

PREFETCH_MAX = 60000
STRATEGIES = {
    "default": {},
    "at-most-once": {"x-dead-letter-strategy": "at-most-once"},
    "at-least-once": {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"},
}


def connect(nodes: Nodes, node: int) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", nodes.amqp_port(node), heartbeat=0))


def take(connection: pika.BlockingConnection, queue: str, count: int):
    """Returns a channel that holds that many messages."""
    channel = connection.channel()
    channel.basic_qos(prefetch_count=count)
    for method, _, _ in channel.consume(queue):
        if method.delivery_tag == count:
            break
    return channel


def measure(nodes: Nodes, kind: str, options: argparse.Namespace) -> float:
    """Returns dead letters a second."""
    route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    with connect(nodes, 0) as near, connect(nodes, 1) as far:
        source, target = near.channel(), far.channel()
        target.queue_declare("dead", durable=True, arguments={"x-queue-type": kind})
        source.queue_declare("source", durable=True,
                             arguments={"x-queue-type": kind, **route, **STRATEGIES[options.strategy]})
        subprocess.run([BUILD / "warren-perf", "-h", nodes.uris[0], "-u", "source", "-p", "-y", "0",
                        "-c", "1000", "-f", "persistent", "-s", str(options.size),
                        "-C", str(options.messages)],
                       check=True, stdout=subprocess.DEVNULL)
        holders = [take(near, "source", min(PREFETCH_MAX, options.messages - taken))
                   for taken in range(0, options.messages, PREFETCH_MAX)]
        started = time.monotonic()
        for holder in holders:
            holder.basic_nack(0, multiple=True, requeue=False)
        while target.queue_declare("dead", passive=True).method.message_count < options.messages:
            if time.monotonic() > started + 600:
                raise TimeoutError("not all dead letters have arrived")
            far.sleep(0.01)
        seconds = time.monotonic() - started
        for queue in "source", "dead":
            source.queue_delete(queue)
    return options.messages / seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rabbitmq", metavar="VERSION", help="such as 4.3")
    parser.add_argument("--types", nargs="+", default=["quorum", "classic"], choices=["quorum", "classic"])
    parser.add_argument("--strategy", default="default", choices=STRATEGIES,
                        help="RabbitMQ takes the others only for quorum queues")
    parser.add_argument("--messages", type=int, default=180000)
    parser.add_argument("--size", type=int, default=100)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    for broker in ["Warren", "RabbitMQ"] if options.rabbitmq else ["Warren"]:
        nodes: Nodes = WarrenNodes() if broker == "Warren" else RabbitNodes(options.rabbitmq)
        try:
            with nodes.running():
                for kind in options.types:
                    rate = statistics.median(measure(nodes, kind, options) for _ in range(options.runs))
                    print(f"{broker}, {kind} queues: {rate:,.0f} dead letters/s", flush=True)
        finally:
            remove_data(nodes)


if __name__ == "__main__":
    main()
