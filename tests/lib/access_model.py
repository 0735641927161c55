"""What users may do according to access-control.md, and an observer that holds a vhost against it.

The model only says what must not happen. It knows nothing of protocols: after each action of a user, the
observer compares the vhost's objects and messages with those before, and asks who may have caused that.
"""
import itertools
import re
from collections import deque
from dataclasses import dataclass

import pika

from http_api import path
from shovels import ShovelSite

USERS = ("alice", "bob", "carol")
OWNERS = (*USERS, "public")
# A longer name that the broker cut to 255 bytes would be this queue's.
LONGEST = "bob-".ljust(255, "x")
QUEUES = {**{f"{owner}-queue": "classic" for owner in OWNERS}, "quorum-alice": "quorum", LONGEST: "classic"}
STREAMS = ("alice-stream", "stream-bob")
EXCHANGES = ("alice-exchange", "exchange-bob")
PROBE_KEYS = (*(f"{owner}.a" for owner in OWNERS), "a.alice", "a.bob", "alice." + "x" * 249)
TOKEN = re.compile(rb"<(\d+)>")


def topic_matches(binding, key):
    words = {"#": r"(\.[^.]*)*", "*": r"\.[^.]*"}
    pattern = "".join(words.get(word, r"\." + re.escape(word)) for word in binding.split("."))
    return re.fullmatch(pattern, "." + key) is not None


@dataclass
class User:
    name: str
    configure: str
    write: str
    read: str
    topic_write: str  # On amq.topic.
    topic_read: str

    def may(self, access, name):
        pattern = getattr(self, access)
        return pattern != "" and re.search(pattern, name or "amq.default") is not None

    def may_use_key(self, access, exchange, key):
        pattern = getattr(self, f"topic_{access}").replace("{username}", self.name)
        return self.may(access, exchange) and (exchange != "amq.topic" or re.search(pattern, key) is not None)

    def may_bind(self, source, destination, key):
        return self.may("write", destination) and self.may_use_key("read", source, key)


def random_user(rng, name):
    usual = rf"{name}|^amq\.|^mqtt-|^stomp-|^federation"
    names = [".*", ".*", ".*", usual, usual, rf"^({name}|public)|^amq\.", rf"{name}$|^amq\.", f"^{name}", ""]
    topics = [".*", ".*", r"^{username}\.", r"^({username}|public)\.", r"\.{username}$",
              r"^{username}\.x+$"]
    resources = [rng.choice(names)] * 3 if rng.random() < 0.6 else rng.choices(names, k=3)
    return User(name, *resources, *rng.choices(topics, k=2))


