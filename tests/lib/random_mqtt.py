"""Random programs of MQTT (random_programs.py), for two clients of 5.0 and one of 3.1.1.

They keep clear of what mqtt.md lists: QoS 2, wildcards and No Local for retained messages, subscriptions
that overlap with different QoS, packet ids, Retain Handling 1, and Session Present without subscriptions.
"""
from mqtt_raw import NO_LOCAL, PUBACK, RETAIN_AS_PUBLISHED, RETAINED_NEVER, Mqtt
from random_programs import Player, some
from real_rabbitmq import RabbitMQ
from waiting import wait_until

VERSIONS = (5, 5, 4)
IMPLEMENTATION_SPECIFIC_ERROR = 0x83
TOPICS = ("zero/k", "zero/k/l", "one/k", "one/k/l", "one", "kept/0", "kept/1")
FILTERS = {"zero/k": 0, "zero/#": 0, "zero/+/l": 0, "one/k": 1, "one/+": 1, "one/#": 1,
           "kept/0": 0, "kept/1": 1}


def random_step(rng):
    client = some(rng, 0.6, slot=[1, 2])
    topic_filter = {"topic": rng.choice(list(FILTERS))}
    message = some(rng, 0.5, qos=[0], retain=[True]) | some(rng, 1, topic=TOPICS)
    message |= some(rng, 0.1, empty=[True], content_type=["text"], response_topic=["r/s"], correlation=[b"c"],
                    user=[[("k", "1"), ("a", "2"), ("k", "3")]], format=[1], expiry=[3600])
    options = some(rng, 0.3, options=[NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_NEVER],
                   subscription_id=[1, 2])
    session = some(rng, 0.3, clean=[True], session_expiry=[0], will=TOPICS, receive_max=[1, 2])
    weights, steps = zip(
        (30, ("publish", client | message)), (15, ("subscribe", client | topic_filter | options)),
        (3, ("unsubscribe", client | topic_filter)), (10, ("acknowledge", client)),
        (10, ("connect", client | session)), (4, ("leave", client | some(rng, 0.5, abruptly=[True]))))
    return rng.choices(steps, weights)[0]


class MqttPlayer(Player):
    @staticmethod
    def program(rng):
        return [*(("connect", {"slot": slot}) for slot in range(3)), *(random_step(rng) for _ in range(45)),
                ("drain", {})]

    def __init__(self, *args):
        """The queue shows how the messages reach AMQP 0-9-1."""
        super().__init__(*args)
        self.clients, self.used = {}, set()
        self.declare()
        self.record("queue.bind", queue=self.name("a"), exchange="amq.topic", routing_key=f"{self.mark}.#")

    def open(self, slot, **more):
        """RabbitMQ may refuse a client that returns just after its session has ended. Warren must not."""
        def attempt():
            client = Mqtt(self.site.broker.port("n1", "mqtt"), self.name(slot), VERSIONS[slot],
                          user=f"{self.site.vhost}:guest", **more)
            is_rabbitmq = isinstance(self.site.broker, RabbitMQ)
            if is_rabbitmq and client.connack.reason == IMPLEMENTATION_SPECIFIC_ERROR:
                client.socket.close()
                return None
            return client

        return wait_until(attempt, "RabbitMQ to take the client again")

    def connect(self, slot=0, clean=False, will=None, session_expiry=3600, receive_max=10):
        if slot not in self.clients:
            will = will and {"topic": f"{self.mark}/{will}", "payload": self.next_body(), "qos": 1}
            client = self.open(slot, clean=clean, will=will, session_expiry=session_expiry,
                               receive_max=receive_max)
            self.clients[slot], client.held = client, []
            client.window = receive_max if client.version == 5 else 10
            self.used.add(slot)
            self.seen["answers"].append(client.connack.reason)

    def receive(self):
        for slot, client in self.clients.items():
            client.ping()
            while client.early:
                m = client.early.pop(0)
                properties = m.properties | {"expiry": "expiry" in m.properties}
                properties["subscription_id"] = sorted(properties.get("subscription_id", []))
                if m.retain:
                    del properties["subscription_id"]  # RabbitMQ has it from 4.4.1 on.
                self.seen[f"{m.topic} to {slot}"].append((m.payload, m.qos, m.retain, m.dup, properties))
                if m.qos and m.retain:
                    client.acknowledge(PUBACK, m.id)  # Only Warren would send it again.
                elif m.qos:
                    client.held.append(m.id)

    def publish(self, slot=0, topic="one/k", qos=1, retain=False, empty=False, **properties):
        if client := self.clients.get(slot):
            reason = client.publish(f"{self.mark}/{topic}", b"" if empty else self.next_body(), qos,
                                    retain=retain and topic.startswith("kept"), **properties)
            self.seen["answers"].append(reason)
            client.ping()

    def subscribe(self, slot=0, topic="one/k", options=0, **properties):
        """RabbitMQ would send a retained message beyond the Receive Maximum."""
        if (client := self.clients.get(slot)) and len(client.held) < client.window:
            options = FILTERS[topic] | (options if client.version == 5 else 0)
            if topic.startswith("kept"):
                options &= ~NO_LOCAL
            if options & NO_LOCAL:
                properties.pop("subscription_id", None)
            self.seen["answers"].append(client.subscribe(f"{self.mark}/{topic}", options, **properties))

    def unsubscribe(self, slot=0, topic="one/k"):
        if client := self.clients.get(slot):
            self.seen["answers"].append(client.unsubscribe(f"{self.mark}/{topic}"))

    def acknowledge(self, slot=0):
        if (client := self.clients.get(slot)) and client.held:
            client.acknowledge(PUBACK, client.held.pop(0))

    def leave(self, slot=0, abruptly=False):
        if client := self.clients.pop(slot, None):
            if abruptly:
                client.socket.close()
            else:
                client.disconnect()

    def close(self):
        for slot in self.used:
            self.leave(slot)
            self.open(slot, clean=True).disconnect()
        super().close()
