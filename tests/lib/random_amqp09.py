"""Random programs of AMQP 0-9-1 (random_programs.py). Each queue has two channels that take from it."""
from types import SimpleNamespace

from random_programs import EXCHANGES, KEYS, PATTERNS, QUEUES, Player, properties_of, random_queue, some

PUBLISHER = 1


def random_step(rng):
    queue = {"queue": rng.choice("aaabbc")}
    channel = queue | some(rng, 0.25, slot=[1])
    route = some(rng, 0.25, exchange=EXCHANGES) | some(rng, 0.5, key=KEYS)
    binding = queue | some(rng, 1, exchange=EXCHANGES, key=PATTERNS) | some(rng, 0.3, match=["any"])
    message = some(rng, 0.2, mandatory=[True], priority=[0, 1, 5, 200], delivery_mode=[1, 2], cc=QUEUES)
    message |= some(rng, 0.07, expiration=["3600000"], bcc=QUEUES, message_id=["id"])
    settle = some(rng, 0.8, how=["nack", "reject"]) | some(rng, 0.4, requeue=[True], which=[1, 2])
    weights, steps = zip(
        (30, ("publish", queue | route | message)),
        (12, ("get", channel | some(rng, 0.15, no_ack=[True]))),
        (9, ("consume", channel | some(rng, 0.7, prefetch=[1, 2]) |
             some(rng, 0.15, no_ack=[True], priority=[-5, 5], exclusive=[True]))),
        (30, ("settle", settle | some(rng, 0.2, multiple=[True]))),
        (5, ("bind", binding | some(rng, 0.2, to=EXCHANGES))), (1, ("unbind", some(rng, 0.5, which=[1, 2]))),
        (3, ("cancel", channel)), (3, ("leave", channel)), (2, ("recover", channel)),
        (1, ("select", channel)), (4, ("finish", some(rng, 0.3, how=["rollback"]))),
        (1, ("purge", queue)), (0.5, ("delete", queue)), (1, random_queue(rng, queue["queue"])))
    return rng.choices(steps, weights)[0]


