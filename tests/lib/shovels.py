"""One vhost of a broker, as the shovel tests use it. The broker may be RabbitMQ."""
import pika

from federation import Site
from http_api import Api, path
from waiting import wait_until


def definition(**keys):
    """Keys are written with underscores, and None leaves one out."""
    return {key.replace("_", "-"): value for key, value in ({"reconnect_delay": 1} | keys).items()
            if value is not None}


class ShovelSite(Site):
    @property
    def local(self):
        return "amqp:///" + path(self.vhost)

    def uri10(self, node="n1"):
        return (f"amqp://guest:guest@127.0.0.1:{self.broker.port(node, 'amqp')}"
                f"?sasl=plain&hostname=vhost:{self.vhost}")

    def side(self, prefix, protocol, queue, is_local=False, node="n1"):
        """The keys that make a queue of this site the source ("src") or the destination ("dest")."""
        if protocol == "amqp10":
            keys = {"uri": self.uri10(node), "address": "/" + path("queues", queue)}
        else:
            keys = {"uri": self.local if is_local or protocol == "local" else self.uri(node), "queue": queue}
        return {f"{prefix}_{key}": value for key, value in (keys | {"protocol": protocol}).items()}

    def try_shovel(self, name, api=None, **keys):
        target = path("parameters", "shovel", self.vhost, name)
        return (api or self.api).request("PUT", target, {"value": definition(**keys)})

    def shovel(self, name, api=None, **keys):
        answer = self.try_shovel(name, api, **keys)
        assert answer.status in (201, 204), answer.body

    def shovels(self, node="n1"):
        return Api(self.broker, node).get(path("shovels", self.vhost))

    def await_shovel(self, name, check=lambda row: row["state"] == "running", node="n1"):
        """Waits until the shovel is listed exactly once, and its row passes the check."""
        def look():
            rows = [row for row in self.shovels(node) if row["name"] == name]
            return len(rows) == 1 and check(rows[0]) and rows[0]

        return wait_until(look, f"the shovel {name}", step_s=0.05, details=lambda: self.shovels(node))

    def await_reason(self, name, text):
        return self.await_shovel(name, lambda row: text in row.get("reason", ""))

    def await_no_shovels(self):
        wait_until(lambda: self.api.get(path("parameters", "shovel", self.vhost)) == [] == self.shovels(),
                   "the end of all shovels", step_s=0.05, details=self.shovels)

    def await_ready(self, queue, count):
        wait_until(lambda: self.ready(queue) == count, f"{count} messages in {queue}", step_s=0.05,
                   details=lambda: (self.ready(queue), self.shovels()))

    def fill(self, queue, bodies, **properties):
        with self.connect() as connection:
            channel = connection.channel()
            channel.tx_select()
            for body in bodies:
                channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2, **properties))
            channel.tx_commit()
