#!/usr/bin/env python3
"""Measures streams on three nodes: many of them, late readers, and what a message costs.

syncs    32 streams against 32 quorum queues. Each has a publisher that awaits every confirm, and each sync
         takes 2 ms longer.
quiet    The p99 of a quorum queue's confirms beside 1,000 streams of 5 messages a second, against the same
         with x-stream-sync=none.
behind   How fast a reader catches up that is ten seconds behind a publisher of 100,000 messages a second: one
         that has paused, and one that subscribes only then.
write    One stream at full speed: its rate, the CPU time of all nodes, and what it leaves in the page cache.
workers  64 streams on 16 workers: the CPU time of each node's busiest worker against the mean of its workers.
cost     One stream over the stream protocol: the CPU time of all nodes for each message.
"""
import argparse
import contextlib
import json
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from loads import STREAM, settle  # noqa: E402
from page_cache import cached_bytes  # noqa: E402
from scratch import BUILD, compiled  # noqa: E402
from threads import cpu_ns  # noqa: E402
from waiting import wait_until  # noqa: E402
from warren import Cluster  # noqa: E402

NODES = ("n1", "n2", "n3")
ROUNDS = 3
DEFAULTS = {"WARREN_CONF": os.devnull}


@contextlib.contextmanager
def running(cluster: Cluster, scheme: str, flags: str) -> Iterator[subprocess.Popen]:
    port = cluster.port("n1", "amqp" if scheme == "amqp" else "stream")
    command = [str(BUILD / "warren-perf"), "--uri", f"{scheme}://127.0.0.1:{port}", "--json", *flags.split()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as load:
        try:
            yield load
        finally:
            load.kill()


def result_of(load: subprocess.Popen) -> dict:
    output, errors = load.communicate(timeout=600)
    if load.returncode != 0:
        raise SystemExit(errors.decode())
    return json.loads(output)


def run_load(cluster: Cluster, scheme: str, flags: str) -> dict:
    with running(cluster, scheme, flags) as load:
        return result_of(load)


def cpu_ns_during(cluster: Cluster, scheme: str, flags: str) -> list[Counter[str]]:
    """For each node, by the names of its threads."""
    before = {pid: cpu_ns(pid) for pid in map(cluster.pid, NODES)}
    run_load(cluster, scheme, flags)
    return [cpu_ns(pid) - used for pid, used in before.items()]


def measure_syncs(env: dict[str, str]) -> str:
    queues, each = 32, 200
    slow = {**env, "WARREN_WRAP": "env LD_PRELOAD=" + compiled("slow_sync", "-shared", "-fPIC")}
    rates = []
    with Cluster(3, "warren.workers = 1", slow) as cluster:
        for kind in ("-sq -u s", "-qq -u q"):
            flags = f"{kind} --queues {queues} -x {queues} -y 0 -s 1000 -c 1"
            run_load(cluster, "amqp", f"{flags} -C 10")
            rates.append(queues * each / run_load(cluster, "amqp", f"{flags} -C {each}")["seconds"])
    return f"streams {rates[0]:,.0f}/s, quorum queues {rates[1]:,.0f}/s, ratio {rates[0] / rates[1]:.2f}"


def p99_beside_streams(cluster: Cluster, name: str, arguments: str) -> float:
    streams, rate, seconds = 1000, 5, 8
    flags = f"-sq -u {name} {arguments} --queues {streams} -x {streams} -y 0 -s 1000 -c 100"
    run_load(cluster, "amqp", f"{flags} -C 1")
    settle()
    with running(cluster, "amqp", f"{flags} -r {rate} -z {seconds + 3}") as load:
        time.sleep(2)
        queue = run_load(cluster, "amqp", f"-qq -u queue -s 1000 -c 1000 -q 1000 -r 1000 -z {seconds}")
        confirmed = result_of(load)["confirmed_per_s"]
    if confirmed < 0.9 * streams * rate:
        print(f"The streams '{name}' confirmed only {confirmed:,.0f} messages a second.")
    return queue["confirm_latency_ms"]["p99"]


def measure_quiet(env: dict[str, str]) -> str:
    kinds = {"none": "-qa x-stream-sync=none", "default": ""}
    with Cluster(3, env={**env, **DEFAULTS}) as cluster:
        runs = [[p99_beside_streams(cluster, *kind) for kind in kinds.items()] for _ in range(ROUNDS)]
    unsynced, synced = map(statistics.median, zip(*runs))
    return f"{synced:.1f} ms, and {unsynced:.1f} ms with none, ratio {synced / unsynced:.2f}"


def catch_up_rate(cluster: Cluster, is_paused: bool) -> float:
    """The reader reads what has been published in the ten seconds, while the publisher goes on."""
    rate, behind_s, name = 100_000, 10, "paused" if is_paused else "late"
    reading = f"-u {name} -p -x 0 --offset first -D {rate * behind_s}"
    run_load(cluster, STREAM, f"-u {name} -y 0 -C 1")
    with contextlib.ExitStack() as stack:
        if is_paused:
            reader = stack.enter_context(running(cluster, STREAM, reading))
            time.sleep(1)
            reader.send_signal(signal.SIGSTOP)
        stack.enter_context(running(cluster, STREAM, f"-u {name} -p -y 0 -s 1000 -r {rate}"))
        time.sleep(behind_s)
        wait_until(lambda: cluster.queue_row("n1", name, "messages")["messages"] >= rate * behind_s)
        began = time.monotonic()
        if is_paused:
            reader.send_signal(signal.SIGCONT)
        else:
            reader = stack.enter_context(running(cluster, STREAM, reading))
        received = result_of(reader)["received"]
        took = time.monotonic() - began
    cluster.ctl("n1", "delete_queue", name)
    settle()
    return received / took


def measure_behind(env: dict[str, str]) -> str:
    with Cluster(3, env={**env, **DEFAULTS}) as cluster:
        paused, late = (catch_up_rate(cluster, is_paused) for is_paused in (True, False))
    return f"{paused:,.0f}/s after a pause, {late:,.0f}/s for a new subscription"


def measure_write(env: dict[str, str]) -> str:
    results = []
    with Cluster(3, env={**env, **DEFAULTS}) as cluster:
        for readers in (1, 0):
            settle()
            before = [cpu_ns(cluster.pid(node)).total() for node in NODES]
            result = run_load(cluster, STREAM, f"-u s -s 1000 -y {readers} -z 3")
            used_s = (sum(cpu_ns(cluster.pid(node)).total() for node in NODES) - sum(before)) / 1e9
            gb = result["confirmed"] * 1000 / 1e9
            cached = cached_bytes(Path(cluster.root).glob("n*/streams/*/*.segment")) / len(NODES) / 1e9 / gb
            results.append(f"{result['confirmed_per_s']:,.0f}/s with {readers} readers, "
                           f"{used_s / gb:.2f} s of CPU for a GB, {100 * cached:.0f} % cached")
            cluster.ctl("n1", "delete_queue", "s")
    return "; ".join(results)


def measure_workers(env: dict[str, str]) -> str:
    streams, workers, each = 64, 16, 4000
    flags = f"-sq -u s --queues {streams} -x {streams} -y {streams} -s 1000 -c 200 -q 200 -C {each} -D {each}"
    with Cluster(3, f"warren.workers = {workers}", env) as cluster:
        run_load(cluster, "amqp", flags)
        nodes = cpu_ns_during(cluster, "amqp", flags)
    results = []
    for node, used in zip(NODES, nodes):
        times = [ns for name, ns in used.items() if name.startswith("worker")]
        micros = sum(times) / 1000 / (streams * each)
        ratio = max(times) * workers / sum(times)
        results.append(f"{node} {ratio:.1f} (all workers {micros:.1f} µs a message)")
    return ", ".join(results)


def measure_cost(env: dict[str, str]) -> str:
    messages = 500_000
    results = []
    for workers in (1, 4):
        with Cluster(3, f"warren.workers = {workers}", env) as cluster:
            used: Counter[str] = Counter()
            for stream in range(4):  # Not all of them lie on worker 0.
                flags = f"-u s{stream} -s 1000 -C {messages // 4} -D {messages // 4}"
                used += sum(cpu_ns_during(cluster, STREAM, flags), Counter())
        writing = (used["stream-write"] + used["stream-sync"]) / 1000 / messages
        others = used.total() / 1000 / messages - writing
        results.append(f"{workers} workers: {writing:.2f} µs to write and sync and {others:.2f} for the rest")
    return ", ".join(results)


MEASURES = {"syncs": measure_syncs, "quiet": measure_quiet, "behind": measure_behind,
            "write": measure_write, "workers": measure_workers, "cost": measure_cost}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("measures", nargs="*", metavar="MEASURE", help="default: all")
    parser.add_argument("--programs", nargs="+", metavar="DIR", default=[BUILD], help="the builds to compare")
    args = parser.parse_args()
    if not set(args.measures) <= set(MEASURES):
        parser.error(f"the measures are {', '.join(MEASURES)}")
    for name in args.measures or MEASURES:
        for programs in args.programs:
            env = {"WARREN_BUILD": str(Path(programs).absolute())}
            print(f"{name}, {programs}: {MEASURES[name](env)}", flush=True)


if __name__ == "__main__":
    main()
