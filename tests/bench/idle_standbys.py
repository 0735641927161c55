#!/usr/bin/env python3
"""Measures the CPU time that idle standbys cost, summed over the nodes of each site.

Each vhost has a quorum queue and a classic queue, and with --streams a stream too.
"""
import argparse
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from http_api import Api  # noqa: E402
from standby_sites import KINDS, StandbySite, nodes_of  # noqa: E402
from waiting import wait_until  # noqa: E402
from warren import Cluster  # noqa: E402


def cpu_s(cluster: Cluster) -> float:
    """The clock ticks in /proc/PID/stat are too coarse for threads that run this briefly."""
    processes = [Path(f"/proc/{cluster.pid(node)}") for node in nodes_of(cluster)]
    files = [file for process in processes for file in process.glob("task/*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


def shares_of_a_core(sites: tuple[Cluster, Cluster], seconds: float) -> list[float]:
    before, started = [cpu_s(site) for site in sites], time.monotonic()
    time.sleep(seconds)
    return [(cpu_s(site) - was) / (time.monotonic() - started) for site, was in zip(sites, before)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=3, help="of each site")
    parser.add_argument("--vhosts", type=int, default=50)
    parser.add_argument("--streams", action="store_true")
    parser.add_argument("--seconds", type=float, default=30)
    options = parser.parse_args()
    conf = "warren.workers = 2\n"
    with Cluster(options.nodes, conf) as first, Cluster(options.nodes, conf) as second:
        for number in range(options.vhosts):
            site = StandbySite(first, f"shop{number}")
            for kind in KINDS if options.streams else KINDS[:2]:
                site.queue(kind, kind=kind)
                site.publish("", kind, b"waiting")
        first.ctl("n1", "delete_vhost", "/")
        time.sleep(3)
        alone = shares_of_a_core((first, second), options.seconds / 6)
        second.ctl("n1", "start_standby", "--all-vhosts", "--uri", site.uri())
        wait_until(lambda: all(row["rounds"] > 5 for row in Api(second).get("standby")), "the first rounds")
        followed = shares_of_a_core((first, second), options.seconds)
        for name, without, with_standbys in zip(("primary", "standby"), alone, followed):
            print(f"The {name}: {with_standbys:.1%} of a core, and {without:.1%} without standbys")
        print(f"The standbys cost {sum(followed) - sum(alone):.1%} of a core in all (target: 3%)")


if __name__ == "__main__":
    main()
