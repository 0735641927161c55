"""Lasting MQTT sessions, their wills and QoS 2 when nodes are killed."""
import random
import threading
from pathlib import Path

import pytest

from mqtt_raw import DISCONNECT, PUBCOMP, PUBLISH, PUBREC, PUBREL, RETAINED_NEVER, Mqtt
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
LASTING = {"clean": False, "session_expiry": 3600}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, "mqtt.durable_queue_type = quorum\n", env={"WARREN_PROTOCOLS": "mqtt"}) as running:
        yield running


def connect(cluster, choose_node, client_id="", **more):
    def attempt():
        try:
            c = Mqtt(cluster.port(choose_node(), "mqtt"), client_id, **more)
        except ConnectionError:
            return None
        return c if c.connack.reason == 0 else c.socket.close()

    return wait_until(attempt, f"{client_id!r} to connect")


def restart(cluster, node):
    cluster.do("start", node)
    cluster.do("await", node)


class Peer(threading.Thread):
    """A client that keeps its side of the session, and moves to `self.node` when its connection ends."""

    def __init__(self, cluster, client_id):
        super().__init__(daemon=True)
        self.cluster, self.client_id, self.node = cluster, client_id, "n1"
        self.error, self.is_done = None, False

    def run(self):
        try:
            while not self.is_done:
                with connect(self.cluster, lambda: self.node, self.client_id, **LASTING) as c:
                    try:
                        self.converse(c)
                    except ConnectionError:
                        continue
        except Exception as error:  # noqa: BLE001 - the test reports it
            self.error = error


class Sender(Peer):
    def __init__(self, cluster):
        super().__init__(cluster, "sender")
        self.count, self.is_stopping = 0, False
        self.open = {}  # Packet id -> payload, or None after PUBREC.

    def converse(self, c):
        for packet_id, payload in self.open.items():
            if payload is None:
                c.acknowledge(PUBREL, packet_id)
            else:
                c.send_message("exact", payload, 2, dup=True, packet_id=packet_id)
        while self.open or not self.is_stopping:
            for packet_id in (i for i in range(1, 9) if i not in self.open and not self.is_stopping):
                self.open[packet_id] = b"%d" % self.count
                self.count += 1
                c.send_message("exact", self.open[packet_id], 2, packet_id=packet_id)
            p = c.read() if self.open else None
            if p and p.kind == PUBREC:
                assert p.reason == 0
                self.open[p.id] = None
                c.acknowledge(PUBREL, p.id)
            elif p and p.kind == PUBCOMP:
                del self.open[p.id]
        self.is_done = True


class Receiver(Peer):
    def __init__(self, cluster):
        super().__init__(cluster, "receiver")
        self.got, self.unreleased = [], set()

    def converse(self, c):
        assert c.connack.present
        while not self.is_done and (p := c.read()).kind != DISCONNECT:
            if p.kind == PUBREL:
                self.unreleased.discard(p.id)
                c.acknowledge(PUBCOMP, p.id)
            elif p.payload == b"end":
                self.is_done = True
            else:
                assert p.kind == PUBLISH and p.qos == 2
                if p.id not in self.unreleased:
                    self.unreleased.add(p.id)
                    self.got.append(int(p.payload))
                c.acknowledge(PUBREC, p.id)


@pytest.mark.parametrize("kills", [3, pytest.param(20, marks=pytest.mark.alone)])
def test_qos_2_is_exactly_once_through_kills_of_the_clients_node(cluster, kills):
    connect(cluster, lambda: "n1", "sender").disconnect()
    with connect(cluster, lambda: "n1", "receiver", session_expiry=3600) as c:
        assert c.subscribe("exact", 2) == 2
    sender, receiver = Sender(cluster), Receiver(cluster)

    def wait_for(condition, what):
        wait_until(
            lambda: condition() or sender.error or receiver.error,
            what,
            details=lambda: f"{sender.count} sent, {len(receiver.got)} received, open {sender.open}",
        )
        assert not sender.error and not receiver.error, (sender.error, receiver.error)

    receiver.start()
    sender.start()
    choice = random.Random(kills).choice
    for _ in range(kills):
        goal = sender.count + 30
        wait_for(lambda goal=goal: len(receiver.got) >= goal, "messages to flow")
        victim = sender.node
        sender.node = receiver.node = choice([n for n in NODES if n != victim])
        cluster.do("kill", victim)
        restart(cluster, victim)
    sender.is_stopping = True
    wait_for(lambda: sender.is_done and len(set(receiver.got)) == sender.count, "all messages")
    with connect(cluster, lambda: sender.node) as c:
        c.publish("exact", b"end")
    wait_for(lambda: receiver.is_done, "the last message")
    assert sorted(receiver.got) == list(range(sender.count))


