"""The conservation test of model_steps.py, with publishers and consumers of every protocol.

Each message and each consumer takes a protocol at random, so a queue holds a mixture of encodings. An MQTT
client can consume only from its own session, so one subscribes to all that is published over MQTT.
"""

import copy
import random
from collections import Counter
from functools import partial
from typing import Any

import amqp10
import amqp10_client
import stomp_raw
from model_queues import MOVED, Broker, Message, Queue
from model_steps import Actions, Conservation
from mqtt_raw import Mqtt
from warren import Cluster

ENVIRONMENT = {"WARREN_PROTOCOLS": "mqtt stomp"}
QUOTA_EXCEEDED = 0x97
OUTCOMES = {"ack": ["accepted"], "reject": ["rejected"], "requeue": ["modified", True]}


def deaths_of(annotations: dict[bytes, Any]) -> dict[tuple[str, str], int]:
    """x-opt-deaths is an array of wide maps, which the client leaves encoded."""
    data, deaths = annotations.get(b"x-opt-deaths", bytes(5))[5:], {}
    while data:
        death, end = amqp10_client.decode(b"\xd1" + data, 0)
        deaths[death[b"queue"].decode(), death[b"reason"].decode()] = death[b"count"]
        data = data[end - 1:]
    return deaths


class ConservationOverProtocols(Conservation):
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.choice = random.Random(-seed).choice
        self.used: Counter[str] = Counter()
        self.unseen: list[int] = []  # What the MQTT subscriber is still to get.
        super().__init__(cluster, seed)
        with self.subscriber(is_new=True) as client:
            assert client.subscribe(f"model-{seed}/#", 1) == 1

    def connect(self, node: str) -> None:
        super().connect(node)
        self.node = node

    def declare(self, queue: Queue) -> None:
        super().declare(queue)
        with self.cluster.connect(self.homes[queue.name]) as connection:
            connection.channel().queue_bind(queue.name, "amq.topic", f"model-{self.seed}.{queue.name}")

    def amqp10(self) -> amqp10_client.Client:
        return amqp10_client.Client(self.cluster.port(self.node)).open().begin()

    def stomp(self) -> stomp_raw.Client:
        return stomp_raw.Client(self.cluster.port(self.node, "stomp")).connect()

    def subscriber(self, is_new: bool = False) -> Mqtt:
        port = self.cluster.port(self.node, "mqtt")
        return Mqtt(port, f"model-{self.seed}", clean=is_new, session_expiry=3600)

    # ---- publishing: each returns whether the message was confirmed ----

    def send_amqp10(self, name: str, body: bytes, message_id: Any, expiration: Any, headers: Any) -> bool:
        header = [True, None, expiration and ("uint", int(expiration))]
        with self.amqp10() as client:
            message = amqp10.message(body, header, headers or None, [message_id])
            outcome = client.publish(client.sender(f"/queues/{name}"), message).name
        assert outcome in ("accepted", "rejected")
        return outcome == "accepted"

    def send_stomp(self, name: str, body: bytes, message_id: Any, expiration: Any, headers: Any) -> bool:
        with self.stomp() as client:
            client.send("SEND", body, destination=f"/amq/queue/{name}", persistent="true", receipt=1,
                        amqp_message_id=message_id, expiration=expiration, **headers)
            frame = client.read()
        assert frame.command == "RECEIPT" or frame.headers["message"] == "Message refused", frame
        return frame.command == "RECEIPT"

    def send_mqtt(self, name: str, body: bytes, _: Any, expiration: Any, headers: Any) -> bool:
        expiry = {"expiry": int(expiration) // 1000} if expiration else {}
        user = [(key, str(value)) for key, value in headers.items()]
        with Mqtt(self.cluster.port(self.node, "mqtt")) as client:
            qos = self.choice([1, 2])
            reason = client.publish(f"model-{self.seed}/{name}", body, qos, user=user, **expiry)
        assert reason in (0, QUOTA_EXCEEDED)
        if reason == 0 and not expiry:
            self.unseen.append(int(body))
        return reason == 0

    def send(self, name: str, number: int, is_confirmed: bool, **properties: Any) -> None:
        has_id = "deduplicating" in name and "message_id" in properties  # MQTT has no such property.
        protocol = self.choice(["amqp09", "amqp10", "stomp", *([] if has_id else ["mqtt"])])
        self.used[f"{protocol} publisher"] += 1
        if protocol == "amqp09":
            super().send(name, number, is_confirmed, **properties)
            return
        fields = properties.get("message_id"), properties.get("expiration"), properties.get("headers", {})
        was_confirmed = getattr(self, f"send_{protocol}")(name, b"%d" % number, *fields)
        assert was_confirmed == is_confirmed, f"message {number} to {name} over {protocol}"

    # ---- consuming: a client ends in an orderly way, so that its answers precede the next action ----

    def answer(self, answers: list[str]) -> None:
        super().answer(answers)
        self.connection.close()
        self.connect(self.node)

    def consume_amqp10(self, name: str, expected: list[Message], answers: list[str]) -> None:
        with self.amqp10() as client:
            client.flow(client.receiver(f"/queues/{name}"), 0, len(expected))
            deliveries = [client.receive() for _ in expected]
            for delivery, message, how in zip(deliveries, expected, answers, strict=True):
                _, annotations, bare = amqp10_client.split(delivery.message)
                assert int(amqp10.body(bare)) == message.number, message
                assert deaths_of(annotations) == message.deaths(), message
                failures = annotations.get(b"x-delivery-count", 0)
                assert failures == message.delivery_count(self.model.queues[name].kind), message
                client.settle(delivery, *OUTCOMES[how])
            client.send("close")
            client.expect("close")

    def consume_stomp(self, name: str, expected: list[Message], answers: list[str]) -> None:
        with self.stomp() as client:
            client.call("SUBSCRIBE", destination=f"/amq/queue/{name}", id=1, ack="client-individual")
            frames = [client.expect("MESSAGE") for _ in expected]
            for frame, message, how in zip(frames, expected, answers, strict=True):
                assert int(frame.body) == message.number, message
                death = tuple(frame.headers.get(f"x-last-death-{part}") for part in ("queue", "reason"))
                deaths = [event for event in message.history if event != MOVED]
                assert death == (deaths[-1] if deaths else (None, None)), message
                failures = int(frame.headers.get("x-delivery-count", 0))
                assert failures == message.delivery_count(self.model.queues[name].kind), message
                client.send("ACK" if how == "ack" else "NACK", id=frame.headers["ack"], requeue="false")
            client.call("DISCONNECT")

    def consume_mqtt(self) -> None:
        """Messages that were refused by their queue, or have not expired yet, may come in between."""
        with self.subscriber() as client:
            assert client.connack.present
            while self.unseen:
                number = int(client.receive().payload)
                assert number <= self.unseen[0], f"the MQTT subscriber has missed message {self.unseen[0]}"
                self.unseen = self.unseen[number == self.unseen[0]:]
                self.used["mqtt consumer"] += 1
            client.disconnect()

    def consume_over(self, protocol: str, name: str, expected: list[Message], answers: list[str]) -> None:
        self.used[f"{protocol} consumer"] += 1
        getattr(self, f"consume_{protocol}")(name, expected, answers)

    def plan_consume(self, model: Broker, queue: Queue) -> Actions:
        """A STOMP consumer cannot stop before it has answered. So it takes all, and none may come back."""
        protocol = self.choice(["amqp09", "amqp10", "stomp"])
        if protocol == "amqp09":
            return super().plan_consume(model, queue)
        is_stomp = protocol == "stomp"
        taken = model.take(queue.name, model.published if is_stomp else self.random.choice([1, 3, 10]))
        expected = copy.deepcopy(taken)
        weights = {"ack": 1, "discard": 3} if is_stomp else {"ack": 1, "reject": 3, "requeue": 2}
        answers = self.random.choices(list(weights), list(weights.values()), k=len(taken))
        for message, how in zip(taken, answers, strict=True):
            model.answer(queue.name, message, how)
        settled = copy.deepcopy(model)
        settled.settle()
        model.is_ambiguous |= not taken or (is_stomp and settled.senders[queue.name] != {"client"})
        return [partial(self.consume_over, protocol, queue.name, expected, answers)]

    def start(self, node: str) -> None:
        super().start(node)
        self.consume_mqtt()

    def empty_queues(self) -> None:
        self.consume_mqtt()
        super().empty_queues()
