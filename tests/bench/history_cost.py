#!/usr/bin/env python3
"""Measures the share of a node's CPU time that the history takes while many queues are active. Needs perf.

A publisher sends one message to each queue in turn, so that every message touches another queue's history.
Consumers do not acknowledge, which makes a message as cheap as it can be. The difference between two runs
is larger than the cost, so this looks at the call stacks of one run instead.
"""
import argparse
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from flood import declare_fanout, expect, login, message_frames  # noqa: E402
from raw_client import one_write  # noqa: E402
from warren import Cluster  # noqa: E402

FUNCTIONS = re.compile(r" (series_|history_|queue_lengths_)")
ROUNDS_AHEAD = 3


def run_load(port: int, names: list[str], seconds: int) -> int:
    """Returns the number of messages that were delivered."""
    consumer, publisher = login(port), login(port)
    for first in range(0, len(names), 1000):
        batch = names[first:first + 1000]
        with one_write(consumer):
            for i, name in enumerate(batch, first):
                consumer.send(1, "basic.consume", queue=name, consumer_tag=f"{i:08}", no_ack=True)
        expect(consumer, "basic.consume-ok", len(batch))
    one_round = b"".join(message_frames(publisher, "", name, bytes(100)) for name in names)
    extra = len(consumer.coder.method("basic.deliver", {"consumer_tag": "0" * 8}))
    extra -= len(publisher.coder.method("basic.publish", {}))
    round_bytes = len(one_round) + extra * len(names)
    space, sent, received = bytearray(1 << 20), 0, 0
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if sent - received // round_bytes < ROUNDS_AHEAD:
            publisher.push(one_round)
            sent += 1
        else:
            received += consumer.s.recv_into(space)
    return received * len(names) // round_bytes


def history_share(record: str) -> tuple[float, int]:
    """The share of the samples with a function of the history on their stack, and the number of samples."""
    command = ["perf", "script", "-i", record, "-F", "ip,sym", "--inline", "--max-stack", "6"]
    stacks = subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip().split("\n\n")
    return sum(1 for stack in stacks if FUNCTIONS.search(stack)) / len(stacks), len(stacks)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--queues", type=int, default=10000)
    parser.add_argument("--seconds", type=int, default=60, help="the sweep comes once a minute")
    args = parser.parse_args()
    with Cluster(1, "warren.workers = 1") as node, tempfile.TemporaryDirectory() as directory:
        names = declare_fanout([node.port("n1")], "history", args.queues, {"x-queue-type": "classic"})
        record = f"{directory}/perf.data"
        command = ["perf", "record", "-q", "-e", "cpu-clock", "-F", "200", "--call-graph", "dwarf,2048",
                   "-o", record, "-p", str(node.pid("n1")), "--", "sleep", str(args.seconds)]
        with subprocess.Popen(command):
            delivered = run_load(node.port("n1"), names, args.seconds)
        share, samples = history_share(record)
    print(f"{delivered // args.seconds:,} messages a second")
    print(f"the history has {share:.1%} of {samples:,} samples")


if __name__ == "__main__":
    main()
