#!/usr/bin/env python3
"""Measures MQTT on Warren, Mosquitto and RabbitMQ in turn, and prints a table."""
import argparse
import contextlib
import resource
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from types import SimpleNamespace

from idle_subscribers import memory
from scratch import TOP

sys.path.insert(0, str(TOP / "tests" / "lib"))
from fleet import DEVICE_FILTERS, Fleet, complaints, mosquitto  # noqa: E402
from warren import Cluster  # noqa: E402

PATIENCE_S = 20
SHARED_S = 8  # The load of the shared subscription ends after so long, if not before.


@dataclass
class Broker:
    name: str
    port: int
    pids: list[int]  # The first serves the port.
    user: str = "guest"

    def cpu_seconds(self) -> float:
        """Reads the clock that clock_getcpuclockid(3) names for each process."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)


class Failed(Exception):
    pass


def finish(fleet: Fleet, **options: int) -> SimpleNamespace:
    result: SimpleNamespace = fleet.wait(patience=PATIENCE_S, **options)
    if complaints(result):
        raise Failed("; ".join(complaints(result)))
    return result


def run(fleet: Fleet, received: bool = False) -> float:
    return float(finish(fleet, received=received).seconds)


@contextlib.contextmanager
def cleared_afterwards(broker: Broker, topic: str, topics: int, sessions: int = 0) -> Iterator[None]:
    try:
        yield
    finally:
        with Fleet([broker.port], broker.user) as fleet:
            fleet.start("open", "device", count=sessions, leaves=True)
            fleet.start("open", "cleaner")
            fleet.start("publish", "cleaner", topic=topic, count=topics, size=0, retain=True, window=1000)
            run(fleet)


def one_to_one(fleet: Fleet, _: Broker, scale: float) -> float:
    count = int(300_000 * scale)
    fleet.start("open", "subscriber", ["pair"])
    fleet.start("open", "publisher")
    run(fleet)
    fleet.start("publish", "publisher", topic="pair", count=count, window=1000, ahead=2000)
    return count / run(fleet, received=True)


def devices_to_shared(fleet: Fleet, broker: Broker, scale: float) -> float:
    """RabbitMQ has no shared subscriptions, so one ordinary subscriber takes their place."""
    devices, each = int(10_000 * scale), 20
    if broker.name == "RabbitMQ":
        fleet.start("open", "backend", ["report/#"])
    else:
        fleet.start("open", "backend", ["$share/backend/report/#"], count=4)
    fleet.start("open", "device", count=devices)
    run(fleet)
    fleet.start("publish", "device", topic="report/{device}", count=each, window=1, ahead=devices)
    result = finish(fleet, received=True, seconds=SHARED_S)
    return float(result.received / result.seconds)


def retained_publishes(fleet: Fleet, broker: Broker, _: float) -> float:
    with cleared_afterwards(broker, "hub/{message}", 20):
        fleet.start("open", "hub")
        run(fleet)
        fleet.start("publish", "hub", topic="hub/{message}", count=1000, topics=20, retain=True, window=1000)
        return run(fleet) * 1000


def wildcards_over_retained(fleet: Fleet, broker: Broker, scale: float) -> float:
    devices, topics = int(2000 * scale), int(20_000 * scale)
    with cleared_afterwards(broker, "state/{message}/value", topics):
        fleet.start("open", "hub")
        fleet.start("publish", "hub", topic="state/{message}/value", count=topics, retain=True, window=1000)
        run(fleet)
        fleet.start("open", "device", ["state/{device}/#"], count=devices, qos=0, expects=1, leaves=True)
        return run(fleet) * 1000


def idle_memory(fleet: Fleet, broker: Broker, scale: float) -> float:
    count = int(15_000 * scale)
    fleet.start("open", "first", ["first/{device}"], count=100)  # They pay for what is made only once.
    run(fleet)
    time.sleep(1)
    before = memory(broker.pids[0])
    fleet.start("open", "device", ["device/{device}/in"], count=count)
    run(fleet)
    time.sleep(2)
    return (memory(broker.pids[0]) - before) / count / 1000


def cpu_of_devices(broker: Broker, count: int) -> float:
    """Each device starts a persistent session, gets a retained message, reconnects and gets a command."""
    config = "device/{message}/config"
    with cleared_afterwards(broker, config, count, count), Fleet([broker.port], broker.user) as fleet:
        before = broker.cpu_seconds()
        fleet.start("open", "hub")
        fleet.start("publish", "hub", topic=config, count=count, retain=True)
        run(fleet)
        fleet.start("open", "device", DEVICE_FILTERS, count=count, persistent=True)
        run(fleet, received=True)
        fleet.start("reconnect", "device", at_once=100)
        fleet.start("publish", "hub", topic="device/{message}/command/on", count=count)
        run(fleet, received=True)
        return broker.cpu_seconds() - before


def ten_times_the_devices(_: Fleet, broker: Broker, scale: float) -> float:
    few = cpu_of_devices(broker, int(1500 * scale))
    return cpu_of_devices(broker, int(15_000 * scale)) / few


@dataclass
class Row:
    title: str
    measure: Callable[[Fleet, Broker, float], float]
    form: str
    is_repeated: bool = True


# Memory comes first, because a broker reuses what earlier loads have freed.
ROWS = {
    "memory": Row("Memory of an idle subscriber with QoS 1", idle_memory, "{:.1f} kB", is_repeated=False),
    "pair": Row("QoS 1 between one publisher and one subscriber", one_to_one, "{:,.0f}/s"),
    "shared": Row("10,000 devices to one shared subscription", devices_to_shared, "{:,.0f}/s"),
    "retain": Row("1,000 retained publishes of one client", retained_publishes, "{:,.1f} ms"),
    "wildcards": Row("2,000 wildcard subscriptions over 20,000 retained messages", wildcards_over_retained,
                     "{:,.0f} ms"),
    "devices": Row("CPU time for 15,000 devices, divided by that for 1,500", ten_times_the_devices, "{:.1f}",
                   is_repeated=False),
}


def await_rest(brokers: list[Broker]) -> None:
    """Lets the brokers finish removing the last load's clients, for at most a minute."""
    for _ in range(120):
        before = sum(broker.cpu_seconds() for broker in brokers)
        time.sleep(0.5)
        if sum(broker.cpu_seconds() for broker in brokers) - before < 0.05:
            return


