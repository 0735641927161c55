#!/usr/bin/env python3
"""Measures Warren beside RabbitMQ, and writes the README's figures and the main tables of performance.md.

It starts three nodes of each broker, which needs root, and takes about 50 minutes on a quiet machine.
"""
import argparse
import contextlib
import math
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import compare
import interfaces
from clusters import RabbitNodes
from compare import cell, times_as_fast, two_digits
from loads import LOADS, STREAM, VARIANTS, Broker, Load, Meter
from scratch import BUILD, TOP, scratch

RABBITMQ = "4.3"
RUNS = 3  # Each figure is their median.
PLUGINS = ("rabbitmq_management", "rabbitmq_stream", "rabbitmq_mqtt", "rabbitmq_stomp")
SCHEMES = {"amqp": "amqp", STREAM: "stream", "mqtt": "mqtt", "stomp": "stomp"}
HEADLINES = {
    "quorum": "Quorum queue, pipelined confirms",
    "quorum-backlog": "Quorum queue, while a backlog builds",
    "quorum-confirm-each": "Quorum queue, waiting for each confirm",
    "quorum-drain-1": "Quorum queue, consumed with prefetch 1",
    "classic-raft": "Classic queue on `raft`, the default in a cluster (RabbitMQ: a quorum queue)",
    "classic": "Classic queue, persistent",
    "classic-confirm-each": "Classic queue, waiting for each confirm (only Warren syncs first)",
    "stream-protocol": "Stream protocol (only Warren syncs)",
    "stream-confirm-each": "Stream, waiting for each confirm (only Warren syncs)",
    "stream-replay-1M": "Stream replay of large chunks (only Warren verifies them)",
    "amqp10-quorum": "AMQP 1.0, quorum queue",
    "mqtt-qos1": "MQTT with QoS 1, persistent session",
}


@dataclass
class Row:
    load: Load
    ours: float
    theirs: float  # NaN if RabbitMQ did not keep up with the load's rate.
    bare: float | None

    @property
    def ratio(self) -> float:
        return times_as_fast(self.load, self.ours, self.theirs)

    def cells(self) -> list[str]:
        if math.isnan(self.theirs):
            return [cell(self.load, self.ours), "Not sustained", ""]
        return [cell(self.load, self.ours), cell(self.load, self.theirs), ratio_text(self.ratio)]


@dataclass
class Figures:
    seconds: int
    versions: list[str]  # These lists have Warren's first, and then RabbitMQ's.
    idle_mib: list[float]
    fast: dict[str, Row] = field(default_factory=dict)  # By the key of the load.
    slow: dict[str, Row] = field(default_factory=dict)
    timings: list[interfaces.Timing] = field(default_factory=list)


# ---- measuring ----

def memory_mib(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"^VmRSS:\s+(\d+) kB", status, re.M)[0]) / 1024


@contextlib.contextmanager
def local_rabbitmq() -> Iterator[tuple[RabbitNodes, list[Path]]]:
    """Also gives the files that make its syncs slow. Each node sees only its own home."""
    nodes = RabbitNodes(RABBITMQ, PLUGINS)
    for node in nodes.nodes:
        shutil.copy(compare.shim_settings()["LD_PRELOAD"], node.home / "slow_sync.so")
        home = node.env["HOME"]
        node.wrap += ["env", f"LD_PRELOAD={home}/slow_sync.so", f"SLOW_SYNC_FILE={home}/slow"]
    with nodes.running():
        yield nodes, [node.home / "slow" for node in nodes.nodes]


def measure_rows(loads: list[Load], meters: list[Meter], is_slow: bool) -> dict[str, Row]:
    rows = {}
    for load in (compare.worst_variant(load, meters) for load in loads):
        ours, theirs = compare.medians(load, meters, RUNS)
        if math.isnan(ours) or (math.isnan(theirs) and load.is_rate):
            raise SystemExit(f"nothing was written, because a run failed: {compare.failures[-1]}")
        bare = compare.machine_limit(load, is_slow, min(2, meters[0].seconds))
        rows[load.key] = row = Row(load, ours, theirs, bare)
        print("slow:" if is_slow else "fast:", load.name, *row.cells(), sep="  ", flush=True)
    return rows


def measure(loads: list[Load], seconds: int) -> Figures:
    conf = scratch("figures.conf")
    conf.write_text("")
    with compare.new_cluster(conf) as warren, local_rabbitmq() as (rabbitmq, slow_files), \
            contextlib.ExitStack() as stack:
        first = rabbitmq.nodes[0]
        figures = Figures(seconds,
                          [subprocess.check_output([BUILD / "warren", "--version"], text=True).split()[1],
                           first.rabbitmqctl("version").strip()],
                          [memory_mib(warren.pid("n1")), memory_mib(rabbitmq.pid(0))])
        other_ports = warren.port("n2", "amqp"), rabbitmq.nodes[1].port("n1", "amqp")
        brokers = [Broker(*(f"{scheme}://127.0.0.1:{nodes.port('n1', kind)}"
                            for scheme, kind in SCHEMES.items()),
                          f"amqp://127.0.0.1:{other}", is_rabbitmq=nodes is first)
                   for nodes, other in zip((warren, first), other_ports, strict=True)]
        meters = [stack.enter_context(contextlib.closing(Meter(broker, seconds))) for broker in brokers]
        for meter in meters:
            meter.measure(LOADS[0])  # A broker's first run pays for new files.
        with compare.slow_syncs([compare.SLOW_FILE, *slow_files]):
            for meter, file in zip(meters, [compare.SLOW_FILE, slow_files[0]], strict=True):
                compare.require_slow_syncs(meter, file)
            figures.slow = measure_rows([load for load in loads if load.on_slow_disk], meters, True)
        figures.fast = measure_rows(loads, meters, False)
    return figures


