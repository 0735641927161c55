#!/usr/bin/env python3
"""Plays an outage of the consumers on three nodes, and prints a table.

A backlog builds, partly while one node is down. That node returns and another one dies. Then all crash and
restart, and the backlog is drained from a cold disk. Progress goes to standard error.
"""
import argparse
import contextlib
import os
import signal
import statistics
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import pika
from cloud_disk import cloud_limits, device_of, volume
from clusters import NODES, Nodes, RabbitNodes, WarrenNodes, remove_data
from pika.adapters.blocking_connection import BlockingChannel
from scratch import BUILD, SECTOR_BYTES, SECTORS_WRITTEN_FIELD

BODY_BYTES = 1000
QUIET_QUEUE = "quiet"
STEP_LIMIT_S = 3600
READS_FIELD, SECTORS_READ_FIELD = 0, 2
PERSISTENT = pika.BasicProperties(delivery_mode=2)


@dataclass
class Cost:
    """What a step took, on the devices of all nodes together."""
    seconds: float = 0
    reads: float = 0
    bytes_read: float = 0
    bytes_written: float = 0
    waits_ms: list[float] = field(default_factory=list)  # For the confirms of the quiet queue.


class Outage:
    def __init__(self, nodes: Nodes, queues: int, figures: dict[str, str]) -> None:
        self.nodes = nodes
        self.queues = [f"backlog-{number}" for number in range(queues)]
        self.figures = figures

    def note(self, row: str, value: float, unit: str = "", digits: int = 0) -> None:
        self.figures[row] = f"{value:,.{digits}f}{unit}"
        print(f"  {row}: {self.figures[row]}", file=sys.stderr, flush=True)

    @contextlib.contextmanager
    def channel(self) -> Iterator[BlockingChannel]:
        address = pika.ConnectionParameters("127.0.0.1", self.nodes.port, heartbeat=0)
        with pika.BlockingConnection(address) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield channel

    def perf(self, flags: str) -> None:
        command = [str(BUILD / "warren-perf"), "--uri", f"amqp://127.0.0.1:{self.nodes.port}", "-p"]
        subprocess.run(command + flags.split(), check=True, stdout=subprocess.DEVNULL)

    def files(self) -> list[Path]:
        return [Path(parent, name) for top in self.nodes.folders for parent, _, names in os.walk(top)
                for name in names]

    def disk_mb(self) -> float:
        blocks = {}
        for path in self.files():
            with contextlib.suppress(FileNotFoundError):
                status = path.stat()
                blocks[status.st_dev, status.st_ino] = status.st_blocks
        return sum(blocks.values()) * SECTOR_BYTES / 1e6

    def empty_page_cache(self) -> None:
        subprocess.run(["sync", "--file-system", *self.nodes.folders], check=True)
        for path in filter(Path.is_file, self.files()):
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def device_counters(self) -> list[int]:
        devices = {device_of(folder) for folder in self.nodes.folders}
        rows = [Path("/sys/dev/block", device, "stat").read_text().split() for device in devices]
        return [sum(map(int, column)) for column in zip(*rows)]

    def time_confirms(self, stop: threading.Event) -> list[float]:
        waits_ms: list[float] = []
        with self.channel() as channel:
            while not stop.wait(0.01) or not waits_ms:
                began = time.monotonic()
                while not is_confirmed(channel, QUIET_QUEUE):
                    time.sleep(0.01)
                waits_ms.append((time.monotonic() - began) * 1000)
        return waits_ms

    @contextlib.contextmanager
    def step(self, messages: int = 1, times_confirms: bool = True) -> Iterator[Cost]:
        """The cost is filled in at the end, with requests and bytes divided by `messages`."""
        cost, stop, pool = Cost(), threading.Event(), ThreadPoolExecutor(1)
        waits = pool.submit(self.time_confirms, stop) if times_confirms else None
        pool.shutdown(wait=False)
        signal.alarm(STEP_LIMIT_S)
        before, began = self.device_counters(), time.monotonic()
        try:
            yield cost
        finally:
            stop.set()
        cost.seconds = time.monotonic() - began
        grown = [(new - old) / messages for old, new in zip(before, self.device_counters())]
        cost.reads = grown[READS_FIELD]
        cost.bytes_read = grown[SECTORS_READ_FIELD] * SECTOR_BYTES
        cost.bytes_written = grown[SECTORS_WRITTEN_FIELD] * SECTOR_BYTES
        cost.waits_ms = waits.result() if waits else []

    def await_confirms(self) -> None:
        waiting = [QUIET_QUEUE, *self.queues]
        while waiting:
            with contextlib.suppress(pika.exceptions.AMQPError), self.channel() as channel:
                while waiting and is_confirmed(channel, waiting[-1]):
                    waiting.pop()
            time.sleep(0.02)

    def declare(self) -> None:
        arguments = {"x-queue-type": "quorum", "x-queue-leader-locator": "client-local"}
        with self.channel() as channel:
            for key, queue in enumerate([*self.queues, QUIET_QUEUE]):
                channel.queue_declare(queue, durable=True, arguments=arguments)
                channel.queue_bind(queue, "amq.direct", str(key))
        with self.step() as cost:
            time.sleep(3)
        self.note("Idle: disk in use", self.disk_mb(), " MB")
        self.note("Idle: the quiet queue's median confirm", statistics.median(cost.waits_ms), " ms", 1)

    def publish(self, messages: int) -> Cost:
        with self.step(messages) as cost:
            self.perf(f"-y 0 -u {self.queues[0]} -e amq.direct --routing-keys {len(self.queues)} "
                      f"-f persistent -s {BODY_BYTES} -c 1000 -C {messages}")
        return cost

    def fill(self, messages: int) -> None:
        cost = self.publish(messages)
        self.note("Filling: rate", messages / cost.seconds, "/s")
        self.note("Filling: bytes written for each message and node", cost.bytes_written / len(NODES))
        self.note("Filling: the quiet queue's median confirm", statistics.median(cost.waits_ms), " ms", 1)

    def catch_up(self, missed: int) -> None:
        self.nodes.kill(2)
        self.publish(missed)
        self.empty_page_cache()
        with self.step(missed) as cost:
            self.nodes.start(2)
            time.sleep(1)
            self.nodes.kill(1)
            self.await_confirms()
        self.note("Catching up: time", cost.seconds, " s", 1)
        self.note("Catching up: bytes written for each missed message", cost.bytes_written)
        self.note("Catching up: bytes read for each missed message", cost.bytes_read)
        self.note("Catching up: the quiet queue's longest wait", max(cost.waits_ms), " ms")

    def restart(self) -> None:
        self.nodes.kill(0, 2)
        self.empty_page_cache()
        with self.step(times_confirms=False) as cost:
            self.nodes.start(*NODES)
            self.await_confirms()
        self.note("Restart of all nodes: time", cost.seconds, " s", 1)
        time.sleep(3)
        self.note("Restart of all nodes: disk in use", self.disk_mb(), " MB")

    def consume(self, queues: list[str], each: int) -> Cost:
        with self.step(each * len(queues)) as cost:
            for queue in queues:
                self.perf(f"-x 0 -u {queue} -q 1000 -A 50 -D {each}")
        return cost

    def drain(self, each: int) -> None:
        self.empty_page_cache()
        first = self.consume(self.queues[:1], each)
        self.note("Draining one queue: rate", each / first.seconds, "/s")
        self.note("Draining one queue: read requests for each message", first.reads, digits=3)
        self.note("Draining one queue: bytes read for each message", first.bytes_read)
        others = self.consume(self.queues[1:], each) if self.queues[1:] else Cost()
        self.note("Draining all queues: time", first.seconds + others.seconds, " s", 1)

    def rest(self) -> None:
        with self.step():
            time.sleep(10)
            self.note("10 s later: disk in use", self.disk_mb(), " MB")
            time.sleep(20)
            self.note("30 s later: disk in use", self.disk_mb(), " MB")


