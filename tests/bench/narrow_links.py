#!/usr/bin/env python3
"""Measures a catch-up over narrow links, and a quiet queue's confirms beside floods. It needs root."""
import argparse
import re
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from narrow import MB, NarrowCluster  # noqa: E402
from netns import PREFIX, sh  # noqa: E402
from warren import build  # noqa: E402

# The type of the queues, which n1 leads; the publishers' node; the bytes of a message.
FLOODS = {"quorum-large": ("quorum", "n1", MB), "quorum": ("quorum", "n1", 10_000),
          "quorum-remote": ("quorum", "n2", 10_000), "classic-remote": ("classic", "n2", 10_000),
          "stream": ("stream", "n1", 10_000)}
CATCH_UPS = {"catch-up-large": 16 * MB, "catch-up": 10_000}
MISSED_BYTES = 48 * MB
BUSY_QUEUES = 6
DROPS = 3


def catch_up(cluster: NarrowCluster, size: int, mbit: int) -> str:
    cluster.declare_on("n1", "q")
    cluster.let_third_miss("q", MISSED_BYTES // size, size)
    cluster.narrow(mbit)
    least_s = MISSED_BYTES * 8 / mbit / MB
    before, began = cluster.bytes_to("n3"), time.monotonic()
    cluster.start("n3")
    outcome = "done" if cluster.await_third("q", 5 * least_s) else "NOT done"
    return (f"{(cluster.bytes_to('n3') - before) / MISSED_BYTES:.2f} bytes sent for each one missed; "
            f"{outcome} after {time.monotonic() - began:.1f} s, where the link needs {least_s:.1f} s")


def beside_floods(cluster: NarrowCluster, row: str, mbit: int, seconds: int) -> str:
    kind, node, size = FLOODS[row]
    busy = [f"busy{i}" for i in range(BUSY_QUEUES)]
    for queue in ["quiet", *busy]:
        cluster.declare_on("n1", queue, kind)
    cluster.narrow(mbit)
    floods = [cluster.publisher(node, queue, size=size, window=4 * MB // size) for queue in busy]
    time.sleep(3)
    quiet = cluster.publisher(node, "quiet", window=1)
    before, began = sum(len(p.confirmed) for p in floods), time.monotonic()
    time.sleep(seconds)
    times = [began, *quiet.times, time.monotonic()]
    rate = (sum(len(p.confirmed) for p in floods) - before) * size * 8 / MB / (times[-1] - began)
    waits = [later - earlier for earlier, later in zip(times, times[1:])]
    return (f"{len(waits) - 1} quiet confirms, median {statistics.median(waits):.3f} s, "
            f"longest {max(waits):.3f} s; the floods have {rate:.0f} Mbit/s confirmed")


def queued_bytes(node: str) -> tuple[int, int]:
    """The most that one of the node's connections to other nodes has in the kernel: unsent, and in flight."""
    text = sh(f"ip netns exec {PREFIX}{node} ss -tinOH state established not dst 10.77.0.100")
    fullest = max(text.splitlines(), key=lambda line: int(line.split()[1]))
    held, unsent = int(fullest.split()[1]), sum(map(int, re.findall(r"notsent:(\d+)", fullest)))
    return unsent, held - unsent


def across_drop(cluster: NarrowCluster, row: str, from_mbit: int, mbit: int, seconds: int) -> str:
    kind, node, size = FLOODS[row]
    busy = [f"busy{i}" for i in range(BUSY_QUEUES)]
    for queue in ["quiet", *busy]:
        cluster.declare_on("n1", queue, kind)
    for queue in busy:
        cluster.ctl("n1", "set_policy", queue, queue, '{"max-length-bytes": 8000000}')
    cluster.narrow(from_mbit)
    for queue in busy:
        cluster.publisher(node, queue, size=size, window=4 * MB // size)
    quiet = cluster.publisher(node, "quiet", window=1)
    results = []
    for _ in range(DROPS):
        cluster.narrow(from_mbit)
        time.sleep(1)
        before, began = cluster.bytes_to("n1") + cluster.bytes_to("n2"), time.monotonic()
        time.sleep(2)
        carried = cluster.bytes_to("n1") + cluster.bytes_to("n2") - before
        rate = carried * 8 / MB / (time.monotonic() - began)
        began = time.monotonic()
        cluster.narrow(mbit)
        unsent, in_flight = queued_bytes(node)
        time.sleep(seconds)
        times = [began, *(t for t in quiet.times if t > began), time.monotonic()]
        longest = max(later - earlier for earlier, later in zip(times, times[1:]))
        results.append(f"\n  from {rate:.0f} Mbit/s: longest quiet confirm {longest:.2f} s; "
                       f"{unsent // 1000} kB unsent and {in_flight // 1000} kB in flight")
    return "".join(results)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", nargs="+", default=[build], help="folders with builds to compare")
    parser.add_argument("--rows", nargs="+", choices=[*CATCH_UPS, *FLOODS], default=[*CATCH_UPS, *FLOODS])
    parser.add_argument("--mbit", type=int, default=50)
    parser.add_argument("--from-mbit", type=int, help="measures a drop from this rate to --mbit")
    parser.add_argument("--delay-ms", type=int, default=0, help="one way")
    parser.add_argument("--workers", type=int, default=1)
    parser.add_argument("--seconds", type=int, default=15)
    args = parser.parse_args()
    for row in args.rows:
        for programs in args.programs:
            with NarrowCluster(args.delay_ms, f"warren.workers = {args.workers}\n", programs) as cluster:
                if row in CATCH_UPS:
                    result = catch_up(cluster, CATCH_UPS[row], args.mbit)
                elif args.from_mbit:
                    result = across_drop(cluster, row, args.from_mbit, args.mbit, args.seconds)
                else:
                    result = beside_floods(cluster, row, args.mbit, args.seconds)
            print(f"{row}, {programs}: {result}", flush=True)


if __name__ == "__main__":
    main()
