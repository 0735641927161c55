#!/usr/bin/env python3
"""Measures the rate of one publisher, and then of one consumer, over a long round trip. It needs root.

The client runs on the host of n2, and uses a classic queue of n1.
"""
import argparse
import contextlib
import json
import resource
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from narrow import MB, NarrowCluster  # noqa: E402
from netns import PREFIX, sh  # noqa: E402
from warren import build  # noqa: E402

SIZE = 100_000
QUIET_PERIOD_S = 2
QUIET_GROUPS = 20


def megabytes_per_s(cluster: NarrowCluster, options: str, field: str) -> float:
    perf = f"{build}/warren-perf -h amqp://guest:guest@{cluster.host('n1')} -u far -p -s {SIZE} --json"
    return float(json.loads(sh(f"ip netns exec {PREFIX}n2 {perf} {options}"))[field]) * SIZE / MB


@contextlib.contextmanager
def quiet_clients(cluster: NarrowCluster, count: int, size: int) -> Iterator[None]:
    """Nearby clients, each of which sends one message in every period. No queue takes it."""
    def chatter() -> None:
        while not is_over.is_set():
            for group in range(QUIET_GROUPS):
                for channel in channels[group::QUIET_GROUPS]:
                    channel.basic_publish("", "nowhere", bytes(size))
                time.sleep(QUIET_PERIOD_S / QUIET_GROUPS)

    channels = [cluster.connect("n1", heartbeat=0).channel() for _ in range(count)]
    is_over = threading.Event()
    thread = threading.Thread(target=chatter)
    thread.start()
    try:
        time.sleep(10 * QUIET_PERIOD_S)  # Their buffers get the time to grow.
        yield
    finally:
        is_over.set()
        thread.join()
        for channel in channels:
            channel.connection.close()


def measure(cluster: NarrowCluster, seconds: int) -> str:
    sent = megabytes_per_s(cluster, f"-y 0 -c 1000 -z {seconds}", "confirmed_per_s")
    received = megabytes_per_s(cluster, f"-x 0 -q 1000 -z {seconds // 2}", "received_per_s")
    return f"published {sent:.1f} MB/s, consumed {received:.1f} MB/s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", nargs="+", default=[build], metavar="DIR")
    parser.add_argument("--memory", default="512MiB", help="what each node may use")
    parser.add_argument("--seconds", type=int, default=8)
    parser.add_argument("--round-trip-ms", type=int, default=50)
    parser.add_argument("--quiet", type=int, default=0, help="measure again beside so many quiet clients")
    parser.add_argument("--quiet-bytes", type=int, default=2000, help="what each sends every two seconds")
    args = parser.parse_args()
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    conf = f"total_memory_available_override_value = {args.memory}\n"
    for programs in args.programs:
        with NarrowCluster(args.round_trip_ms // 2, conf, programs, in_flight_bytes=64 * MB) as cluster:
            cluster.declare("n1", "far", {"x-queue-type": "classic"})
            print(f"{programs}: {measure(cluster, args.seconds)}", flush=True)
            if args.quiet > 0:
                with quiet_clients(cluster, args.quiet, args.quiet_bytes):
                    print(f"  beside quiet clients: {measure(cluster, args.seconds)}", flush=True)


if __name__ == "__main__":
    main()
