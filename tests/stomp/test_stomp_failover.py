"""STOMP clients lose nothing that had a receipt when a leader is killed or nodes are upgraded."""
import json
import threading

import pytest

import stomp

from commands import run
from stomp_raw import PROTOCOLS, Client
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long
WINDOW = 100


class Recorder(stomp.ConnectionListener):
    def __init__(self, cluster, node):
        self.receipts, self.bodies, self.errors = [], [], []
        self.connection = stomp.Connection12([("127.0.0.1", cluster.port(node, "stomp"))], vhost="/")
        self.connection.set_listener("", self)
        self.connection.connect("guest", "guest", wait=True)

    def on_receipt(self, frame):
        self.receipts.append(frame.headers["receipt-id"])

    def on_error(self, frame):
        self.errors.append(frame.body)

    def on_message(self, frame):
        self.bodies.append(frame.body)
        self.connection.ack(frame.headers["ack"])


@pytest.mark.smoke
def test_every_message_with_a_receipt_arrives_after_the_leader_is_killed():
    with Cluster(3, env=PROTOCOLS) as cluster:
        with Client(cluster.port("n1", "stomp")).connect() as first:
            first.call("SEND", b"0", destination="/queue/orders", x_queue_type="quorum")
        cluster.lead("orders", "n1")
        sender, consumer = Recorder(cluster, "n2"), Recorder(cluster, "n3")
        consumer.connection.subscribe(
            "/amq/queue/orders", id="1", ack="client-individual", headers={"prefetch-count": 50}
        )
        sent, stop = [], threading.Event()

        def send():
            while not stop.wait(0.002):
                if len(sent) - len(sender.receipts) < WINDOW:
                    sent.append(str(len(sent) + 1))
                    sender.connection.send("/amq/queue/orders", sent[-1], receipt=sent[-1])

        def await_receipts(count):
            wait_until(
                lambda: len(sender.receipts) >= count, f"{count} receipts", details=lambda: sender.errors
            )

        thread = threading.Thread(target=send, daemon=True)
        thread.start()
        try:
            await_receipts(300)
            cluster.do("kill", "n1")
            await_receipts(len(sent) + 300)
        finally:
            stop.set()
            thread.join()
        await_receipts(len(sent))
        assert sender.receipts == sent
        wait_until(lambda: sent[-1] in consumer.bodies, "the last message", details=lambda: consumer.errors)
        assert consumer.bodies == ["0", *sent]
        wait_until(
            lambda: cluster.queue_row("n2", "orders", "messages")["messages"] == 0, "the acknowledgements"
        )
        assert not sender.errors + consumer.errors
        for client in sender, consumer:
            client.connection.disconnect()


def test_stompjs_loses_nothing_over_websocket_when_the_leader_is_killed():
    with Cluster(3, env=PROTOCOLS) as cluster:
        cluster.declare("n1", "orders")
        cluster.lead("orders", "n1")
        urls = [f"ws://127.0.0.1:{cluster.port(node, 'web_stomp')}/ws" for node in ("n2", "n3")]
        command = ("node", "tests/stomp/stompjs_client.js", *urls, "orders", cluster.pid("n1"))
        seen = json.loads(run(*command, timeout=300))
        numbers = list(range(1000))
        assert (seen["receipts"], seen["extensions"]) == (numbers, "permessage-deflate")
        assert sorted({number for number, _ in seen["got"]}) == numbers
        fresh = [number for number, is_redelivered in seen["got"] if not is_redelivered]
        assert fresh == sorted(set(fresh))
        assert cluster.leader("n2", "orders") != "n1"


def test_stomp_works_on_each_node_that_has_been_upgraded():
    kinds = ("classic", "quorum", "stream")
    durable = {"destination": "/topic/news", "id": "reader", "durable": "true", "auto_delete": "false"}
    with Cluster(3, env={**PROTOCOLS, "WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as cluster:
        for kind in kinds:
            cluster.declare("n3", kind, {"x-queue-type": kind})
        for number, node in enumerate(("n1", "n2", "n3")):
            cluster.do("stop", node)
            for step in ("start", "await"):
                cluster.do(step, node, env={"WARREN_BUILD": build})
            cluster.ctl(node, "-q", "await_online_nodes", 3)
            with Client(cluster.port(node, "stomp")).connect() as client:
                for kind in kinds:
                    source = {"destination": f"/amq/queue/{kind}", "ack": "client", "prefetch_count": 1}
                    offset = f"offset={number}" if kind == "stream" else None
                    client.call("SEND", node.encode(), destination=source["destination"], persistent="true")
                    client.call("SUBSCRIBE", id=kind, x_stream_offset=offset, **source)
                    message = client.expect("MESSAGE")
                    assert (message.headers["subscription"], message.body) == (kind, node.encode())
                    client.call("ACK", id=message.headers["ack"])
                    client.call("UNSUBSCRIBE", id=kind)
                client.call("SUBSCRIBE", **durable)
                if number > 0:
                    assert client.expect("MESSAGE").body == b"%d" % (number - 1)
                client.call("UNSUBSCRIBE", id="reader")
                client.call("SUBSCRIBE", destination="/topic/news", id="transient")
                client.call("SEND", b"%d" % number, destination="/topic/news", persistent="true")
                assert client.expect("MESSAGE").body == b"%d" % number
                client.call("DISCONNECT")
