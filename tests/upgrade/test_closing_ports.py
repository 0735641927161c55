"""rolling_restart warns of the default ports of 0.8.0 that the upgrade closes (CHANGELOG.md)."""
import re
from pathlib import Path

from certificates import Identity
from installation import Installation
from netns import NetCluster
from warren import PREVIOUS_RELEASE, ROLLING_RESTART, build, release_build


class Hosts(NetCluster):
    """Nodes of the installed programs, each with further settings of its own."""

    def __init__(self, installation, own):
        super().__init__()
        self.installation, self.own = installation, own

    def configure(self, node):
        super().configure(node)
        Path(self.root, "enabled_plugins").unlink()
        with open(f"{self.root}/{node}.conf", "a") as conf:
            conf.write(self.own.get(node, ""))

    def start(self, node, programs=None):
        super().start(node, self.installation.folder)

    def open_ports(self, node):
        listeners = self.json(node, "listeners")["listeners"]
        return {row["port"] for row in listeners if row["interface"] == "[::]"}


def warnings(hosts, *options):
    said = hosts.ctl("n1", *ROLLING_RESTART, *options).stderr
    return re.findall(r"Warning: the upgrade closes the \w+ port (\d+) of (n\d)", said)


def test_the_warnings_name_the_ports_that_close_and_their_advice_keeps_them(tmp_path):
    (tmp_path / "programs").mkdir()
    installation = Installation(tmp_path / "programs", release_build(PREVIOUS_RELEASE))
    server = Identity(tmp_path, "ca").issue("server", hosts=["127.0.0.1"])
    only_tls = ("listeners.tcp = none\nlisteners.ssl.default = 5671\nprometheus.tcp.port = 15692\n"
                f"ssl_options.certfile = {server.cert}\nssl_options.keyfile = {server.key}\n")
    with Hosts(installation, {"n3": only_tls}) as hosts:
        hosts.ctl("n3", "enable", "rabbitmq_mqtt")
        installation.install(build)
        assert warnings(hosts, "--dry-run") == [("15692", "n1"), ("15692", "n2"), ("1883", "n3")]
        hosts.ctl("n2", "enable", "rabbitmq_prometheus")
        before = {node: hosts.open_ports(node) for node in hosts.names()}
        warned = warnings(hosts)
        assert warned == [("15692", "n1"), ("1883", "n3")]
        assert warned == [(str(port), node) for node in before
                          for port in before[node] - hosts.open_ports(node)]
        assert 8883 in hosts.open_ports("n3")
