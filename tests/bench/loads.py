"""The loads that compare.py runs, and how each is measured with warren-perf."""
import json
import os
import re
import subprocess
import time
import uuid
from dataclasses import dataclass
from pathlib import Path

import pika

TOP = Path(__file__).resolve().parents[2]
PERF = Path(os.environ.get("WARREN_BUILD", TOP / "build")) / "warren-perf"
DECLARERS = 3
STREAM = "rabbitmq-stream"


@dataclass(frozen=True)
class Limit:
    """The arguments of bare_broker.c that stand for a load."""
    copies: int
    window: int
    size: int = 1000


@dataclass(frozen=True)
class Load:
    key: str
    name: str
    flags: str
    figure: str = "received_per_s"
    limit: Limit | None = None
    backlog: int = 0  # The consumer is measured alone, on a queue that holds up to this many messages.
    scheme: str = "amqp"
    on_slow_disk: bool = False
    at_a_distance: bool = False
    beside_mosquitto: bool = False

    @property
    def is_rate(self) -> bool:
        return self.figure.endswith("_per_s")


class Broker:
    """A broker's URIs, one for each protocol. AMQP 1.0 uses the address of AMQP 0-9-1."""

    def __init__(self, *uris: str) -> None:
        self.uris = {re.sub(r"(s|\+tls)?://.*", "", uri): uri for uri in uris}
        self.amqp, self.stream = self.uris.get("amqp", ""), self.uris.get(STREAM, "")
        if self.amqp:
            self.uris["amqp10"] = self.amqp.replace("amqp", "amqp10", 1)


BUSY = "-c 1000 -q 1000"
EACH = "-c 1 -q 1000"
CLASSIC = "-f persistent"
CONFIRMS = "confirmed_per_s"
LOADS = [
    Load("quorum", "Quorum", f"-qq {BUSY}", limit=Limit(3, 1000), on_slow_disk=True, at_a_distance=True),
    Load("quorum-confirm-each", "Quorum, each confirm awaited", f"-qq {EACH}", CONFIRMS, Limit(3, 1),
         on_slow_disk=True, at_a_distance=True),
    Load("quorum-confirm-each-20", "Quorum, the same with 20 publishers", f"-qq {EACH} -x 20", CONFIRMS,
         Limit(3, 20), on_slow_disk=True, at_a_distance=True),
    Load("quorum-drain-1", "Quorum, drained with prefetch 1", "-qq -q 1", limit=Limit(0, 1), backlog=60000,
         on_slow_disk=True, at_a_distance=True),
    Load("quorum-drain-10", "Quorum, drained with prefetch 10", "-qq -q 10", limit=Limit(0, 10),
         backlog=200000, on_slow_disk=True, at_a_distance=True),
    Load("quorum-64kB", "Quorum, 64 KiB", "-qq -c 100 -q 100 -s 65536", limit=Limit(3, 100, 65536)),
    Load("quorum-declare", "Quorum, queues declared by three clients", "-qq", "declared_per_s",
         Limit(3, DECLARERS)),
    Load("classic", "Classic, persistent", f"{CLASSIC} {BUSY}", limit=Limit(1, 1000), on_slow_disk=True),
    Load("classic-confirm-each", "Classic, each confirm awaited", f"{CLASSIC} {EACH}", CONFIRMS, Limit(1, 1),
         on_slow_disk=True),
    Load("classic-confirm-each-interval", "Classic, the same with `queue-sync` = `interval`",
         f"{CLASSIC} {EACH} -qa x-queue-sync=interval", CONFIRMS, Limit(0, 1), on_slow_disk=True),
    Load("classic-drain-1", "Classic, drained with prefetch 1", f"{CLASSIC} -q 1", limit=Limit(0, 1),
         backlog=60000, on_slow_disk=True),
    Load("classic-drain-10", "Classic, drained with prefetch 10", f"{CLASSIC} -q 10", limit=Limit(0, 10),
         backlog=200000, on_slow_disk=True),
    Load("classic-transient", "Classic, transient", BUSY, limit=Limit(0, 1000)),
    Load("stream-over-amqp", "Stream over AMQP", f"-sq {BUSY} -A 100"),
    Load("stream-protocol", "Stream protocol", "", scheme=STREAM),
    Load("stream-replay-over-amqp", "Stream replay over AMQP", "-sq -q 1000 -A 100 --offset first",
         limit=Limit(1, 0), backlog=1000000),
    Load("stream-replay-1M", "Stream replay", "--offset first", limit=Limit(1, 0), backlog=1000000,
         scheme=STREAM),
    Load("amqp10-quorum", "AMQP 1.0, quorum", f"-qq {BUSY}", limit=Limit(3, 1000), scheme="amqp10"),
    Load("mqtt-qos1", "MQTT QoS 1, persistent session", f"{CLASSIC} {BUSY}", limit=Limit(1, 1000),
         scheme="mqtt"),
    Load("mqtt-qos1-clean", "MQTT QoS 1, clean session", BUSY, limit=Limit(0, 1000), scheme="mqtt",
         beside_mosquitto=True),
    Load("mqtt-fanout", "MQTT QoS 0 to 1,000 subscribers", "-y 1000", scheme="mqtt", beside_mosquitto=True),
    Load("stomp-classic", "STOMP, classic, persistent", f"{CLASSIC} {BUSY}", limit=Limit(1, 1000),
         scheme="stomp"),
    Load("stomp-quorum", "STOMP, quorum", f"-qq {BUSY}", limit=Limit(3, 1000), scheme="stomp"),
    Load("classic-1k-latency", "Classic at 1,000/s, median latency", f"{CLASSIC} {BUSY} -r 1000", "median",
         Limit(0, 1), on_slow_disk=True),
    Load("quorum-1k-latency", "Quorum at 1,000/s, median latency", f"-qq {BUSY} -r 1000", "median",
         Limit(3, 1), at_a_distance=True),
    Load("quorum-1k-p99", "Quorum at 1,000/s, p99 latency", f"-qq {BUSY} -r 1000", "p99"),
    Load("stream-10k-p99", "Stream at 10,000/s, p99 latency", "-r 10000", "p99", scheme=STREAM),
]


