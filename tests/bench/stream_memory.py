#!/usr/bin/env python3
"""Writes ten times a node's memory limit to streams, and prints the longest wait for a confirm.

Each node gets a control group of its own, which counts its page cache as a container's does. It needs root.
"""
import argparse
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from cloud_disk import control_group
from clusters import NODES, Nodes, RabbitNodes, WarrenNodes, remove_data
from loads import Broker, RunFailed, perf, settle
from scratch import BUILD

BODY_BYTES = 1000
TIMES_THE_LIMIT = 10


@contextlib.contextmanager
def memory_limit(pid: int, limit_bytes: int) -> Iterator[None]:
    """The limit covers what the process allocates or caches from now on."""
    with control_group("memory", pid) as group:
        files = [group / name for name in ("memory.max", "memory.limit_in_bytes") if (group / name).exists()]
        if not files:
            raise SystemExit(f"the controller memory is not enabled in {group.parent}/cgroup.subtree_control")
        files[0].write_text(str(limit_bytes))
        yield


def measure(nodes: Nodes, limit_mib: int, streams: int = 1) -> str:
    each = TIMES_THE_LIMIT * (limit_mib << 20) // BODY_BYTES // streams
    flags = f"--queues {streams} -x {streams} -y 0 -c {max(1000 // streams, 100)} -C {each}"
    with contextlib.ExitStack() as stack:
        for node in NODES:
            stack.enter_context(memory_limit(nodes.pid(node), limit_mib << 20))
        if isinstance(nodes, WarrenNodes):  # It notices the limit, as it would at its start in a container.
            for node in NODES:
                nodes.cluster.await_log(f"n{node + 1}", f" of {limit_mib} MiB")
        settle()
        try:
            result = perf(Broker(*nodes.uris).stream, flags)
        except RunFailed as failure:
            return f"failed: {str(failure).splitlines()[-1]}"
    waits = result["confirm_latency_ms"]
    return (f"{result['confirmed_per_s']:,.0f}/s; a confirm takes {waits['median']:.1f} ms at the median, "
            f"{waits['p99']:.0f} ms at p99 and {waits['max']:.0f} ms at most")


def report(name: str, nodes: Nodes, args: argparse.Namespace) -> None:
    try:
        with nodes.running():
            print(f"{name}: {measure(nodes, args.limit_mib, args.streams)}", flush=True)
    finally:
        remove_data(nodes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, nargs="+", default=[BUILD], help="folders with builds")
    parser.add_argument("--rabbitmq", metavar="VERSION", help="also run this RabbitMQ, such as 4.3")
    parser.add_argument("--limit-mib", type=int, default=256, help="of each node (256)")
    parser.add_argument("--streams", type=int, default=1)
    args = parser.parse_args()
    if args.limit_mib < 1 or args.streams < 1:
        parser.error("--limit-mib and --streams must be at least 1")
    if os.geteuid() != 0:
        parser.error("only root can limit a node's memory")
    for programs in args.programs:
        report(str(programs), WarrenNodes(programs.absolute()), args)
    if args.rabbitmq:
        report("RabbitMQ", RabbitNodes(args.rabbitmq, ("rabbitmq_stream",)), args)


if __name__ == "__main__":
    main()
