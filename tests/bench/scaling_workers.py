"""The cases of scaling.py that compare numbers of workers: memory, bytes written and each thread's share.

A machine with few cores can measure these, because nearly all are bytes or the CPU time of threads. Only the
rates of synced streams are by the clock, and those are limited by the delayed syncs.
"""
import json
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

from scaling_run import QUORUM, Run, declare, spread
from scratch import BUILD, TOP, compiled
from threads import cpu_ns

sys.path.insert(0, str(TOP / "tests" / "lib"))
from mqtt_raw import Mqtt  # noqa: E402
from warren import Cluster  # noqa: E402

Figures = dict[str, float]
REST_S = 12  # A worker frees its cached log records after ten seconds without a write.
QUEUES = 10_000
EXCHANGES = 10_000
BINDINGS = 100_000
BUSY_MESSAGES = 100_000
CONNECTS = 500
SYNCED_QUEUES = 32
SYNCED_SECONDS = 5


def start(nodes: int, workers: int, **env: str) -> Cluster:
    """A loaded machine must not make the nodes move their leaders."""
    conf = "channel_max = 0\nlog.console.level = warning\nwarren.step_back_when_slow = false\n"
    return Cluster(nodes, f"warren.workers = {workers}\n{conf}", env)


def perf(cluster: Cluster, flags: str) -> dict[str, float]:
    uri = f"amqp://127.0.0.1:{cluster.port('n1')}"
    command = [str(BUILD / "warren-perf"), "--uri", uri, "--json", *flags.split()]
    return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=600).stdout)


def memory(workers: int) -> Figures:
    """What a node gains for each object of the metadata."""
    with start(1, workers) as cluster:
        run = Run(cluster)

        def at_rest() -> int:
            time.sleep(REST_S)
            return cluster.memory("n1")

        def add(requests: Iterable[bytes], reply: str) -> int:
            run.client.call_all(requests, reply)
            return at_rest()

        empty = at_rest()
        queues = add((declare(i, QUORUM) for i in range(QUEUES)), "queue.declare-ok")
        exchanges = add((spread("exchange.declare", i, exchange=f"x{i}", type="direct", durable=True)
                         for i in range(EXCHANGES)), "exchange.declare-ok")
        bindings = add((spread("queue.bind", i, queue=f"q{i % QUEUES}", exchange="amq.topic",
                               routing_key=f"key.{i}") for i in range(BINDINGS)), "queue.bind-ok")
    return {"MiB of an empty node": empty / 2**20,
            "bytes for an unused quorum queue": (queues - empty) / QUEUES,
            "bytes for an exchange": (exchanges - queues) / EXCHANGES,
            "bytes for a topic binding": (bindings - exchanges) / BINDINGS}


def bytes_written(pid: int) -> int:
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["write_bytes"])


def busy_queue(workers: int) -> Figures:
    """One queue with a live consumer, and messages of 1 kB. Nothing is counted if the data is on a tmpfs."""
    figures = {}
    load = "-s 1000 -r 10000 -c 2000 -q 2000"  # The rate is limited, so that the consumer keeps up.
    with start(1, workers) as cluster:
        for name, kind in (("transient", "-qa x-queue-type=classic"), ("quorum", "-qq")):
            before = bytes_written(cluster.pid("n1"))
            perf(cluster, f"{kind} -u {name} {load} -C {BUSY_MESSAGES} -D {BUSY_MESSAGES}")
            written = bytes_written(cluster.pid("n1")) - before
            figures[f"bytes written for a {name} message"] = written / BUSY_MESSAGES
    return figures


def shares(used: Counter[str], workers: int, messages: int) -> Figures:
    of_workers = [ns for name, ns in used.items() if name.startswith("worker")]
    return {"CPU µs for a message": used.total() / 1000 / messages,
            "% of it in the busiest thread": 100 * max(used.values()) / used.total(),
            "the busiest worker against the mean": max(of_workers) * workers / sum(of_workers)}


def many_queues(workers: int, kind: str) -> Figures:
    """The first of three nodes has all leaders and clients of 64 queues, with messages of 1 kB."""
    count, each = 64, 2000
    with start(3, workers) as cluster:
        load = f"{kind} -u q --queues {count} -x {count} -y {count} -s 1000 -c 100 -q 200"
        perf(cluster, f"{load} -C 100 -D 100")
        before = cpu_ns(cluster.pid("n1"))
        perf(cluster, f"{load} -C {each} -D {each}")
        return shares(cpu_ns(cluster.pid("n1")) - before, workers, count * each)


def mqtt_connects(workers: int) -> Figures:
    """Clients with new ids and clean sessions connect to the first of three nodes, one at a time."""
    figures = {}
    with start(3, workers, WARREN_PROTOCOLS="mqtt") as cluster:
        run = Run(cluster)
        began, before = time.monotonic(), run.cpu_seconds()
        time.sleep(2)
        idle_share = (run.cpu_seconds() - before) / (time.monotonic() - began)
        for subscribes, figure in ((False, "CPU µs of all nodes for a CONNECT"),
                                   (True, "the same with a SUBSCRIBE at QoS 0")):
            began, before = time.monotonic(), run.cpu_seconds()
            for i in range(CONNECTS):
                with Mqtt(cluster.port("n1", "mqtt"), f"device-{subscribes}-{i}") as client:
                    if subscribes:
                        client.subscribe(f"device/{i}/#")
                    client.disconnect()
            seconds = run.cpu_seconds() - before - idle_share * (time.monotonic() - began)
            figures[figure] = seconds * 1e6 / CONNECTS
    return figures


def synced_streams(workers: int) -> Figures:
    """Each of 32 publishers awaits every confirm, on three nodes whose syncs take 2 ms longer."""
    library = compiled("slow_sync", "-shared", "-fPIC")
    load = f"--queues {SYNCED_QUEUES} -x {SYNCED_QUEUES} -y 0 -s 1000 -c 1 -z {SYNCED_SECONDS}"
    with start(3, workers, WARREN_WRAP=f"env LD_PRELOAD={library}") as cluster:
        quorum, streams = (perf(cluster, f"{kind} {load}")
                           for kind in ("-qq -u quorum", "-sq -u stream"))
    quorum_rate, stream_rate = (result["confirmed"] / result["seconds"] for result in (quorum, streams))
    return {"messages/s of quorum queues": quorum_rate, "messages/s of synced streams": stream_rate,
            "streams against quorum queues": stream_rate / quorum_rate}


CASES: dict[str, Callable[[int], Figures]] = {
    "workers-memory": memory,
    "workers-busy-queue": busy_queue,
    "workers-quorum": lambda workers: many_queues(workers, "-qq"),
    "workers-streams": lambda workers: many_queues(workers, "-sq"),
    "workers-synced": synced_streams,
    "workers-mqtt": mqtt_connects,
}


def print_cases(names: list[str], counts: list[int]) -> None:
    """The ratio is that of the last number of workers to the first."""
    print(f"{'dimension':<20}{'with this many workers':<40}{''.join(f'{n:>11}' for n in counts)}{'ratio':>7}")
    for name in names:
        runs = [CASES[name](workers) for workers in counts]
        for figure, first in runs[0].items():
            values = "".join(f"{run[figure]:>11.2f}" for run in runs)
            ratio = f"{runs[-1][figure] / first:>7.1f}" if first > 0 else ""
            print(f"{name:<20}{figure:<40}{values}{ratio}", flush=True)
