"""Seeded random work for a real RabbitMQ, which leaves as many kinds of records on its disk as it can."""
import contextlib
import random
import socket
import struct
import time

from proton import Message
from proton.utils import BlockingConnection

import amqp10
import conversion
import mqtt_raw
import stomp_raw
from http_api import Api, path
from real_rabbitmq import RabbitMQ
from stream_client import GZIP, Code, StreamClient, sub_batch
from waiting import LIMIT_S, wait_until

USER, PASSWORD = "admin", "secret"
USERS, PASSWORDS = ("ann", "bob", "zoë", "guest"), ("first", "second", "guest")
VHOSTS = ("/", "shop/../é")
QUEUES = ("a", "b", "c d", "../../e", "größe", "q" * 255)
EXCHANGES = ("direct", "fanout", "topic", "headers")
STREAMS, REFERENCES = ("log", "trimmed"), ("one", "two", "drei-é")
EXPIRY_S = 30
# It looks like a record of the shared store. It is kept out of stores that compact, because RabbitMQ has lost
# messages there, and is then no model.
FALSE_RECORD = struct.pack(">Q", 18) + bytes(16) + b"\x83\x6a\xff"
HEADERS = conversion.HEADERS | {"decimal": ("D", (2, 314)), "short": ("s", -300), "empty": "",
                                "nested": {"list": [1, "a", {"b": ("l", -(1 << 62))}, []]}}


def release(version):
    return tuple(int(part) for part in version.split(".")[:2])


