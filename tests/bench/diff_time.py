#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Times diff_definitions on one node, with no difference and with one in every object."""
import argparse
import json
import os
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from large_topology import large_definitions  # noqa: E402
from warren import Cluster  # noqa: E402


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def time_diff(cluster, label, file, code):
    began, cpu = time.monotonic(), cpu_seconds(cluster.pid("n1"))
    done = cluster.ctl("n1", "diff_definitions", file, check=False)
    seconds = time.monotonic() - began
    assert done.returncode == code, done.stderr
    print(f"{label}: {seconds:.2f} s, {cpu_seconds(cluster.pid('n1')) - cpu:.2f} s of the node's CPU, "
          f"{len(done.stdout.splitlines())} lines")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("objects", type=int, nargs="?", default=20000, help="half are queues, half bindings")
    half = parser.parse_args().objects // 2
    definitions = large_definitions(half, half)
    with Cluster(1) as cluster:
        file = Path(cluster.sandbox.directory, "definitions.json")
        file.write_text(json.dumps(definitions))
        cluster.ctl("n1", "import_definitions", file)
        cluster.ctl("n1", "await_settled")
        cluster.ctl("n1", "export_definitions", file)
        time_diff(cluster, "an export", file, 0)
        for queue in definitions["queues"]:
            queue["arguments"] = {"x-max-length-bytes": 10**9}
        for binding in definitions["bindings"]:
            binding["routing_key"] += ".new"
        file.write_text(json.dumps(definitions))
        time_diff(cluster, "all queues and bindings differ", file, 1)


if __name__ == "__main__":
    main()
