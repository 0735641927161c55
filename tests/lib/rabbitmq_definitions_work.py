"""Seeded random changes to the definitions of a real RabbitMQ.

They use few names, so that many of them meet what an earlier one left, and some are refused.
"""
import contextlib
import random

import pika

import mqtt_raw
from http_api import Api, path

PLUGINS = ("rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_consistent_hash_exchange",
           "rabbitmq_recent_history_exchange", "rabbitmq_jms_topic_exchange", "rabbitmq_shovel",
           "rabbitmq_federation")
USERS, QUEUES, EXCHANGES = ("ann", "zoë"), ("a", "b", "größe", "日本"), ("a", "x", "y", "z")
SNAPSHOT_ENTRIES = 4300  # Ra takes a snapshot after 4,096, if the node has restarted before.


class DefinitionsWork:
    def __init__(self, rabbitmq, seed):
        self.rabbitmq, self.api, self.random = rabbitmq, Api(rabbitmq), random.Random(seed)
        self.vhost = "/"

    def pick(self, *choices):
        return self.random.choice(choices)

    def send(self, method, *names, body=None):
        with contextlib.suppress(ConnectionResetError):  # Whether it succeeds does not matter.
            self.api.request(method, path(*names), body)

    def put_or_delete(self, *names, body):
        if self.random.random() < 0.75:
            self.send("PUT", *names, body=body)
        else:
            self.send("DELETE", *names)

    def user(self):
        hashed = {"password_hash": "A" * 91 + "=", "hashing_algorithm": "rabbit_password_hashing_sha512"}
        secret = self.pick({"password": "one"}, {"password": "two"}, {"password_hash": ""}, {}, hashed)
        limits = self.pick({}, {"limits": {"max-channels": self.random.randrange(99)}})
        self.put_or_delete("users", self.pick(*USERS),
                           body={"tags": self.pick("", "management,é")} | secret | limits)

    def limit(self):
        names = self.pick(("user-limits", self.pick(*USERS), self.pick("max-channels", "max-connections")),
                          ("vhost-limits", self.vhost, self.pick("max-queues", "max-connections")))
        self.put_or_delete(*names, body={"value": self.random.randrange(100, 999)})

    def permission(self):
        body = {key: self.pick("", ".*", "^a") for key in ("configure", "write", "read")}
        self.put_or_delete(self.pick("permissions", "topic-permissions"), self.vhost, self.pick(*USERS),
                           body=body | {"exchange": self.pick(*EXCHANGES)})

    def other_vhost(self):
        self.put_or_delete("vhosts", "ann",
                           body={"description": self.pick("", "é"), "tags": self.pick("a", "b,c")})

    def parameter(self):
        number = self.random.randrange(1, 99)
        policy = {"pattern": self.pick("^a", "^[bx]", "."), "definition": {"max-length": number},
                  "priority": number}
        upstream = {"uri": f"amqp://127.0.0.1:{self.rabbitmq.port('n1')}", "max-hops": number}
        value = self.pick("é", number, {"a": [1.5, {"b": True}]})
        *names, body = self.pick(("policies", self.vhost, policy), ("operator-policies", self.vhost, policy),
                                 ("parameters", "federation-upstream", self.vhost, {"value": upstream}),
                                 ("global-parameters", {"value": value}))
        self.put_or_delete(*names, self.pick("p", "q"), body=body)

    def exchange(self):
        name = self.pick(*EXCHANGES)
        if self.random.random() < 0.15:
            self.api.request("DELETE", path("exchanges", self.vhost, name) + "?if-unused=true")
            return
        kind = self.pick("direct", "topic", "headers", "x-consistent-hash")
        self.put_or_delete("exchanges", self.vhost, name,
                           body={"type": kind, "durable": True, "auto_delete": self.pick(True, False)})

    def queue(self):
        arguments = self.pick({}, {}, {"x-max-priority": 2}, {"x-queue-type": "quorum"},
                              {"x-queue-type": "stream"})
        self.put_or_delete("queues", self.vhost, self.pick(*QUEUES),
                           body={"durable": True, "arguments": arguments})

    def bind(self):
        source = self.pick(*EXCHANGES)
        target = self.pick(*(("q", name) for name in QUEUES), ("e", self.pick(*EXCHANGES)))
        self.send("POST", "bindings", self.vhost, "e", source, *target,
                  body={"routing_key": self.pick("1", "2"), "arguments": self.pick({}, {"h": 1})})

    def unbind(self):
        if bindings := [b for b in self.api.get("bindings") if b["source"]]:
            b = self.pick(*bindings)
            self.send("DELETE", "bindings", b["vhost"], "e", b["source"], b["destination_type"][0],
                      b["destination"], b["properties_key"])

    def run(self, steps):
        weights = {self.user: 3, self.limit: 2, self.permission: 4, self.other_vhost: 1, self.parameter: 3,
                   self.exchange: 6, self.queue: 3, self.bind: 10, self.unbind: 2}
        for step in self.random.choices(list(weights), list(weights.values()), k=steps):
            self.vhost = self.pick("/", "/", "/", "ann")
            step()

    def rare_steps(self):
        """What the random steps do seldom or never."""
        self.send("PUT", "users", "rare", body={"password": "one", "tags": ""})
        self.rabbitmq.rabbitmqctl("eval", """
            M = rabbit_auth_backend_internal, U = <<"rare">>,
            ok = M:change_password(U, <<"two">>, U), ok = M:set_tags(U, [monitoring], U),
            M:set_user_limits(U, #{<<"max-channels">> => 1}, U), M:clear_user_limits(U, <<"all">>, U),
            M:clear_user_limits(U, <<"max-channels">>, U),
            M:set_user_limits(U, #{<<"max-connections">> => 2}, U),
            rabbit_db_queue:update_durable(fun(Q) -> amqqueue:set_policy_version(Q, 99) end,
                                           fun(_) -> true end),
            catch M:set_tags(<<"nobody">>, [administrator], U),
            catch M:set_permissions(<<"nobody">>, <<"/">>, <<>>, <<>>, <<>>, U).""")
        self.api.put("vhosts/rare")
        uri = f"amqp://127.0.0.1:{self.rabbitmq.port('n1')}/rare"
        self.api.put("parameters/shovel/rare/s",
                     {"value": {"src-uri": uri, "src-queue": "a", "dest-uri": uri, "dest-queue": "b"}})
        self.api.put("queues/rare/q", {"durable": True})
        self.api.put("policies/rare/f",
                     {"pattern": "^direct", "definition": {"federation-upstream-set": "all"}})
        for kind in ("direct", "x-jms-topic", "x-consistent-hash", "x-recent-history"):
            self.api.put(f"exchanges/rare/{kind}", {"type": kind, "durable": True})
            self.send("POST", "bindings", "rare", "e", kind, "q", "q", body={"routing_key": "1"})
        self.send("DELETE", "queues", "rare", "q")
        with mqtt_raw.Mqtt(self.rabbitmq.port("n1", "mqtt"), "device", 4, False, "guest", "guest") as client:
            client.subscribe("kept/#")
            client.subscribe("dropped/#")
            client.unsubscribe("dropped/#")
        self.api.expect(204, "DELETE", "vhosts/rare")

    def until_snapshot(self):
        parameters = [{"name": "counter", "value": number} for number in range(SNAPSHOT_ENTRIES)]
        api = Api(self.rabbitmq, timeout_s=600)
        api.expect(204, "POST", "definitions", {"global_parameters": parameters})

    @contextlib.contextmanager
    def temporary_queues(self):
        """Each is the only destination of an auto-delete exchange. Kill the broker within the block."""
        connection = self.rabbitmq.connect("n1")
        channel = connection.channel()
        for name in ("deleted", "exclusive", "transient"):
            channel.exchange_declare(name, durable=True, auto_delete=True)
            channel.queue_declare(name, exclusive=name != "transient")
            channel.queue_bind(name, name)
        channel.queue_delete("deleted")
        with self.rabbitmq.connect("n1") as other, contextlib.suppress(pika.exceptions.ChannelClosedByBroker):
            other.channel().queue_unbind("exclusive", "exclusive")
        yield
        with contextlib.suppress(pika.exceptions.AMQPError):
            connection.close()
