"""What the parts of a recording have in common. The other recorded_* modules have the parts themselves."""
import json

import pika

from waiting import wait_until

DAY_MS = 86_400_000
# A restart may change what a queue or vhost with this in its name holds, so only its part judges that.
VARIES = "varies"


class Part:
    """One kind of stored state. An earlier release runs `make`, and this program later runs `check`.

    The recordings that exist are never made again. So the values that a part stores must not change, and new
    state goes into a new part. `check` may use the state up.
    """
    first_level = 3          # The cluster level that the state needs.
    only_release = None      # The one version that has stored such state.
    kinds = ("quorum", "classic")
    is_in_backups = True

    def __init__(self, cluster, channel, place, kind, notes, is_restored=False):
        self.cluster, self.channel, self.kind, self.is_restored = cluster, channel, kind, is_restored
        self.name = f"{place}-{type(self).__name__}-{kind}"
        self.notes = notes   # What `make` has seen and `check` needs. It is stored as JSON.
        self.nodes = [f"n{number + 1}" for number in range(cluster.nodes)]

    def ctl(self, *words):
        return self.cluster.ctl("n1", *words)

    def policy(self, queue, definition):
        self.ctl("set_policy", queue, f"^{queue}$", json.dumps(definition))

    def add_vhost(self, vhost):
        self.ctl("add_vhost", vhost)
        self.ctl("set_permissions", "-p", vhost, "guest", ".*", ".*", ".*")

    def declare(self, queue, kind=None, **arguments):
        """A keyword such as max_length stands for x-max-length."""
        arguments = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
        arguments["x-queue-type"] = kind or self.kind
        self.channel.queue_declare(queue, durable=True, arguments=arguments)

    def put(self, queue, *bodies, **properties):
        properties = pika.BasicProperties(**{"delivery_mode": 2, **properties})
        for body in bodies:
            self.channel.basic_publish("", queue, body, properties)

    def get(self, queue):
        """Returns the delivery tag and the body of the next message, which stays unacknowledged."""
        got = wait_until(lambda: (got := self.channel.basic_get(queue))[0] and got, f"a message in {queue}")
        return got[0].delivery_tag, got[2]

    def take_all(self, queue):
        """Returns (redelivered, properties, body) of each ready message."""
        taken = []
        while (got := self.channel.basic_get(queue, auto_ack=True))[0]:
            taken.append((got[0].redelivered, got[1], got[2]))
        return taken

    def bodies(self, queue):
        return [body for _, _, body in self.take_all(queue)]

    def column(self, queue, name):
        return self.cluster.queue_row("n1", queue, name)[name]

    def await_column(self, queue, name, value):
        wait_until(lambda: self.column(queue, name) == value, f"{name} of {queue} to be {value}",
                   details=lambda: self.column(queue, name))