class Amqp09(Player):
    @staticmethod
    def program(rng):
        return [*(random_queue(rng, name) for name in QUEUES), *(random_step(rng) for _ in range(40)),
                *(("drain", {"queue": name}) for name in QUEUES)]

    def __init__(self, *args):
        super().__init__(*args)
        self.connection, self.channels, self.exchanges, self.bindings = self.login(), {}, set(), []
        self.connection.call(PUBLISHER, "confirm.select")

    def note(self, frame):
        channel, events = self.channels.get(frame.channel), self.seen[f"channel {frame.channel}"]
        if frame.name in ("basic.deliver", "basic.get-ok"):
            events.append((frame.delivery_tag, *self.describe(channel.queue, frame)))
            delivery = self.orders[channel.queue].deliver(frame.body, properties_of(frame).get("priority"))
            channel.deliveries[frame.delivery_tag] = delivery, frame.values.get("consumer_tag")
            if not channel.no_ack[frame.name]:
                channel.held.append(frame.delivery_tag)
        elif frame.name == "connection.close":
            raise AssertionError(frame.values)
        elif frame.name != "channel.flow-ok":
            self.seen[f"answers on {frame.channel}"].append((frame.name, frame.values.get("reply_code")))
        if frame.name in ("basic.cancel", "basic.cancel-ok"):
            channel.is_consuming = False
        if frame.name == "channel.close":
            self.note_close(channel)
            self.connection.send(frame.channel, "channel.close-ok")
        if frame.name in ("channel.close", "channel.close-ok"):
            del self.channels[frame.channel]

    def await_answer(self, number, *names):
        while True:
            frame = self.connection.recv()
            self.note(frame)
            if frame.channel == number and frame.name in (*names, "channel.close"):
                return

    def call(self, number, method, **fields):
        self.connection.send(number, method, **fields)
        self.await_answer(number, f"{method}-ok", "basic.get-empty")

    def receive(self):
        self.call(PUBLISHER, "channel.flow", active=True)

    def channel(self, queue, slot):
        number = 2 + 2 * QUEUES.index(queue) + slot
        if number not in self.channels:
            self.channels[number] = SimpleNamespace(number=number, queue=queue, held=[], no_ack={},
                                                    is_consuming=False, uncommitted=None, deliveries={},
                                                    requeues=[])
            self.call(number, "channel.open")
        return self.channels[number]

    def exchange(self, kind):
        if kind not in self.exchanges:
            self.exchanges.add(kind)
            arguments = {"alternate-exchange": self.exchange("fanout")} if kind == "direct" else {}
            self.record("exchange.declare", exchange=self.name(kind), type=kind, arguments=arguments)
        return self.name(kind)

    def bind(self, queue="a", exchange="direct", key="k", match="all", to=None):
        fields = {"routing_key": key, "arguments": {"x-match": match, "key": key, "queue": queue}}
        if to:
            binding = "exchange", fields | {"source": self.exchange(exchange),
                                            "destination": self.exchange(to)}
        else:
            binding = "queue", fields | {"exchange": self.exchange(exchange), "queue": self.name(queue)}
        self.bindings.append(binding)
        self.record(f"{binding[0]}.bind", **binding[1])

    def unbind(self, which=0):
        if self.bindings:
            kind, fields = self.bindings[which % len(self.bindings)]
            self.record(f"{kind}.unbind", **fields)

    def delete(self, queue="a"):
        self.record("queue.delete", queue=self.name(queue))
        self.queues.pop(queue, None)

    def publish(self, queue="a", exchange=None, key="k", mandatory=False, cc=None, bcc=None, **properties):
        if self.profile == 4.2 and any(settings["kind"] == "quorum" for settings in self.queues.values()):
            properties.pop("priority", None)  # Its quorum queues have only two classes (compatibility.md).
        bcc = None if bcc in (queue, cc) else bcc  # RabbitMQ would reorder the keys in x-death.
        headers = {"key": key, "queue": queue} if exchange else {}
        headers |= {header: [self.name(to)] for header, to in (("CC", cc), ("BCC", bcc)) if to}
        route = (self.exchange(exchange), key) if exchange else ("", self.name(queue))
        properties |= {"headers": headers} if headers else {}
        self.connection.publish(*route, self.next_body(), properties, PUBLISHER, mandatory)
        self.await_answer(PUBLISHER, "basic.ack", "basic.nack")

    def get(self, queue="a", slot=0, no_ack=False):
        channel = self.channel(queue, slot)
        channel.no_ack["basic.get-ok"] = no_ack
        self.call(channel.number, "basic.get", queue=self.name(queue), no_ack=no_ack)

    def only_warren_refuses(self, queue, exclusive):
        """RabbitMQ's quorum queues ignore a consumer's flag `exclusive` (differences.md)."""
        settings = self.queues.get(queue, {})
        if settings.get("kind") != "quorum":
            return False
        if exclusive and settings.get("single_active_consumer"):
            return True
        return any(exclusive or other.is_exclusive for other in self.channels.values()
                   if other.queue == queue and other.is_consuming)

    def consume(self, queue="a", slot=0, prefetch=0, no_ack=False, exclusive=False, priority=0):
        channel = self.channel(queue, slot)
        if not channel.is_consuming and not self.only_warren_refuses(queue, exclusive):
            channel.is_consuming, channel.no_ack["basic.deliver"] = True, no_ack
            channel.tag, channel.is_exclusive = self.next_body(), exclusive
            self.call(channel.number, "basic.qos", prefetch_count=prefetch)
            self.call(channel.number, "basic.consume", queue=self.name(queue), consumer_tag=channel.tag,
                      no_ack=no_ack, exclusive=exclusive,
                      arguments={"x-priority": priority + self.priority(queue, slot)})

    def cancel(self, queue="a", slot=0):
        channel = self.channel(queue, slot)
        if channel.is_consuming:
            self.orders[queue].end()
            self.call(channel.number, "basic.cancel", consumer_tag=channel.tag)

    def settle(self, how="ack", which=0, requeue=False, multiple=False):
        held = [(channel, tag) for channel in self.channels.values() for tag in channel.held]
        if not held:
            return
        channel, tag = held[which % len(held)]
        fields = {} if how == "ack" else {"requeue": requeue}
        fields |= {} if how == "reject" else {"multiple": multiple}
        tags = [t for t in channel.held if t == tag or (t < tag and fields.get("multiple"))]
        if fields.get("requeue"):
            self.before_requeue(channel.queue)
            if channel.uncommitted is None:
                self.note_requeues(channel, tags)
            else:
                channel.requeues += tags
        channel.held = [t for t in channel.held if t not in tags]
        if channel.uncommitted is not None:
            channel.uncommitted += tags
        self.connection.send(channel.number, f"basic.{how}", delivery_tag=tag, **fields)
        self.call(channel.number, "channel.flow", active=True)

    def note_requeues(self, channel, tags):
        order, running = self.orders[channel.queue], channel.tag if channel.is_consuming else None
        for delivery, consumer in (channel.deliveries[tag] for tag in tags):
            if consumer in (None, running):
                order.requeue([delivery])
            elif not order.requeues_to_back:
                order.end([delivery])

    def note_close(self, channel):
        if channel.deliveries or channel.is_consuming:
            tags = sorted(channel.held + (channel.uncommitted or []))
            self.orders[channel.queue].end([channel.deliveries[tag][0] for tag in tags])

    def give_back(self, channel, method, **fields):
        if channel.held or channel.uncommitted:
            self.before_requeue(channel.queue)
        if method == "basic.recover":
            self.note_requeues(channel, channel.held)
        else:
            self.note_close(channel)
        channel.held = []
        self.call(channel.number, method, **fields)

    def recover(self, queue="a", slot=0):
        self.give_back(self.channel(queue, slot), "basic.recover", requeue=True)

    def leave(self, queue="a", slot=0):
        self.give_back(self.channel(queue, slot), "channel.close")

    def select(self, queue="a", slot=0):
        channel = self.channel(queue, slot)
        channel.uncommitted = channel.uncommitted or []
        self.call(channel.number, "tx.select")

    def finish(self, how="commit"):
        for channel in [c for c in self.channels.values() if c.uncommitted][:1]:
            if how == "rollback":
                channel.held = sorted(channel.held + channel.uncommitted)
            else:
                self.note_requeues(channel, channel.requeues)
            channel.uncommitted, channel.requeues = [], []
            self.call(channel.number, f"tx.{how}")

    def close(self):
        for kind in self.exchanges:
            self.ask("exchange.delete", exchange=self.name(kind))
        super().close()
