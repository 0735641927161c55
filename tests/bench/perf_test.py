#!/usr/bin/env python3
"""Runs RabbitMQ's PerfTest and Stream PerfTest on three nodes of each broker, and prints a table.

Each tool has its default options, apart from the address and the time. This needs Java and Maven.
"""
import argparse
import contextlib
import re
import statistics
import subprocess
import sys
from typing import NamedTuple

from clusters import Nodes, RabbitNodes, WarrenNodes, remove_data
from loads import STREAM, Broker, delete_queue, settle
from scratch import scratch

POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>warren</groupId><artifactId>bench</artifactId><version>1</version>
<dependencies><dependency>
<groupId>com.rabbitmq</groupId><artifactId>{}</artifactId><version>{}</version>
</dependency></dependencies></project>"""
# PerfTest's default queue is transient and not exclusive, which RabbitMQ 4.3 refuses unless it is permitted.
RABBITMQ_CONF = "deprecated_features.permit.transient_nonexcl_queues = true"


class Tool(NamedTuple):
    name: str
    version: str
    main_class: str
    scheme: str
    rates: str  # Matches the rates of publishing and of consuming in its summary.


class Result(NamedTuple):
    published: int
    consumed: int
    latency_ms: float  # The median, or 0 if the summary has none.


MEDIAN_LATENCY_US = r"consumer latency min/median/\S+ \d+/(\d+)"
TOOLS = {
    "perf-test": Tool("PerfTest", "2.22.1", "com.rabbitmq.perf.PerfTest", "amqp",
                      r"sending rate avg: (\d+).*receiving rate avg: (\d+)"),
    "stream-perf-test": Tool("Stream PerfTest", "1.8.0", "com.rabbitmq.stream.perf.StreamPerfTest", STREAM,
                             r"Summary: published (\d+).*?consumed (\d+)"),
}


def class_path(artifact: str) -> str:
    """Downloads the tool and its libraries from Maven Central."""
    pom, listing = scratch("pom.xml"), scratch("class-path")
    pom.write_text(POM.format(artifact, TOOLS[artifact].version))
    command = ["mvn", "-B", "-q", "-f", str(pom), "dependency:build-classpath",
               f"-Dmdep.outputFile={listing}"]
    if subprocess.call(command, stdout=sys.stderr) != 0:
        raise SystemExit(f"Maven has no {artifact}; give a copy of it with --class-path")
    return listing.read_text()


def run(tool: Tool, path: str, nodes: Nodes, seconds: int) -> Result:
    broker = Broker(*nodes.uris)
    settle()
    done = subprocess.run(["java", "-cp", path, tool.main_class, "--uris", broker.uris[tool.scheme],
                           "--time", str(seconds)], capture_output=True, text=True, timeout=seconds + 300)
    print(done.stdout, done.stderr, file=sys.stderr)
    found = re.search(tool.rates, done.stdout, re.S)
    if done.returncode != 0 or not found or int(found[2]) == 0:
        raise SystemExit(f"{tool.name} has failed on {broker.uris[tool.scheme]}")
    if tool.scheme == STREAM:
        delete_queue(broker, "stream")
    latency = re.search(MEDIAN_LATENCY_US, done.stdout)
    return Result(int(found[1]), int(found[2]), int(latency[1]) / 1000 if latency else 0)


def compare(tool: Tool, path: str, clusters: list[Nodes], args: argparse.Namespace) -> None:
    rounds = [[run(tool, path, nodes, args.seconds) for nodes in clusters] for _ in range(args.rounds)]
    for index, what in enumerate(("published", "consumed")):
        ours, theirs = (statistics.median(rates[index] for rates in runs) for runs in zip(*rounds))
        print(f"| {tool.name}, {what} | {ours:,.0f}/s | {theirs:,.0f}/s | {ours / theirs:.1f} |", flush=True)
    ours, theirs = (statistics.median(result.latency_ms for result in runs) for runs in zip(*rounds))
    if ours and theirs:
        print(f"| {tool.name}, median latency | {ours:,.0f} ms | {theirs:,.0f} ms | {theirs / ours:.1f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tool", choices=TOOLS, help="run only this one")
    parser.add_argument("--class-path", help="of your own copy of that tool, such as its jar file")
    parser.add_argument("--rabbitmq", metavar="VERSION", default="4.3")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seconds", type=int, default=20, help="of each run")
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds < 1:
        parser.error("--rounds and --seconds must be at least 1")
    if args.class_path and not args.tool:
        parser.error("--class-path needs --tool")
    paths = {name: args.class_path or class_path(name) for name in ([args.tool] if args.tool else TOOLS)}
    clusters: list[Nodes] = [WarrenNodes(), RabbitNodes(args.rabbitmq, ("rabbitmq_stream",), RABBITMQ_CONF)]
    with contextlib.ExitStack() as stack:
        for nodes in clusters:
            stack.callback(remove_data, nodes)
            stack.enter_context(nodes.running())
        print("| Tool | Warren | RabbitMQ | Ratio |\n|---|--:|--:|--:|")
        for name, path in paths.items():
            compare(TOOLS[name], path, clusters, args)


if __name__ == "__main__":
    main()
