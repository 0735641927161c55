#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Times a start on RabbitMQ's directory until the first delivery, and `migrate` of the same messages."""
import argparse
import contextlib
import os
import re
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
import sandbox  # noqa: E402
from commands import run  # noqa: E402
from rabbitmq_volume import STARTED, NodeOnVolume  # noqa: E402
from real_rabbitmq import RabbitMQ  # noqa: E402


def memory_of(pid):
    """The anonymous and shared memory of a process and its children."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        sizes = re.findall(r"^Rss(?:Anon|Shmem):\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.M)
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return sum(map(int, sizes)) * 1024 + sum(map(memory_of, children))
    return 0


def check_backlog(node, count):
    with node.connect() as connection:
        assert connection.channel().basic_get("backlog")[0].message_count == count - 1


def time_import(box, rabbitmq, count):
    with NodeOnVolume(box, rabbitmq.home) as node:
        os.sync()
        began, memory = time.monotonic(), 0
        node.launch()
        while STARTED not in node.log():
            assert node.process.poll() is None, node.log()
            memory = max(memory, memory_of(node.process.pid))
            time.sleep(0.02)
        check_backlog(node, count)
        seconds = time.monotonic() - began
        steps = re.findall(r".*(?:importing|reading about|is up|has stopped|has finished).*", node.log())
        print(*steps, sep="\n")
    shutil.rmtree(node.data)
    print(f"import:  {count} messages in {seconds:.2f} s, with at most {memory / 1e6:.0f} MB", flush=True)
    return seconds


def time_migrate(box, rabbitmq, count):
    """The time that either broker takes to start does not count."""
    rabbitmq.start()
    with NodeOnVolume(box, rabbitmq.home / "empty") as node:
        node.start()
        os.sync()
        began = time.monotonic()
        run(f"{sandbox.BUILD}/warrenctl", "--socket", f"{node.data}/control.sock", "migrate", "--from",
            f"http://guest:guest@127.0.0.1:{rabbitmq.port('n1', 'http')}")
        check_backlog(node, count)
        return time.monotonic() - began


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", nargs="*", type=int, default=[100000, 1000000], help="of messages")
    parser.add_argument("--size", type=int, default=1000, help="of a body")
    parser.add_argument("--rabbitmq", default="3.13.7", help="its version")
    options, box = parser.parse_args(), sandbox.take()
    for count in options.counts:
        with RabbitMQ(options.rabbitmq) as rabbitmq:
            run(f"{sandbox.BUILD}/warren-perf", "--uri", f"amqp://127.0.0.1:{rabbitmq.port('n1')}",
                "-u", "backlog", "-f", "persistent", "-y", 0, "-c", 2000,
                "-s", options.size, "-C", count)
            rabbitmq.stop()
            imported = time_import(box, rabbitmq, count)
            migrated = time_migrate(box, rabbitmq, count)
        print(f"migrate: {count} messages in {migrated:.2f} s; import / migrate = {imported / migrated:.2f}")


if __name__ == "__main__":
    main()