@pytest.mark.parametrize("next_window", [400, 10])
def test_a_full_window_at_qos_2_keeps_its_packet_ids_when_the_node_dies(next_window):
    """The record then has two windows: one that the client has completed since, and one that it holds."""
    window = 400
    settings = f"mqtt.durable_queue_type = quorum\nmqtt.prefetch = {window}\n"
    with Cluster(1, settings, env={"WARREN_PROTOCOLS": "mqtt"}) as lone:
        with connect(lone, lambda: "n1", "receiver", **LASTING) as c:
            assert c.subscribe("exact", 2) == 2
            c.disconnect()
        with connect(lone, lambda: "n1") as sender:
            for number in range(2 * window):
                sender.send_message("exact", b"%d" % number, 2)
            assert {sender.expect(PUBREC).reason for _ in range(2 * window)} == {0}
        with connect(lone, lambda: "n1", "receiver", **LASTING) as c:
            for message in [c.expect(PUBLISH) for _ in range(window)]:
                c.acknowledge(PUBREC, message.id)
            released = [c.expect(PUBREL).id for _ in range(window)]
            c.subscribe("other", 2)  # Its answer follows the write with the ids of the next window.
            for packet_id in released:
                c.acknowledge(PUBCOMP, packet_id)
            held = [c.expect(PUBLISH) for _ in range(window)]
            lone.do("kill", "n1")
        conf = Path(lone.root, "n1.conf")
        conf.write_text(conf.read_text().replace(f"prefetch = {window}", f"prefetch = {next_window}"))
        restart(lone, "n1")
        with connect(lone, lambda: "n1", "receiver", **LASTING) as c:
            again = []
            while len(again) < window:
                p = c.read()
                if p.kind == PUBREL:
                    c.acknowledge(PUBCOMP, p.id)
                else:
                    c.acknowledge(PUBREC, p.id)
                    again.append(p)
        assert [(m.payload, m.id) for m in again] == [(m.payload, m.id) for m in held]


@pytest.mark.smoke
def test_wills_and_retained_messages_outlive_their_node(cluster):
    will = {"topic": "lost/will", "payload": "gone", "qos": 1, "retain": True}
    with connect(cluster, lambda: "n2") as watcher, connect(
        cluster, lambda: "n1", "lost", will=will, **LASTING
    ) as lost, connect(cluster, lambda: "n1", "light") as light:
        watcher.subscribe("lost/will", 1)
        light.subscribe("light", 1)
        lost.publish("lost/state", b"kept", retain=True)
        cluster.do("kill", "n1")
        assert watcher.receive().payload == b"gone"
        with connect(cluster, lambda: "n3", "light") as light:
            assert light.subscribe("light", 1) == 1 and light.subscribe("direct") == 0
            restart(cluster, "n1")
            with connect(cluster, lambda: "n1") as back:
                back.subscribe("lost/#")
                assert {back.receive().payload, back.receive().payload} == {b"gone", b"kept"}
                wait_until(lambda: back.publish("direct", b"x") == 0, "n1 to learn of the subscriber")
                assert light.receive().payload == b"x"


@pytest.mark.parametrize("session", [{}, LASTING], ids=["clean", "lasting"])
def test_a_will_never_follows_the_next_connection(cluster, session):
    will = {"topic": "device/status", "payload": "offline", "qos": 1, "retain": True}
    with connect(cluster, lambda: "n3") as watcher:
        watcher.subscribe("device/status", 1 | RETAINED_NEVER)
        for i in range(60):
            c = connect(cluster, lambda i=i: NODES[i % 3], "device", will=will, **session)
            c.publish("device/status", b"online", retain=True)
            wanted = [b"offline", b"online"] if i > 0 else [b"online"]
            assert [watcher.receive().payload for _ in wanted] == wanted, i
            if i % 2 == 0:
                c.socket.close()
        c.disconnect()


def test_no_will_is_lost_when_a_node_stops_in_good_order(cluster):
    with connect(cluster, lambda: "n2") as watcher:
        watcher.subscribe("stopped/#", 1)
        for round_number in range(3):
            names = [f"stopped-{round_number}-{i}" for i in range(100)]
            wills = [{"topic": "stopped/will", "payload": name, "qos": 1} for name in names]
            clients = [connect(cluster, lambda: "n1", w["payload"], will=w, **LASTING) for w in wills]
            cluster.do("stop", "n1")
            assert {c.end() for c in clients} == {0x8B}
            assert sorted(watcher.receive().payload.decode() for _ in names) == sorted(names)
            restart(cluster, "n1")


def test_a_restarted_node_knows_the_subscribers_without_a_queue_before_its_first_publish():
    """With two nodes, the subscriber's is certain to be in the majority that lets the other one start."""
    with Cluster(2, env={"WARREN_PROTOCOLS": "mqtt"}) as pair, Mqtt(pair.port("n1", "mqtt"), "near") as near:
        near.subscribe("news")
        for _ in range(3):
            pair.do("stop", "n2")
            restart(pair, "n2")
            with connect(pair, lambda: "n2", "far") as far:
                far.publish("news", b"first")
                assert near.receive().payload == b"first"
