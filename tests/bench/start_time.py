#!/usr/bin/env python3
"""Measures the time from a container's start to the line "Server startup complete" on its standard output.

  tests/bench/start_time.py [--rabbitmq ROOT] [--runs N]

It needs root. Warren's image is assembled from the built programs. ROOT is a Debian system with the package
rabbitmq-server, such as debootstrap makes; nothing in it is changed. Both brokers start in turn without
data, in the same kind of container (tests/lib/containers.py), whose own setup is part of both times. RabbitMQ
has the plugins and settings of its official management image.
"""
import argparse
import statistics
import sys
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))
from containers import Container, Image, Mount  # noqa: E402


def new_volume(scratch):
    folder = Path(tempfile.mkdtemp(dir=scratch))
    folder.chmod(0o1777)
    return Mount(folder, "/var/lib/rabbitmq")


def warren(image, scratch):
    return Container(image, scratch, mounts=[new_volume(scratch)])


def rabbitmq(root, scratch):
    empty, conf = Path(scratch, "empty"), Path(scratch, "conf")
    for folder in (empty, conf):
        folder.mkdir(exist_ok=True)
    (conf / "rabbitmq.conf").write_text("loopback_users.guest = false\nlog.console = true\n")
    (conf / "enabled_plugins").write_text("[rabbitmq_management,rabbitmq_prometheus].\n")
    return Container(SimpleNamespace(files=empty, base=root, is_on_debian=True), scratch,
                     entry_point=["/usr/lib/rabbitmq/bin/rabbitmq-server"], env={"RABBITMQ_LOGS": "-"},
                     mounts=[new_volume(scratch), Mount(conf, "/etc/rabbitmq", True)])


def seconds_to_start(container):
    begin = time.monotonic()
    with container:
        container.await_line(step_s=0.005)
        return time.monotonic() - begin


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rabbitmq", metavar="ROOT", type=Path)
    parser.add_argument("--runs", type=int, default=5)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="warren-start-", dir="/var/tmp") as scratch:
        image = Image(scratch, is_on_debian=True)
        brokers = {"Warren": lambda: warren(image, scratch)}
        if args.rabbitmq:
            brokers["RabbitMQ"] = lambda: rabbitmq(args.rabbitmq.resolve(), scratch)
        times = {name: [] for name in brokers}
        for _ in range(1 + args.runs):  # The first fills the page cache, and is not counted.
            for name, make in brokers.items():
                times[name].append(seconds_to_start(make()))
    medians = {name: statistics.median(taken[1:]) for name, taken in times.items()}
    for name, taken in times.items():
        print(f"{name}: median {medians[name]:.3f} s, from {min(taken[1:]):.3f} to {max(taken[1:]):.3f} s")
    if args.rabbitmq:
        print(f"Warren takes {medians['Warren'] / medians['RabbitMQ']:.3f} of RabbitMQ's time (target: 0.1)")


if __name__ == "__main__":
    main()
