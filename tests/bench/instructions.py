#!/usr/bin/python3
"""Counts the instructions that one node runs for a confirmed and acknowledged message, with callgrind.

    tests/bench/instructions.py BUILD...

Each BUILD is a folder with a server, and gets its profiles. The first one's warren-perf makes the load.
"""
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from warren import Cluster  # noqa: E402

MESSAGES = 50_000
LOADS = {"quorum": ["-qq"], "classic": ["-f", "persistent"], "stream": ["-sq", "--offset", "first"]}


def quietly(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True, capture_output=True)


def count(build: Path, perf: Path) -> dict[str, float]:
    cluster = Cluster(1, "warren.workers = 1\n", {"WARREN_BUILD": str(build)})
    output = Path(cluster.sandbox.directory, "callgrind")
    wrap = f"prlimit --as={16 << 30} valgrind"  # The limit makes the map of LMDB small enough for valgrind.
    cluster.env["WARREN_WRAP"] = f"{wrap} --tool=callgrind --callgrind-out-file={output}"
    counts = {}
    with cluster:
        for number, (name, flags) in enumerate(LOADS.items(), 1):
            quietly("vgdb", f"--pid={cluster.pid('n1')}", "zero")
            quietly(perf, "--uri", f"amqp://127.0.0.1:{cluster.port('n1')}", *flags, "-s", 1000, "-c", 1000,
                    "-q", 1000, "-C", MESSAGES, "-D", MESSAGES)
            quietly("vgdb", f"--pid={cluster.pid('n1')}", "dump")
            profile = Path(f"{output}.{number}").read_text()
            (build / f"callgrind.{name}").write_text(profile)
            counts[name] = int(re.findall(r"^totals: (\d+)", profile, re.M)[0]) / MESSAGES
    return counts


if __name__ == "__main__":
    builds = [Path(word).absolute() for word in sys.argv[1:]] or sys.exit(__doc__)
    for folder in builds:
        found = count(folder, builds[0] / "warren-perf")
        print(f"{folder}:", ", ".join(f"{name} {each:,.0f}" for name, each in found.items()), flush=True)