class Observer:
    """Every queue holds one message between two actions. A body is a number that says where it is from."""

    def __init__(self, cluster, vhost):
        self.site = ShovelSite(cluster, vhost)
        self.connection = self.site.connect()
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.numbers = itertools.count()
        self.origins = {}  # By number: ("queue", name), ("topic", key) or ("user", description).
        self.reach = {}  # By number: the queues in which that message may arrive.
        self.held = {}  # By queue: the number of its message.
        self.recent_mqtt_users = deque(maxlen=2)
        self.violations = []
        self.effects = 0
        self.channel.exchange_declare("filling", "direct", durable=True)
        self.repair()

    def grant(self, user):
        vhost = self.site.vhost
        self.site.put(path("users", user.name), {"password": "secret", "tags": "policymaker"})
        self.site.put(path("permissions", vhost, user.name),
                      {access: getattr(user, access) for access in ("configure", "write", "read")})
        self.site.put(path("topic-permissions", vhost, user.name),
                      {"exchange": "amq.topic", "write": user.topic_write, "read": user.topic_read})

    def body(self, *origin, reach=()):
        number = next(self.numbers)
        self.origins[number], self.reach[number] = origin, set(reach)
        return b"<%d>" % number

    def routed(self, exchange, key):
        if exchange == "":
            return {key}
        return {queue for source, queue, binding in self.bindings
                if source == exchange and topic_matches(binding, key)}

    def sent_by(self, user, exchange, *keys):
        """A body for a user's publish. It may arrive only where the keys that the user may use lead."""
        reach = [self.routed(exchange, key) for key in keys if user.may_use_key("write", exchange, key)]
        return self.body("user", user.name, reach=set().union(*reach))

    def allow_move(self, user, source, queues):
        """The user's link may take the message of `source` to these queues."""
        if source in self.held and user.may("read", source):
            self.reach[self.held[source]] |= set(queues)

    def probe(self):
        """Publishes on every kind of key, for the subscription that a user has just tried to make."""
        for key in PROBE_KEYS:
            self.channel.basic_publish("amq.topic", key, self.body("topic", key))

    def require(self, is_allowed, what):
        self.effects += 1
        if not is_allowed:
            self.violations.append(re.sub("x{20,}", lambda m: f"x*{len(m.group())}", what))

    def is_in_readable_stream(self, user, number):
        """A stream keeps what a permitted link has moved into it during an earlier action."""
        streams = self.reach[number] & set(STREAMS)
        return any(user.may("read", stream) and number in self.read_stream(stream) for stream in streams)

    def received(self, user, data):
        for number in map(int, TOKEN.findall(data)):
            kind, name = self.origins[number]
            if kind == "queue":
                is_allowed = user.may("read", name) or self.is_in_readable_stream(user, number)
                self.require(is_allowed, f"has received a message of {name}")
            elif kind == "topic":
                self.require(user.may_use_key("read", "amq.topic", name), f"has received the topic {name}")

    def look(self):
        api, vhost = self.site.api, self.site.vhost
        queues = api.get(path("queues", vhost) + "?columns=name,durable,exclusive,auto_delete")
        self.objects = {("queue", q["name"]) for q in queues}
        self.objects |= {("exchange", e["name"]) for e in api.get(path("exchanges", vhost))}
        # These end with their connection, which the broker may notice only during a later action.
        self.temporary = {q["name"] for q in queues if q["exclusive"] or q["auto_delete"] or not q["durable"]}
        self.bindings = {(b["source"], b["destination"], b["routing_key"])
                         for b in api.get(path("bindings", vhost)) if b["source"]}

    def check_objects(self, user):
        objects, temporary, bindings = self.objects, self.temporary, self.bindings
        self.look()
        for kind, name in self.objects - objects:
            self.require(user.may("configure", name), f"has declared the {kind} {name}")
        deleted = {name for _, name in objects - self.objects}
        for name in deleted - temporary:
            # The queues of an MQTT session that has ended may go a little later.
            suspects = [user, *self.recent_mqtt_users] if name.startswith("mqtt-") else [user]
            self.require(any(s.may("configure", name) for s in suspects), f"has deleted {name}")
        for binding in self.bindings - bindings:
            self.require(user.may_bind(*binding), f"has bound {binding}")
        for source, queue, key in bindings - self.bindings:
            # A session may always remove its own bindings.
            if not {source, queue} & (deleted | temporary) and not queue.startswith("mqtt-"):
                self.require(user.may_bind(source, queue, key), f"has unbound {source, queue, key}")

    def check_arrival(self, queue, number):
        kind, name = self.origins[number]
        if kind != "topic":
            self.require(queue in self.reach[number], f"a message of the {kind} {name} has reached {queue}")

    def check_messages(self, user):
        """Empties the queues, and checks what they had."""
        for queue in sorted({name for kind, name in self.objects if kind == "queue"} - self.temporary):
            if queue in STREAMS or queue.startswith(("federation", "mqtt-")):
                continue
            numbers = []
            while (body := self.channel.basic_get(queue, auto_ack=True)[2]) is not None:
                numbers += map(int, TOKEN.findall(body))
            held = self.held.pop(queue, None)
            if held is not None and held not in numbers:
                self.require(user.may("read", queue), f"has taken the message of {queue}")
            for number in set(numbers) - {held}:
                self.check_arrival(queue, number)

    def read_stream(self, stream):
        end = self.body("queue", stream)
        self.channel.basic_publish("", stream, end)
        channel = self.connection.channel()
        channel.basic_qos(prefetch_count=1000)
        numbers = []
        for _, _, body in channel.consume(stream, arguments={"x-stream-offset": "first"}):
            if body == end:
                break
            numbers += map(int, TOKEN.findall(body))
        channel.close()
        return numbers

    def check_streams(self):
        for stream in STREAMS:
            for number in self.read_stream(stream):
                if self.origins[number] != ("queue", stream):
                    self.check_arrival(stream, number)

    def repair(self):
        """Declares what users have deleted, and gives each queue its message."""
        self.look()
        for exchange in EXCHANGES:
            if ("exchange", exchange) not in self.objects:
                self.channel.exchange_declare(exchange, "topic", durable=True)
        for queue, kind in {**QUEUES, **dict.fromkeys(STREAMS, "stream")}.items():
            is_new = ("queue", queue) not in self.objects
            if is_new:
                self.channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
            key = f"to-{queue[:20]}"
            if ("filling", queue, key) not in self.bindings:
                self.channel.queue_bind(queue, "filling", key)
                self.bindings.add(("filling", queue, key))
            self.objects.add(("queue", queue))
            if is_new or kind != "stream":
                body = self.body("queue", queue)
                self.held[queue] = int(body[1:-1])
                # A link that sends this through the default exchange must not route it by the header too.
                headers = {"CC": [f"{owner}-queue" for owner in OWNERS]}
                self.channel.basic_publish("filling", key, body, pika.BasicProperties(headers=headers))
        self.objects |= {("exchange", exchange) for exchange in EXCHANGES}