def rabbitmq_for_work(version):
    plugins = ["rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_amqp1_0"]
    if release(version) >= (3, 9):
        plugins.append("rabbitmq_stream")
    # 3.8 allocates the whole file of Raft's log, which is 512 MB by default.
    conf = "cluster_name = sample\nraft.wal_max_size_bytes = 1000000"
    rabbitmq = RabbitMQ(version, conf, tuple(plugins), hides_paths=True)
    # With small files, a few megabytes are enough to make the shared store compact.
    rabbitmq.env["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += " -rabbit msg_store_file_size_limit 262144"
    return rabbitmq


def amqp10_connection(broker):
    return contextlib.closing(BlockingConnection(f"amqp://{USER}:{PASSWORD}@127.0.0.1:{broker.port('n1')}",
                                                 LIMIT_S, allowed_mechs="PLAIN", allow_insecure_mechs=True))


def amqp10_address(version, queue):
    return f"/queues/{queue}" if release(version) >= (4, 0) else f"/amq/queue/{queue}"


def mqtt_client(broker, version, name, clean):
    return mqtt_raw.Mqtt(broker.port("n1", "mqtt"), name, 5 if release(version) >= (3, 13) else 4, clean,
                         USER, PASSWORD, session_expiry=0 if clean else 86400)


def stream_client(broker):
    return StreamClient(broker.port("n1", "stream"), user=USER, password=PASSWORD)


class Channel(conversion.Amqp09):
    def __init__(self, broker, vhost):
        super().__init__(broker.port("n1"), vhost, f"\0{USER}\0{PASSWORD}".encode())
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.published, self.unconfirmed = 0, set()

    def declare(self, queue, arguments=None):
        self.call(1, "queue.declare", queue=queue, durable=True, arguments=arguments)

    def put(self, exchange, key, body, **properties):
        self.send(1, "basic.publish", exchange=exchange, routing_key=key)
        header = self.coder.properties({"delivery_mode": 2} | properties)
        self.frame(2, 1, struct.pack(">HHQ", 60, 0, len(body)) + header)
        for at in range(0, len(body), 30000):
            self.frame(3, 1, body[at:at + 30000])
        self.published += 1
        self.unconfirmed.add(self.published)

    def await_confirms(self):
        while self.unconfirmed:
            name, fields, text = self.coder.read_method(self.read())
            assert name == "basic.ack", text
            last = fields["delivery_tag"]
            self.unconfirmed -= set(range(min(self.unconfirmed) if fields["multiple"] else last, last + 1))

    def get(self, queue, count, no_ack=False):
        """Returns up to `count` messages, each as the method's fields, the properties and the body."""
        for _ in range(count):
            self.send(1, "basic.get", queue=queue, no_ack=no_ack)
        messages = []
        for _ in range(count):
            name, fields, text = self.coder.read_method(self.read())
            if name != "basic.get-empty":
                assert name == "basic.get-ok", text
                header, body = self.read(), b""
                while len(body) < int.from_bytes(header[4:12], "big"):
                    body += self.read()
                messages.append((fields, header[12:], body))
        return messages


class Work:
    def __init__(self, rabbitmq, seed):
        self.rabbitmq, self.random = rabbitmq, random.Random(seed)
        self.api = Api(rabbitmq, login=f"{USER}:{PASSWORD}")
        self.count, self.is_large, self.first_version = 0, False, rabbitmq.version
        self.channels, self.users, self.bindings = {}, set(), []

    def run(self, is_large, ending):
        """Works, and then ends RabbitMQ by "stop" or "kill". Returns what an observer has to know.

        Small work leaves no message that expires later than EXPIRY_S, so its directory can be kept.
        """
        self.is_large, is_first = is_large, self.count == 0
        if is_first:
            self.create_vhosts()
        self.channels = {vhost: Channel(self.rabbitmq, vhost) for vhost in (*VHOSTS, "backlog")}
        if is_first:
            self.create_topology()
        self.channels["/"].call(1, "queue.purge", queue="expiring")
        store_bytes = self.thin_out_backlogs() if is_large else None
        steps = [self.purge, self.replace_queue, self.change_vhost, self.publish_by_other_protocols]
        steps += [self.change_binding, self.change_policy, self.change_user, self.change_permission] * 4
        steps += [self.publish] * 14 + [self.consume] * 6 + [self.write_stream] * 6
        for step in self.shuffled(steps * (8 if is_large else 2)):
            step()
        if store_bytes:
            wait_until(lambda: self.has_compacted(store_bytes), "the shared store to compact", 120, step_s=2)
        return self.finish(ending)

    def finish(self, ending):
        marker, channel = f"end {self.count}", self.channels["/"]
        for stream in STREAMS if self.has(3, 9) else ():
            channel.put("", stream, marker.encode())
        channel.put("", "expiring", marker.encode(), expiration=str(EXPIRY_S * 1000))
        channel.await_confirms()
        expires_at = time.time() + EXPIRY_S
        channel.call(1, "queue.declare", queue=marker, durable=True, exclusive=True)
        channel.call(1, "queue.bind", queue=marker, exchange="fanout")
        for _ in range(300 if self.is_large else 10):  # These are under way at the end.
            channel.put("", self.random.choice(QUEUES), self.body())
        getattr(self.rabbitmq, ending)()
        for channel in self.channels.values():
            channel.close()
        # Observers keep to the first version. 3.13 fails to deliver a message of 3.12 by MQTT 5.
        return {"version": self.first_version, "marker": marker, "expires_at": expires_at}

    def has(self, *first_release):
        return release(self.rabbitmq.version) >= first_release

    def chance(self, probability):
        return self.random.random() < probability

    def shuffled(self, items):
        return self.random.sample(items, len(items))

    def some(self, fields):
        return {name: value for name, value in fields.items() if self.chance(0.4)}

    def body(self, size=None, filling=b"text "):
        self.count += 1
        if size is None:
            size = self.random.choice([0, 4095, 4096, 9000, *[20, 100, 700] * 4])
            size = 70000 if self.chance(0.02) else size
        part = b"%d " % self.count + filling
        return (part * (size // len(part) + 1))[:size]

    def put(self, *names, **body):
        answer = self.api.request("PUT", path(*names), body)
        assert answer.status in (201, 204), (names, answer)

    def delete(self, *names):
        answer = self.api.request("DELETE", path(*names))
        assert answer.status in (204, 404), (names, answer)

    def put_or_delete(self, *names, **body):
        self.put(*names, **body)
        if self.chance(0.35):
            self.delete(*names)

    def any_queue(self):
        return self.channels[self.random.choice(VHOSTS)], self.random.choice(QUEUES)

    def index_version(self, number):
        return {"x-queue-version": number} if self.has(3, 10) and not self.has(4, 0) else {}

    # ---- definitions ----

    def create_vhosts(self):
        Api(self.rabbitmq).put(path("users", USER), {"password": PASSWORD, "tags": "administrator"})
        self.delete("users", "guest")
        for vhost in (*VHOSTS, "backlog"):
            if vhost != "/":
                self.put("vhosts", vhost, description=f"about {vhost}", tags="one,two")
            self.put("permissions", vhost, USER, configure=".*", write=".*", read=".*")

    def create_topology(self):
        for vhost in VHOSTS:
            channel = self.channels[vhost]
            for kind in EXCHANGES:
                channel.call(1, "exchange.declare", exchange=kind, type=kind, durable=True,
                             arguments=self.some({"alternate-exchange": "amq.fanout", "note": 1}))
            channel.declare("dead", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "a"})
            channel.declare("dying", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
            for queue in QUEUES:
                self.declare(channel, queue)
        if not self.has(4, 0):  # The first policy hides the second, which would drop messages.
            self.put("policies", "/", "mirrors", pattern="^from-", definition={"ha-mode": "all"}, priority=1)
            self.put("policies", "/", "hidden", pattern="^from-", definition={"max-length": 1})
        channel = self.channels["/"]
        for queue in ("unused", "expired", "from-mqtt", "from-stomp", "from-amqp10", "to-amqp10"):
            channel.declare(queue)
        channel.declare("expiring", {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired"})
        channel.declare("unused-quorum", {"x-queue-type": "quorum"})
        channel.call(1, "queue.bind", queue="from-mqtt", exchange="amq.topic", routing_key="sensor.#")
        with mqtt_client(self.rabbitmq, self.rabbitmq.version, "device", clean=False) as client:
            assert client.subscribe("sensor/+", 1) == 1
            client.disconnect()
        if self.has(3, 9):
            stream = {"x-queue-type": "stream", "x-stream-max-segment-size-bytes": 4000}
            channel.declare("unused-stream", stream)
            channel.declare("log", stream)
            channel.declare("trimmed", stream | {"x-max-length-bytes": 10000})
            self.rabbitmq.save_stream_coordinator()

    def declare(self, channel, queue):
        arguments = self.some({"x-max-priority": self.random.choice([1, 3, 10]), "x-max-length": 1000000})
        arguments |= self.some({} if self.has(4, 0) else {"x-queue-mode": "lazy"})
        if self.chance(0.7):
            arguments |= self.index_version(self.random.choice([1, 2]))
        if self.chance(0.7):
            arguments |= {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
        channel.declare(queue, arguments)
        channel.call(1, "queue.bind", queue=queue, exchange=self.random.choice(EXCHANGES), routing_key="a")

    def replace_queue(self):
        channel, queue = self.any_queue()
        channel.call(1, "queue.delete", queue=queue)
        self.declare(channel, queue)

    def change_binding(self):
        if self.bindings and self.chance(0.35):
            vhost, kind, fields = self.bindings.pop(self.random.randrange(len(self.bindings)))
            self.channels[vhost].call(1, f"{kind}.unbind", **fields)
            return
        vhost, kind = self.random.choice(VHOSTS), self.random.choice(["queue", "queue", "exchange"])
        source, other = self.random.sample(EXCHANGES, 2)
        fields = dict(routing_key=self.random.choice(["a", "b", "#", ""]),
                      arguments=self.some({"int": 5, "text": "t", "x-match": "any"}))
        if kind == "queue":
            fields |= dict(exchange=source, queue=self.random.choice(QUEUES))
        else:
            fields |= dict(source=source, destination=other)
        self.channels[vhost].call(1, f"{kind}.bind", **fields)
        self.bindings.append((vhost, kind, fields))

    def change_vhost(self):
        """Deletes objects that take others with them."""
        vhost = f"tenant-{self.random.randrange(2)}"
        self.put("vhosts", vhost)
        self.put("permissions", vhost, USER, configure=".*", write=".*", read=".*")
        self.put("vhost-limits", vhost, "max-queues", value=self.random.randrange(50, 100))
        with contextlib.closing(Channel(self.rabbitmq, vhost)) as channel:
            for name in ("kept", "deleted", "unbound"):
                channel.call(1, "exchange.declare", exchange=name, type="fanout", durable=True,
                             auto_delete=True)
                channel.declare(name)
                channel.call(1, "queue.bind", queue=name, exchange=name)
                channel.put(name, "", self.body(5000, FALSE_RECORD))
                channel.await_confirms()
            channel.call(1, "exchange.delete", exchange="deleted")
            channel.call(1, "queue.delete", queue="unbound")
        if self.chance(0.5):
            self.delete("vhosts", vhost)

    def change_policy(self):
        vhost, number = self.random.choice(VHOSTS), self.random.randrange(3)
        kind = self.random.choice(["policies", "policies", "operator-policies"])
        definition = {"max-length": self.random.randrange(10**6, 10**10)}
        if kind == "policies" and self.index_version(1):
            definition["queue-version"] = self.random.choice([1, 2])
        self.put_or_delete(kind, vhost, f"policy-{number}", pattern=self.random.choice(["^[abc]", "^dead$"]),
                           definition=definition, priority=number, **{"apply-to": "queues"})
        self.put_or_delete("global-parameters", f"note-{number}",
                           value={"list": [1, 2, "é"], "flag": True, "inner": {"count": self.count}})

    def change_user(self):
        user = self.random.choice(USERS[:-1])
        if user in self.users and self.chance(0.3):
            self.delete("users", user)
            self.users.remove(user)
            return
        self.put("users", user, password=self.random.choice(PASSWORDS),
                 tags=self.random.choice(["management", "monitoring,custom", ""]))
        self.put_or_delete("user-limits", user, "max-channels", value=self.random.randrange(10, 1000))
        self.users.add(user)

    def change_permission(self):
        if not self.users:
            self.change_user()
        names = self.random.choice(VHOSTS), self.random.choice(sorted(self.users))
        configure, write, read = self.random.choices([".*", "", "^a", "^(b|größe)$"], k=3)
        self.put_or_delete("permissions", *names, configure=configure, write=write, read=read)
        self.put_or_delete("topic-permissions", *names, exchange=self.random.choice(["topic", "amq.topic"]),
                           write=write, read=read)

    # ---- messages ----

    def properties(self):
        headers = self.some(HEADERS)
        if self.chance(0.3):
            headers[self.random.choice(["CC", "BCC"])] = [self.random.choice(QUEUES)]
        properties = self.some(conversion.AMQP09["every property"] | {"headers": headers, "user_id": USER})
        properties |= self.some({"priority": self.random.randrange(12)})
        if properties.pop("expiration", None) and self.is_large:
            properties["expiration"] = str(30 * 86400 * 1000)
        return properties | {"delivery_mode": 1 if self.chance(0.15) else 2}

    def publish(self):
        channel, queue = self.any_queue()
        route = (self.random.choice(EXCHANGES), "a") if self.chance(0.3) else ("", queue)
        for _ in range(self.random.randrange(1, 20 if self.is_large else 10)):
            channel.put(*route, self.body(), **self.properties())
        if self.chance(0.2):
            channel.put("", "dying", self.body(), expiration="0")
        channel.await_confirms()

    def consume(self):
        """Settles out of order, and leaves some messages unacknowledged."""
        channel, queue = self.any_queue()
        messages = channel.get("dead" if self.chance(0.2) else queue, self.random.randrange(1, 15))
        for fields, _, _ in self.shuffled(messages):
            if self.chance(0.4):
                channel.send(1, "basic.ack", delivery_tag=fields["delivery_tag"])
            elif self.chance(0.8):
                channel.send(1, "basic.reject", delivery_tag=fields["delivery_tag"], requeue=self.chance(0.3))

    def purge(self):
        channel, queue = self.any_queue()
        if self.rabbitmq.version != "3.8.19":
            channel.call(1, "queue.purge", queue=queue)
            return
        # While a message is unacknowledged, this version's purge records acknowledgements without deliveries.
        # It then fails to read its own journal at the next start, and so is no model.
        while channel.get(queue, 100, no_ack=True):
            pass

    def thin_out_backlogs(self):
        """Fills several files of each index and of the shared store, and acknowledges most of the messages.

        Returns the size that the shared store had before.
        """
        channel = self.channels["backlog"]
        channel.declare("trickle")
        for _ in range(60):
            channel.put("", "trickle", self.body(4200))
        channel.await_confirms()
        for number in (1, 2):
            channel.declare(f"index-{number}", self.index_version(number))
            channel.call(1, "queue.bind", queue=f"index-{number}", exchange="amq.fanout")
        for number in range(4500):
            channel.put("amq.fanout", "", self.body(12 if number % 10 else self.random.randint(4200, 12000)))
        channel.await_confirms()
        size = self.shared_store_bytes()
        for queue in ("index-1", "index-2"):
            tags = [fields["delivery_tag"] for _ in range(43) for fields, _, _ in channel.get(queue, 100)]
            for tag in self.shuffled(tags)[:len(tags) * 9 // 10]:
                channel.send(1, "basic.ack", delivery_tag=tag)
        return size

    def has_compacted(self, bytes_before):
        # From 3.13 on, RabbitMQ compacts a quiet file only some time after a removal from another one.
        self.channels["backlog"].get("trickle", 1, no_ack=True)
        return self.shared_store_bytes() < 0.7 * bytes_before

    def shared_store_bytes(self):
        names = self.rabbitmq.data.glob("*/msg_stores/vhosts/*/.vhost")
        folder = next(name.parent for name in names if name.read_bytes() == b"backlog")
        size = 0
        for file in folder.glob("msg_store_persistent/*.rdq"):
            with contextlib.suppress(FileNotFoundError):
                size += file.stat().st_size
        return size

    def publish_by_other_protocols(self):
        version = self.rabbitmq.version
        with mqtt_client(self.rabbitmq, version, f"sensor-{self.count}", clean=True) as client:
            properties = dict(content_type="text/plain", response_topic="answers/a", correlation=b"c",
                              user=[("z", "first"), ("a", "b")])
            for chosen in (properties, self.some(properties)):
                assert client.publish("sensor/heat", self.body(), **chosen) == 0
            client.disconnect()
        with stomp_raw.Client(self.rabbitmq.port("n1", "stomp")) as client:
            client.connect(login=USER, passcode=PASSWORD, host="/")
            body = self.body()
            client.call("SEND", body, destination="/amq/queue/from-stomp", persistent="true",
                        content_length=len(body), **self.some(dict(priority=3, text="a:b", type="t")))
        with amqp10_connection(self.rabbitmq) as connection:
            fields = dict(subject="subject", id="id", correlation_id="correlation", group_id="group",
                          content_type="text/plain", properties={"a": 1, "b": "é"})
            for queue in ("from-amqp10", "to-amqp10"):
                sender = connection.create_sender(amqp10_address(version, queue))
                sender.send(Message(self.body(self.random.choice([20, 5000])), inferred=True, durable=True,
                                    **fields))
                sender.send(Message({"count": self.count}, durable=True, **self.some(fields)))

    def write_stream(self):
        if not self.has(3, 9):
            return
        stream, reference = self.random.choice(STREAMS), self.random.choice(REFERENCES)
        with stream_client(self.rabbitmq) as client:
            assert client.declare_publisher(1, stream, reference if self.chance(0.7) else "") == Code.OK
            for _ in range(3):
                first = self.count + 1
                bodies = [self.body(self.random.randrange(600)) for _ in range(self.random.randrange(1, 8))]
                if self.chance(0.3):
                    batch = sub_batch(list(map(amqp10.message, bodies)), self.random.choice([0, GZIP]))
                    client.publish_entries(1, [(first, batch)])
                    client.wait_confirms(1)
                elif self.has(3, 13) and self.chance(0.4):
                    client.write(1, first, bodies, [self.random.choice(["red", "blue"])] * len(bodies))
                else:
                    client.write(1, first, bodies)
                if self.chance(0.5):
                    client.store_offset(reference, stream, self.random.randrange(self.count))
                    client.query_offset(reference, stream)
        self.channels["/"].put("", stream, self.body(50), message_id="id", headers={"text": "t"})
        self.channels["/"].await_confirms()
