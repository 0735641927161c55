#!/usr/bin/env python3
"""Measures how much longer a command takes over --url, with TLS on loopback, than over the command socket."""
import argparse
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
import sandbox  # noqa: E402
from certificates import Identity  # noqa: E402
from over_url import CTL, environment  # noqa: E402
from warren import Cluster  # noqa: E402

COMMANDS = ["list_queues", "publish orders body", "top --once"]


def commands_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def times_ms(words: list[str]) -> tuple[float, float]:
    """Gives the time that has passed, and the CPU time of warrenctl, which other load hardly changes."""
    variables = environment(WARREN_PASSWORD="guest")
    began, cpu_before = time.perf_counter(), commands_cpu_s()
    subprocess.run([CTL, *words], check=True, stdout=subprocess.DEVNULL, env=variables)
    return (time.perf_counter() - began) * 1000, (commands_cpu_s() - cpu_before) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=100)
    options = parser.parse_args()
    box = sandbox.take()
    port = box.spare_port()
    with tempfile.TemporaryDirectory() as directory:
        authority = Identity(directory, "ca")
        conf = (f"management.ssl.ip = 127.0.0.1\nmanagement.ssl.port = {port}\n"
                + authority.issue("node").options("management.ssl"))
        with Cluster(1, conf, box=box) as cluster:
            cluster.declare("n1", "orders")
            ways = [["--socket", f"{cluster.root}/n1/control.sock"],
                    ["--url", f"https://guest@localhost:{port}", "--cacert", authority.cert]]
            for command in COMMANDS:
                pairs = [[times_ms(way + command.split()) for way in ways] for _ in range(options.runs)]
                base = statistics.median(socket[0] for socket, _ in pairs)
                longer, cpu = (statistics.median(url[i] - socket[i] for socket, url in pairs) for i in (0, 1))
                print(f"{command}: {base:.1f} ms over the socket, and {longer:.1f} ms more over --url "
                      f"({cpu:.1f} ms more CPU time in warrenctl)")


if __name__ == "__main__":
    main()