def is_confirmed(channel: BlockingChannel, queue: str) -> bool:
    try:
        channel.basic_publish("", queue, b"probe" * 4, PERSISTENT, mandatory=True)
    except pika.exceptions.NackError:
        return False
    return True


def play(outage: Outage, missed_percent: int, args: argparse.Namespace) -> None:
    nodes, queues = outage.nodes, len(outage.queues)
    each = args.messages // queues
    missed = each * missed_percent // 100
    with contextlib.ExitStack() as stack:
        stack.callback(remove_data, nodes)
        if args.disk != "plain":
            for folder in nodes.folders:
                stack.enter_context(volume(folder))
        if args.disk == "cloud":
            stack.enter_context(cloud_limits(nodes.folders))
        stack.enter_context(nodes.running())
        stack.callback(signal.alarm, 0)
        outage.declare()
        outage.fill((each - missed) * queues)
        outage.catch_up(missed * queues)
        if args.until != "catch-up":
            outage.restart()
            outage.drain(each)
        if args.until == "rest":
            outage.rest()


def print_table(columns: dict[str, dict[str, str]]) -> None:
    print("| Figure | " + " | ".join(columns) + " |")
    print("|---|" + "--:|" * len(columns))
    for row in max(columns.values(), key=len):
        print(f"| {row} | " + " | ".join(figures.get(row, "failed") for figures in columns.values()) + " |")


