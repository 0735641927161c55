"""A node on a host with a name of the test's choice."""
import json
import re

from lone_node import Node
from namespaces import unshare
from rabbitmq_tools import Tools


def on_host(host):
    """A command prefix that gives the command another host name."""
    return [*unshare("--uts"), "sh", "-c", f'hostname {host} && exec "$@"', "sh"]


class Host(Node):
    """A node without a nodename. Its data directory is named after it, unless `has_data_dir`."""

    def __init__(self, box, host, has_data_dir=False):
        super().__init__(box, wrap=on_host(host))
        self.env["RABBITMQ_MNESIA_BASE"] = self.data
        dropped = "nodename" if has_data_dir else "nodename|warren.data_dir"
        self.basics = re.sub(f"^({dropped}) = .*\n", "", self.basics, flags=re.M)
        self.basics += f"warren.cluster.advertised_address = 127.0.0.1:{self.cluster_port}\n"
        self.configure("")
        self.tools = Tools(self.directory, self.conf, {"RABBITMQ_MNESIA_BASE": self.data}, self.wrap)

    def ctl(self, *args, check=True):
        return self.tools.run("rabbitmqctl", "-q", *args, exit_code=0 if check else None)

    def json(self, *args):
        return json.loads(self.ctl(*args, "--formatter", "json").stdout)


def listing(peers):
    return "warren.cluster_secret = secret\n" + "".join(
        f"cluster_formation.classic_config.nodes.{i} = {name}\n"
        f"warren.peer_address.{name} = 127.0.0.1:{port}\n" for i, (name, port) in enumerate(peers.items(), 1))