def print_row(row: Row, brokers: list[Broker], rounds: int, scale: float) -> None:
    values: dict[str, list[float]] = {broker.name: [] for broker in brokers}
    for _ in range(rounds if row.is_repeated else 1):
        for broker in (broker for broker in brokers if broker.name in values):
            await_rest(brokers)
            try:
                with Fleet([broker.port], broker.user) as fleet:
                    values[broker.name].append(row.measure(fleet, broker, scale))
            except Failed as failure:
                print(f"{broker.name} has failed at '{row.title}': {failure}", file=sys.stderr)
                del values[broker.name]
    medians = {name: statistics.median(found) for name, found in values.items()}
    cells = [row.form.format(medians[b.name]) if b.name in medians else "failed" for b in brokers]
    for other in (medians.get(broker.name) for broker in brokers[1:]):
        cells.append(f"{medians['Warren'] / other:.2f}" if "Warren" in medians and other else "")
    print("|", " | ".join([row.title, *cells]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=list(ROWS), default=list(ROWS))
    parser.add_argument("--rounds", type=int, default=3, help="the median of so many is shown")
    parser.add_argument("--scale", type=float, default=1, help="0.1 takes a tenth of each load")
    parser.add_argument("--rabbitmq", nargs="+", type=int, metavar="NUMBER",
                        help="its MQTT port on 127.0.0.1, then the process ids of that node and any others")
    parser.add_argument("--rabbitmq-user", default="guest", help="such as VHOST:guest; the password is guest")
    args = parser.parse_args()
    if args.rabbitmq and len(args.rabbitmq) < 2:
        parser.error("--rabbitmq needs a port and at least one process id")
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with (Cluster(3, env={"WARREN_PROTOCOLS": "mqtt", "WARREN_CONF": ""}) as cluster,
          mosquitto("max_inflight_messages 1000", "max_queued_messages 0") as (port, pid)):
        brokers = [Broker("Warren", cluster.port("n1", "mqtt"), [cluster.pid(n) for n in ("n1", "n2", "n3")]),
                   Broker("Mosquitto", port, [pid])]
        if args.rabbitmq:
            brokers.append(Broker("RabbitMQ", args.rabbitmq[0], args.rabbitmq[1:], args.rabbitmq_user))
        titles = [broker.name for broker in brokers] + [f"Warren / {broker.name}" for broker in brokers[1:]]
        print("| Load |", " | ".join(titles), "|\n|---|" + "--:|" * len(titles))
        for name in args.only:
            print_row(ROWS[name], brokers, args.rounds, args.scale)


if __name__ == "__main__":
    main()
