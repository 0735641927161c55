#!/usr/bin/env python3
"""Measures the CPU time of each kind of thread for each message, with several numbers of workers.

Three nodes run quorum queues with a publisher and a consumer each. The first node has all clients and
leaders, and the table shows its threads, in microseconds. The ceiling is calculated: it is the rate at
which the busiest thread would fill a core. Threads of one name count as one, and so do those of the WAL.
"""
import argparse
import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from scratch import BUILD  # noqa: E402
from warren import Cluster  # noqa: E402

COLUMNS = ["Workers", "All workers", "Busiest worker", "WAL", "Cold", "Others", "Node", "A follower's node",
           "Measured", "Calculated ceiling"]


def cpu_ns(pid: int) -> Counter[str]:
    used: Counter[str] = Counter()
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            name = (task / "comm").read_text().strip().removesuffix("-overlap")
            used[name] += int((task / "schedstat").read_text().split()[0])
        except (FileNotFoundError, ProcessLookupError):
            continue  # The thread has ended.
    return used


def run_load(port: int, queues: int, each: int) -> float:
    """Returns the messages per second."""
    flags = f"-qq -u q --queues {queues} -x {queues} -y {queues} -s 1000 -c 200 -q 200 -C {each} -D {each}"
    command = [str(BUILD / "warren-perf"), "--uri", f"amqp://127.0.0.1:{port}", "--json", *flags.split()]
    result = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=600).stdout)
    return queues * each / float(result["seconds"])


def measure(workers: int, queues: int, messages: int) -> list[str]:
    each = messages // queues
    with Cluster(3, f"warren.workers = {workers}") as cluster:
        run_load(cluster.port("n1"), queues, each // 4)
        before = {pid: cpu_ns(pid) for pid in (cluster.pid("n1"), cluster.pid("n2"))}
        rate = run_load(cluster.port("n1"), queues, each)
        leader, follower = (cpu_ns(pid) - used for pid, used in before.items())
    of_workers = [ns for name, ns in leader.items() if name.startswith("worker")]
    others = leader.total() - sum(of_workers) - leader["wal"] - leader["cold"]
    times = [sum(of_workers), max(of_workers), leader["wal"], leader["cold"], others, leader.total(),
             follower.total()]
    ceiling = queues * each * 1e9 / max(leader.values())
    return [str(workers), *(f"{ns / 1000 / (queues * each):.2f}" for ns in times),
            *(f"{round(per_second, -3):,.0f}/s" for per_second in (rate, ceiling))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workers", type=int, nargs="*", default=[1, 2, 4, 8])
    parser.add_argument("--queues", type=int, default=24)
    parser.add_argument("--messages", type=int, default=480000)
    args = parser.parse_args()
    print("|", " | ".join(COLUMNS), "|")
    print("|--:" * len(COLUMNS) + "|")
    for workers in args.workers:
        print("|", " | ".join(measure(workers, args.queues, args.messages)), "|", flush=True)


if __name__ == "__main__":
    main()
