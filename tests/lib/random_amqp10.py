"""Random programs of AMQP 1.0 (random_programs.py). Each queue has a sender and two receivers."""
from types import SimpleNamespace

import amqp10
from amqp10_client import Client, decode, described, uint
from random_programs import QUEUES, Player, random_queue, some
from return_order import Listed

HEADER, ANNOTATIONS, DATA = 0x70, 0x72, 0x75
HEADER_DEFAULTS = (False, 4, None, False, 0)


def random_step(rng):
    queue = {"queue": rng.choice("aaabbc")}
    link = queue | some(rng, 0.25, slot=[1])
    message = some(rng, 0.2, durable=[True, False], priority=[0, 1, 5, 200], ttl=[3600000], note=["n", 7],
                   subject=["s"], message_id=["id", ("ulong", 7), b"id"], field=["f", True, 1.5])
    outcome = some(rng, 0.85, outcome=["released", "rejected", "modified", "modified"])
    outcome |= some(rng, 0.4, which=[1, 2], failed=[True], undeliverable=[True], note=["m", 8])
    weights, steps = zip(
        (30, ("publish", queue | message)), (30, ("settle", outcome)), (3, ("detach", link)),
        (1, ("purge", queue)),
        (20, ("grant", link | some(rng, 0.7, credit=[0, 2, 5]) |
              some(rng, 0.2, drain=[True], settled=[True]))))
    return rng.choices(steps, weights)[0]


def read_deaths(array):
    """The entries of x-opt-deaths, which is an array of maps, without their times."""
    width = 4 if array[0] == 0 else 1
    code, rest, deaths = array[width:width + 1], array[width + 1:], []
    while rest:
        death, end = decode(code + rest, 0)
        deaths.append({key: death[key] for key in (b"queue", b"reason", b"count", b"exchange")})
        rest = rest[end - 1:]
    return deaths


class Amqp10(Player):
    @staticmethod
    def program(rng):
        return [*(random_queue(rng, name) for name in QUEUES), *(random_step(rng) for _ in range(35)),
                *(("drain", {"queue": name}) for name in QUEUES)]

    def __init__(self, *args):
        super().__init__(*args)
        self.client = Client(self.site.broker.port("n1")).open(f"vhost:{self.site.vhost}").begin()
        self.links, self.by_peer_handle = {}, {}
        self.declare("idle")

    def describe_message(self, queue, data):
        sections, at = {}, 0
        while at < len(data):
            section, at = decode(data, at)
            sections[section.name] = section.fields
        header = zip(sections.pop(HEADER, []) + [None] * 5, HEADER_DEFAULTS)
        notes = {key.decode(): value for key, value in sections.pop(ANNOTATIONS, {}).items()}
        if "x-opt-deaths" in notes:
            notes["x-opt-deaths"] = read_deaths(notes["x-opt-deaths"])
        return sections, [d if value is None else value for value, d in header], self.comparable(queue, notes)

    def note(self, name, fields, payload):
        assert name not in ("end", "close"), fields
        if name == "transfer":
            link = self.by_peer_handle[fields[0]]
            link.count += 1
            link.credit -= 1
            sections, header, notes = self.describe_message(link.queue, payload)
            delivery = self.orders[link.queue].deliver(sections[DATA], header[1])
            link.held |= {} if fields[4] else {fields[1]: delivery}
            self.seen[link.name].append((sections, header, notes))
        elif name == "disposition":
            self.seen["outcomes"].append(fields[4].name)

    def until(self, name, check=lambda fields: True):
        while True:
            frame = self.client.read()
            fields = frame.fields + [None] * 11
            self.note(frame.name, fields, frame.payload)
            if frame.name == name and check(fields):
                return fields

    def receive(self):
        """RabbitMQ echoes only the flow of a link."""
        self.grant("idle", credit=0)

    def link(self, queue, slot, settled=False):
        """A sender has no slot."""
        if (queue, slot) not in self.links:
            self.client.next_handle += 1
            handle, address = self.client.next_handle, f"/queues/{self.name(queue)}"
            link = SimpleNamespace(name=f"link {handle} of {queue}", handle=handle, queue=queue,
                                   count=0, held={}, credit=0, has_lost_turn=False)
            ends = (None, address) if slot is None else (address, None)
            properties = {("symbol", "rabbitmq:priority"): ("int", self.priority(queue, slot or 0))}
            self.client.send("attach", link.name, uint(handle), slot is not None, ("ubyte", int(settled)),
                             None, described("source", ends[0]), described("target", ends[1]), None, None,
                             uint(0), None, None, None, properties)
            attached = self.until("attach")
            link.peer_handle, link.count = attached[1], attached[9]
            self.links[queue, slot] = self.by_peer_handle[link.peer_handle] = link
            if slot is None:
                self.until("flow", lambda fields: fields[4] == link.peer_handle)
        return self.links[queue, slot]

    def publish(self, queue="a", durable=None, priority=None, ttl=None, note=None, field=None, **properties):
        if queue in self.queues:
            header = [durable, None if priority is None else ("ubyte", priority), uint(ttl)]
            listed = [properties.get("message_id"), None, None, properties.get("subject")]
            message = amqp10.message(self.next_body(), header, note and {"x-note": note},
                                     listed if properties else None, field and {"field": field})
            self.client.transfer(self.link(queue, None).handle, message)
            self.until("disposition")

    def note_credit(self, link, credit, drain):
        """Only in Warren does a receiver lose its turn by lowering or draining its credit (amqp10.md)."""
        link.has_lost_turn |= drain or credit < link.credit
        link.credit, settings = credit, self.queues[link.queue]
        if link.has_lost_turn and credit and not drain:
            link.has_lost_turn = False
            rivals = [other for other in self.links.values() if other is not link]
            takes_turns = settings["kind"] == "quorum" and not settings.get("single_active_consumer")
            if takes_turns and any(other.queue == link.queue and other.credit > 0 for other in rivals):
                raise Listed("the turn of a receiver that has given up credit")

    def grant(self, queue="a", slot=0, credit=1, drain=False, settled=False):
        if queue in self.queues:
            link = self.link(queue, slot, settled)
            self.note_credit(link, credit, drain)
            self.client.flow(link.handle, link.count % 2**32, credit, drain=drain, echo=credit == 0)
            if drain or credit == 0:
                link.count = self.until("flow", lambda f: f[4] == link.peer_handle and f[6] == 0 and
                                        bool(f[8]) == drain)[5]
                link.credit = 0

    def settle(self, outcome="accepted", which=0, failed=False, undeliverable=False, note=None):
        held = [(link, delivery) for link in self.links.values() for delivery in link.held]
        if held:
            link, delivery = held[which % len(held)]
            if outcome == "released" or (outcome == "modified" and not undeliverable):
                self.before_requeue(link.queue)
                self.orders[link.queue].requeue([link.held[delivery]])
            del link.held[delivery]
            fields = (failed, undeliverable, note and {("symbol", "x-note"): note})
            self.client.settle(SimpleNamespace(id=delivery), outcome,
                               *(fields if outcome == "modified" else ()))
            self.receive()

    def detach(self, queue="a", slot=0):
        if link := self.links.pop((queue, slot), None):
            if link.held and self.queues[queue]["kind"] == "classic":
                raise Listed("RabbitMQ counts a failed delivery")
            if link.held:
                self.before_requeue(queue)
            self.orders[queue].end(link.held.values())
            self.client.send("detach", uint(link.handle), True)
            self.until("detach")

    def close(self):
        self.client.__exit__()
        super().close()
