#!/usr/bin/python3
"""Measures Warren and RabbitMQ in turn with warren-perf, and prints the table of docs/performance.md."""
import argparse
import functools
import json
import math
import os
import statistics
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]


@dataclass
class Scenario:
    name: str
    flags: str
    figure: str = "received_per_s"
    is_stream_protocol: bool = False
    backlog: int = 0  # Messages that are replayed from a full stream.


BUSY = "-c 1000 -q 1000"
SCENARIOS = [
    Scenario("Quorum", f"-qq {BUSY}"),
    Scenario("Quorum, each confirm awaited", "-qq -c 1 -q 1000", "confirmed_per_s"),
    Scenario("Quorum, the same with 20 publishers", "-qq -c 1 -q 1000 -x 20", "confirmed_per_s"),
    Scenario("Quorum, prefetch 1", "-qq -c 10 -q 1"),
    Scenario("Quorum, prefetch 10", "-qq -c 20 -q 10"),
    Scenario("Quorum, 64 KiB", "-qq -c 100 -q 100 -s 65536"),
    Scenario("Classic, persistent", f"-f persistent {BUSY}"),
    Scenario("Classic, transient", BUSY),
    Scenario("Stream over AMQP", f"-sq {BUSY} -A 100"),
    Scenario("Stream protocol", "", is_stream_protocol=True),
    Scenario("Stream replay over AMQP", "-sq -q 1000 -A 100", backlog=300000),
    Scenario("Stream replay", "", is_stream_protocol=True, backlog=1000000),
    Scenario("Quorum at 1,000/s, median latency", f"-qq {BUSY} -r 1000", "median"),
    Scenario("Quorum at 1,000/s, p99 latency", f"-qq {BUSY} -r 1000", "p99"),
    Scenario("Stream at 10,000/s, p99 latency", "-r 10000", "p99", is_stream_protocol=True),
]


def perf(uri: str, flags: str) -> dict:
    program = Path(os.environ.get("WARREN_BUILD", TOP / "build")) / "warren-perf"
    command = [str(program), "--json", "--uri", uri, "-s", "1000", *flags.split()]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    return json.loads(done.stdout)


@functools.cache
def filled_stream(uri: str) -> str:
    """Returns the name of a stream that holds the longest backlog. It stays on the broker."""
    perf(uri, f"-u compare-replay -y 0 -C {max(s.backlog for s in SCENARIOS)}")
    return "compare-replay"


def measure(scenario: Scenario, uris: list[str], seconds: int) -> float:
    uri = uris[scenario.is_stream_protocol]
    flags = f"{scenario.flags} -z {seconds}"
    if scenario.backlog:
        flags = f"{scenario.flags} -u {filled_stream(uris[1])} -p -x 0 --offset first -D {scenario.backlog}"
    os.sync()
    time.sleep(0.3)
    result = perf(uri, flags)
    if scenario.figure in result:
        return result[scenario.figure]
    if result["received_per_s"] < 0.95 * int(scenario.flags.split()[-1]):
        raise SystemExit(f"{uri} does not sustain the rate of '{scenario.name}'")
    return result["consumer_latency_ms"][scenario.figure]


def chart(ratios: dict[str, float]) -> str:
    """Returns an SVG bar chart with a logarithmic axis that starts at equal speed."""
    def x(ratio: float) -> float:
        return round(290 + 210 * math.log10(ratio), 1)

    height = 24 * len(ratios) + 56
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="760" height="{height}" '
             'font-family="sans-serif" font-size="13">',
             f'<rect width="760" height="{height}" fill="#fff"/>',
             '<text x="290" y="18">Times as fast as RabbitMQ (logarithmic)</text>']
    for tick in (1, 3, 10, 30, 100):
        parts.append(f'<path d="M{x(tick)} 28V{height - 24}" stroke="#ccc"/>'
                     f'<text x="{x(tick)}" y="{height - 8}" text-anchor="middle">{tick}</text>')
    for row, (name, ratio) in enumerate(ratios.items()):
        y = 42 + 24 * row
        parts.append(f'<text x="250" y="{y + 4}" text-anchor="end">{name}</text>'
                     f'<path d="M{x(1)} {y}H{x(ratio)}" stroke="#0f766e" stroke-width="16"/>'
                     f'<text x="{x(max(ratio, 1)) + 6}" y="{y + 4}">{ratio:.1f}</text>')
    return "\n".join(parts) + "\n</svg>\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for broker in ("warren", "rabbitmq"):
        parser.add_argument(f"--{broker}", nargs=2, metavar=("AMQP_URI", "STREAM_URI"), required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--only", default="", help="a word that the scenario's name must contain")
    parser.add_argument("--chart", type=Path, help="an SVG file to write")
    args = parser.parse_args()
    ratios = {}
    print("| Load | Flags | Warren | RabbitMQ | Ratio |\n|---|---|--:|--:|--:|")
    for scenario in (s for s in SCENARIOS if args.only in s.name):
        rounds = [[measure(scenario, uris, args.seconds) for uris in (args.warren, args.rabbitmq)]
                  for _ in range(args.rounds)]
        ours, theirs = (statistics.median(column) for column in zip(*rounds))
        is_rate = scenario.figure.endswith("_per_s")
        ratio = ratios[scenario.name] = ours / theirs if is_rate else theirs / ours
        cells = [f"{value:,.0f}/s" if is_rate else f"{value:.2f} ms" for value in (ours, theirs)]
        flags = f"`{scenario.flags}`" if scenario.flags else ""
        print(f"| {scenario.name} | {flags} | {' | '.join(cells)} | {ratio:.1f} |", flush=True)
    if args.chart:
        args.chart.write_text(chart(ratios))


if __name__ == "__main__":
    main()