def case(text: str) -> tuple[int, int]:
    queues, percent = map(int, text.split(":"))
    if queues < 1 or not 0 < percent < 100:
        raise ValueError(text)
    return queues, percent


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--messages", type=int, default=600_000, help="in all queues together (600000)")
    parser.add_argument("--cases", type=case, nargs="+", default=[(1, 3), (1, 50), (100, 50)],
                        metavar="QUEUES:PERCENT", help="queues, and what a node misses (1:3 1:50 100:50)")
    parser.add_argument("--disk", choices=["plain", "loop", "cloud"], default="plain",
                        help="the machine's (default), a loop device for each node, or that with limits")
    parser.add_argument("--rabbitmq", metavar="VERSION", help="also run this RabbitMQ, such as 4.3")
    parser.add_argument("--other", type=Path, metavar="DIR", help="also run the Warren that is built there")
    parser.add_argument("--no-warren", action="store_true", help="run only RabbitMQ")
    parser.add_argument("--until", choices=["catch-up", "drain", "rest"], default="rest", help="last step")
    args = parser.parse_args()
    if args.no_warren and not args.rabbitmq:
        parser.error("--no-warren needs --rabbitmq")
    if args.other and not (args.other / "warren").exists():
        parser.error(f"there is no program {args.other / 'warren'}")
    if any(args.messages // queues * percent < 100 for queues, percent in args.cases):
        parser.error("with so few messages, a node would miss none of a queue")
    return args


def give_up(*_: object) -> None:
    raise RuntimeError(f"a step took more than {STEP_LIMIT_S} s")


def main() -> int:
    args = parse_arguments()
    signal.signal(signal.SIGALRM, give_up)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    brokers: dict[str, Callable[[], Nodes]] = {}
    if not args.no_warren:
        brokers["Warren"] = WarrenNodes
    if args.other:
        brokers["The other build"] = lambda: WarrenNodes(args.other.absolute())
    if args.rabbitmq:
        brokers["RabbitMQ"] = lambda: RabbitNodes(args.rabbitmq)
    columns: dict[str, dict[str, str]] = {}
    has_failed = False
    for queues, percent in args.cases:
        for broker, make_nodes in brokers.items():
            title = f"{broker}, {queues} {'queue' if queues == 1 else 'queues'}, {percent} % missed"
            print(title, file=sys.stderr, flush=True)
            columns[title] = {}
            try:
                play(Outage(make_nodes(), queues, columns[title]), percent, args)
            except Exception:  # The other columns are still worth having.
                traceback.print_exc()
                has_failed = True
    print(f"{args.messages:,} messages on the {args.disk} disk:\n")
    print_table(columns)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
