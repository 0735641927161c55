"""STOMP clients lose nothing that had a receipt when a leader is killed."""
import threading

import stomp

from stomp_raw import PROTOCOLS, Client
from waiting import wait_until
from warren import Cluster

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