def perf_command(uri: str, flags: str) -> list[str]:
    return [str(PERF), "--json", "--uri", uri, "-s", "1000", *flags.split()]


def perf(uri: str, flags: str) -> dict:
    done = subprocess.run(perf_command(uri, flags), capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(done.stderr)
    return json.loads(done.stdout)


def settle() -> None:
    os.sync()
    time.sleep(0.1)


def delete_queue(broker: Broker, name: str) -> None:
    with pika.BlockingConnection(pika.URLParameters(broker.amqp)) as connection:
        connection.channel().queue_delete(name)


class Meter:
    """Measures one broker. `close` deletes the stream that the replays share."""

    def __init__(self, broker: Broker, seconds: int) -> None:
        self.broker = broker
        self.seconds = seconds
        self.full_stream = ""

    def close(self) -> None:
        if self.full_stream:
            delete_queue(self.broker, self.full_stream)
            self.full_stream = ""

    def measure(self, load: Load) -> float:
        """Returns a rate per second, or a latency in milliseconds."""
        uri = self.broker.uris[load.scheme]
        if load.figure == "declared_per_s":
            return self.declare(load, max(5, round(self.declare(load, 10) * self.seconds / DECLARERS / 4)))
        if load.backlog:
            return self.replay(load, uri) if "--offset" in load.flags else self.drain(load)
        settle()
        result = perf(uri, f"{load.flags} -z {self.seconds}")
        if load.is_rate:
            return result[load.figure]
        if result["received_per_s"] < 0.9 * int(load.flags.split()[-1]):
            raise SystemExit(f"{uri} does not sustain the rate of '{load.name}'")
        return result["consumer_latency_ms"][load.figure]

    def consume(self, load: Load, uri: str, queue: str, count: int) -> float:
        settle()
        return perf(uri, f"{load.flags} -u {queue} -p -x 0 -D {count} -z {self.seconds}")[load.figure]

    def drain(self, load: Load) -> float:
        queue = f"compare-{uuid.uuid4()}"
        try:
            filled = perf(self.broker.amqp, f"{load.flags} -u {queue} -y 0 -c 1000 -C {load.backlog} -z 1")
            return self.consume(load, self.broker.amqp, queue, filled["confirmed"])
        finally:
            delete_queue(self.broker, queue)

    def replay(self, load: Load, uri: str) -> float:
        if not self.full_stream:
            self.full_stream = f"compare-{uuid.uuid4()}"
            perf(self.broker.stream, f"-u {self.full_stream} -y 0 -C {load.backlog}")
        return self.consume(load, uri, self.full_stream, load.backlog)

    def declare(self, load: Load, each: int) -> float:
        """Each client prints its result after it has declared its queues, and then deletes them."""
        settle()
        began = time.monotonic()
        command = perf_command(self.broker.amqp, f"{load.flags} --queues {each} -y 0 -C 1")
        clients = [subprocess.Popen(command, stdout=subprocess.PIPE) for _ in range(DECLARERS)]
        results = [client.stdout.readline() for client in clients if client.stdout]
        took = time.monotonic() - began
        if any([client.wait() for client in clients]) or not all(results):
            raise SystemExit(f"{self.broker.amqp} did not declare every queue")
        return DECLARERS * each / took