# ---- writing ----

def table(labels: list[str], columns: list[str], rows: list[list[str]]) -> str:
    lines = [f"| {' | '.join(cells)} |" for cells in [labels + columns, *rows]]
    lines.insert(1, "|" + "---|" * len(labels) + "--:|" * len(columns))
    return "\n".join(lines)


def ratio_text(ratio: float) -> str:
    return two_digits(ratio) if ratio >= 9.95 else f"{ratio:.1f}"


def headlines(f: Figures) -> str:
    rows = [[name, cell(row.load, row.ours), cell(row.load, row.theirs), ratio_text(row.ratio),
             ratio_text(f.slow[key].ratio) if key in f.slow else ""]
            for key, name in HEADLINES.items() if (row := f.fast.get(key))]
    ours, theirs = f.idle_mib
    rows.append(["Memory of an idle node", f"{ours:.0f} MiB", f"{theirs:.0f} MiB",
                 f"{theirs / ours:.0f}", ""])
    columns = ["Warren", f"RabbitMQ {RABBITMQ}", "Ratio", "Ratio with 2 ms added to each sync"]
    return (f"These are medians of {RUNS} runs of {f.seconds} s with Warren {f.versions[0]}, three nodes of "
            f"each broker on one machine with {os.cpu_count()} cores, and messages of 1 kB. Rates there can "
            f"vary by half or more between runs.\n\n{table([''], columns, rows)}")


def machine(f: Figures) -> str:
    model = re.findall(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.M)[:1] or ["unknown"]
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2 ** 30
    return (f"The first three tables compare Warren {f.versions[0]} with RabbitMQ {f.versions[1]}. Each "
            f"figure is the median of {RUNS} runs of {f.seconds} s. The machine has {os.cpu_count()} cores "
            f"({model[0]}) and {gib:.0f} GiB.")


def sections(f: Figures) -> dict[str, str]:
    columns = ["Warren", "RabbitMQ", "Ratio", "Bare broker"]

    def cells(row: Row) -> list[str]:
        return [*row.cells(), cell(row.load, row.bare)]

    fast = [[row.load.name, f"`{row.load.flags}`" if row.load.flags else "", *cells(row)]
            for row in f.fast.values() if not row.load.pattern]
    slow = [[row.load.name, *cells(row)] for row in f.slow.values() if not row.load.pattern]
    patterns = [[row.load.name, VARIANTS[row.load.variant], *cells(row),
                 VARIANTS[f.slow[key].load.variant], *f.slow[key].cells()]
                for key, row in f.fast.items() if row.load.pattern]
    idle = "An idle and empty node has {:.0f} MiB resident, and one of RabbitMQ {:.0f} MiB."
    return {"headlines": headlines(f), "machine": machine(f), "idle": idle.format(*f.idle_mib),
            "interfaces": interfaces.table(f.timings),
            "fast": table(["Load", "Flags"], columns, fast), "slow": table(["Load"], columns, slow),
            "patterns": table(["Pattern", "Worst variant"],
                              [*columns, "Worst on the slow disk", "Warren", "RabbitMQ", "Ratio"], patterns)}


def rewrite(page: str, parts: dict[str, str]) -> str:
    marked = r"(<!-- Measured by `make figures`: (\w+) -->).*?(<!-- End of the measured part -->)"
    return re.sub(marked, lambda m: f"{m[1]}\n\n{parts[m[2]]}\n\n{m[3]}" if m[2] in parts else m[0], page,
                  flags=re.S)


def write(f: Figures, top: Path) -> None:
    for path in top / "README.md", top / "docs/internals/performance.md":
        path.write_text(rewrite(path.read_text(), sections(f)))
    ratios = {row.load.name: row.ratio for row in f.fast.values()
              if not row.load.pattern and not math.isnan(row.theirs)}
    (top / "docs/images/performance.svg").write_text(compare.chart(ratios))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=3, help="of each run")
    parser.add_argument("--only", type=compare.choose_loads, help="print these loads, and write nothing")
    parser.add_argument("--interfaces", action="store_true", help="write only the table of interfaces.py")
    args = parser.parse_args()
    if args.seconds < 1:
        parser.error("--seconds must be at least 1")
    if args.interfaces:
        parts = {"interfaces": interfaces.table(interfaces.measure([]))}
        page = TOP / "docs/internals/performance.md"
        page.write_text(rewrite(page.read_text(), parts))
        return
    figures = measure(args.only or LOADS, args.seconds)
    if args.only:
        print(*sections(figures).values(), sep="\n\n")
    else:
        figures.timings = interfaces.measure([])
        write(figures, TOP)
        print("Check that the text around the tables still holds, above all \"Where the lead is smallest\".")


if __name__ == "__main__":
    main()
