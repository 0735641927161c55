# SPDX-License-Identifier: Apache-2.0
"""The sessions of AMQP 1.0, MQTT and STOMP that are recorded from RabbitMQ 3.13."""
import contextlib
import runpy
from pathlib import Path

import pika

import mqtt_sessions
import sandbox
import version3_amqp10
from http_api import Api, path
from mqtt_raw import Mqtt
from stomp_raw import Client
from waiting import wait_until

STOMP = runpy.run_path(str(Path(sandbox.TOP, "tests", "stomp", "test_stomp_recorded.py")))


class Site(contextlib.ExitStack):
    """A new vhost of a Cluster or a RabbitMQ, and the clients that a session opens there."""
    is_for_3 = True

    def __init__(self, broker, vhost):
        super().__init__()
        self.broker, self.vhost, self.user = broker, vhost, f"{vhost}:guest"
        self.api, self.port, self.keep = Api(broker), broker.port("n1"), self.enter_context
        self.api.put(path("vhosts", vhost), {"compatibility": 3, "default_queue_type": "classic"})
        self.callback(self.api.expect, 204, "DELETE", path("vhosts", vhost))
        parameters = pika.ConnectionParameters("127.0.0.1", self.port, vhost, heartbeat=0)
        self.channel = self.keep(pika.BlockingConnection(parameters)).channel()
        self.channel.confirm_delivery()

    def connect(self, client_id="", login="guest", **more):
        client = Mqtt(self.broker.port("n1", "mqtt"), client_id, user=f"{self.vhost}:{login}", **more)
        self.callback(client.socket.close)
        return client

    def stomp(self, version="1.2", logs_in=True, **headers):
        client = self.keep(Client(self.broker.port("n1", "stomp"), version))
        return client.connect(host=self.vhost, **headers) if logs_in else client

    def declare(self, name, kind="classic", **arguments):
        arguments = {key.replace("_", "-"): value for key, value in arguments.items()}
        self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind, **arguments})

    def queue(self, name):
        row = self.api.get(path("queues", self.vhost, name))
        return [row["type"], *(flag for flag in ("durable", "exclusive", "auto_delete") if row[flag])]

    def count(self, name):
        return self.channel.queue_declare(name, passive=True).method.message_count

    def take(self, name):
        return wait_until(lambda: (got := self.channel.basic_get(name, auto_ack=True))[0] and got[1:], name)


def stomp_sessions_of_4(site):
    for session in STOMP["SESSIONS"]:
        for number, answer in enumerate(session(site.stomp)):
            yield f"{session.__name__} {number}", answer


def stomp_queues(site):
    choices = ({}, {"durable": "true", "auto_delete": "false"}, {"durable": "false"},
               {"auto_delete": "false"}, {"exclusive": "false"}, {"exclusive": "true"},
               {"persistent": "true"})
    for number, headers in enumerate(choices):
        for kind, rest in ("topic", "t"), ("exchange", "amq.direct/k"), ("queue", f"queue-{number}"):
            name = f"{kind}-{number}"
            answers = [STOMP["ask"](site.stomp(), "SUBSCRIBE", destination=f"/{kind}/{rest}", id=1,
                                    x_queue_name=name, **headers) for _ in range(2)]
            yield f"two subscribers of one {kind} with {headers}", (answers, site.queue(name))


def stomp_messages(site):
    for kind in "classic", "quorum":
        client, queue = site.stomp(), f"/amq/queue/{kind}"
        site.declare(kind, kind)
        for body, priority in (b"a", 1), (b"b", 9):
            client.call("SEND", body, destination=queue, persistent="true", priority=priority, own="text")
        client.call("SUBSCRIBE", destination=queue, id=1, ack="client-individual", prefetch_count=1)
        for number, command in enumerate(("NACK", "ACK", "ACK")):
            message = client.expect("MESSAGE")
            client.call(command, id=message.headers["ack"])
            shown = sorted(h for h in message.headers.items() if h[0] not in ("ack", "message-id", "receipt"))
            yield f"{kind}, delivery {number}", (message.body, shown)
    asking, answering = site.stomp(), site.stomp()
    answering.call("SUBSCRIBE", destination="/queue/requests", id=1)
    asking.call("SEND", destination="/queue/requests", reply_to="/temp-queue/replies")
    answering.call("SEND", b"reply", destination=answering.expect("MESSAGE").headers["reply-to"])
    yield "a reply", asking.expect("MESSAGE").headers["subscription"]


SESSIONS = [*version3_amqp10.SESSIONS, *mqtt_sessions.SESSIONS,
            stomp_sessions_of_4, stomp_queues, stomp_messages]


def play(broker, session):
    with Site(broker, session.__name__) as site:
        return {f"{session.__name__}: {case}": str(answer) for case, answer in session(site)}
