"""Streams under random kills, stops, pauses, wipes and power cuts.

A publisher with a reference resends what was not confirmed, and readers on two nodes follow the stream. Every
confirmed message must appear exactly once, and all replicas must end up with the same chunks. By default one
node at a time loses power; with x-stream-sync=commit all may. STREAM_CHAOS_SEED repeats a choice of faults.
"""
import contextlib
import hashlib
import os
import random
import subprocess
import threading
import time

import pytest

from sandbox import CC
from stream_client import Chunk, Code, Confirm, StreamClient
from stream_files import cut_power, files, read_from, start
from stream_testing import NODES, connect, leader_of
from waiting import wait_until
from warren import Cluster, top

pytestmark = pytest.mark.long
STREAM = "chaos"
BATCH, WINDOW = 10, 200
TEN_MINUTES = pytest.param(600, marks=[pytest.mark.alone, pytest.mark.unsampled, pytest.mark.timeout(1200)])


def body(number):
    return b"%d:" % number + b"." * (number * 37 % 300)


class Client(threading.Thread):
    """Runs `session` on new connections until it is stopped. A failed assertion is kept for the test."""

    def __init__(self, cluster, nodes):
        super().__init__(daemon=True)
        self.cluster, self.nodes = cluster, nodes
        self.is_stopping = False
        self.error = None
        self.start()

    def run(self):
        while not self.is_stopping:
            try:
                port = self.cluster.port(random.choice(self.nodes), "stream")
                with StreamClient(port, timeout=3) as client:
                    self.session(client)
            except OSError:
                time.sleep(0.05)
            except Exception as error:  # noqa: BLE001
                self.error = error
                return

    def stop(self):
        self.is_stopping = True
        self.join()


def expect(event, kind):
    """Anything else means that the node is closing the connection or has given the stream up."""
    if not isinstance(event, kind):
        raise ConnectionError(event)
    return event


class Publisher(Client):
    confirmed = 0

    def session(self, client):
        if client.declare_publisher(0, STREAM, "chaos") != Code.OK:
            raise ConnectionError("the stream is not available")
        sent = self.confirmed
        while not self.is_stopping:
            while sent < self.confirmed + WINDOW:
                client.publish(0, sent + 1, [body(n) for n in range(sent + 1, sent + 1 + BATCH)])
                sent += BATCH
            ids = expect(client.wait(), Confirm).ids
            assert ids == list(range(self.confirmed + 1, self.confirmed + 1 + len(ids)))
            self.confirmed = ids[-1]
            time.sleep(0.005)


class Follower(Client):
    """Only messages take up offsets here, so message n must be at offset n - 1."""

    count = 0

    def session(self, client):
        if client.subscribe(0, STREAM, self.count) != Code.OK:
            raise ConnectionError("the stream is not available")
        while not self.is_stopping:
            chunk = expect(client.wait(), Chunk)
            assert chunk.first_offset <= self.count, f"offset {self.count} was skipped"
            for (offset, _), data in zip(chunk.messages, chunk.bodies(), strict=True):
                assert data == body(offset + 1), f"offset {offset} holds {data[:12]}"
            self.count = max(self.count, chunk.first_offset + len(chunk.messages))
            client.credit(0)


def has_healed(cluster, offset):
    rows = cluster.json("n1", "stream_status", STREAM)
    return len(rows) == 3 and all((row["committed_offset"] or 0) >= offset for row in rows)


def strike(cluster, chance, sync):
    """One fault, or two that overlap. All nodes run again afterwards."""
    leader = leader_of(cluster, STREAM)
    node = chance.choice([leader, *NODES])
    other = chance.choice([n for n in NODES if n != node])
    kind = chance.choice(["kill", "stop", "pause", "wipe", "power", "power", "power and kill", "all"])
    print(f"# {kind}: {node} (leader {leader})", flush=True)
    down = {"all": NODES, "power and kill": (node, other)}.get(kind, (node,))
    if kind == "all" and sync == "commit":
        cut_power(cluster, *NODES)
    elif kind == "all":
        for each in NODES:
            cluster.do("kill", each)
    elif kind.startswith("power"):
        cut_power(cluster, node)
        if kind == "power and kill":
            cluster.do("kill", other)
    else:
        cluster.do(kind, node)
    time.sleep(chance.uniform(0, 1.5))
    if kind == "pause":
        cluster.do("resume", node)
    else:
        start(cluster, *down)
    if kind == "wipe":
        cluster.ctl(other, "await_online_quorum_plus_one")


def segments_of(cluster, node):
    return tuple(hashlib.sha256(path.read_bytes()).digest() for path in files(cluster, node))


@pytest.fixture(scope="module")
def shim(tmp_path_factory):
    path = tmp_path_factory.mktemp("powercut") / "powercut.so"
    source = f"{top}/tests/fault/powercut.c"
    subprocess.run([*CC, "-shared", "-fPIC", "-O1", "-o", path, source, "-ldl", "-lpthread"], check=True)
    return path


@pytest.mark.parametrize("seconds", [6, TEN_MINUTES])
@pytest.mark.parametrize("sync", ["none", "commit"])
def test_nothing_confirmed_is_missing_or_doubled(shim, sync, seconds):
    seed = int(os.environ.get("STREAM_CHAOS_SEED", random.randrange(1 << 30)))
    print(f"# STREAM_CHAOS_SEED={seed}")
    chance = random.Random(seed)
    cluster = Cluster(3)
    cluster.allow_power_cuts(shim)
    with cluster, contextlib.ExitStack() as cleanup:
        with connect(cluster) as client:
            arguments = {"stream-sync": sync, "stream-max-segment-size-bytes": 2000000}
            assert client.create(STREAM, arguments) == Code.OK
        publisher = Publisher(cluster, NODES)
        clients = [publisher, Follower(cluster, ["n2"]), Follower(cluster, ["n3"])]
        for client in clients:
            cleanup.callback(client.stop)

        def progress():
            assert not any(client.error for client in clients), [client.error for client in clients]
            return publisher.confirmed

        deadline = time.monotonic() + seconds
        while True:
            goal = progress() + 2 * WINDOW
            wait_until(lambda: progress() > goal and has_healed(cluster, goal))  # noqa: B023
            if time.monotonic() > deadline:
                break
            strike(cluster, chance, sync)
        publisher.stop()
        wait_until(lambda: all(follower.count >= progress() for follower in clients[1:]))
        wait_until(lambda: len({segments_of(cluster, node) for node in NODES}) == 1)
        stored = read_from(cluster, "n1", STREAM, publisher.confirmed)
        assert stored == [(offset, body(offset + 1)) for offset in range(len(stored))]
        assert not any("Assertion" in cluster.do("logs", node).stdout for node in NODES)
        print(f"# {publisher.confirmed} messages confirmed")
