"""Three nodes become five and then three other ones, under load and with a node killed in each step."""

import contextlib
import itertools
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest
from reshaping import CLASSIC, QUORUM, STREAM, at, await_members, members, publish, read
from waiting import wait_until
from warren import Cluster, build

pytestmark = pytest.mark.long
NODES = [f"n{number}" for number in range(1, 7)]


class Load(threading.Thread):
    """Publishes numbers to one queue, each until it is confirmed, through any running node."""

    def __init__(self, cluster, queue):
        super().__init__(daemon=True)
        self.cluster, self.queue = cluster, queue
        self.confirmed = 0
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.wait(0.05):
            for node in reversed(NODES):
                with contextlib.suppress(pika.exceptions.AMQPError, OSError):
                    self.publish_through(node)

    def publish_through(self, node):
        with self.cluster.connect(node) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            while not self.stopping.wait(0.02):
                properties = pika.BasicProperties(delivery_mode=2)
                channel.basic_publish("", self.queue, str(self.confirmed), properties, mandatory=True)
                self.confirmed += 1


def run_with_a_kill(c, via, victim, *command):
    """Kills a node once the command has begun, starts it again, and repeats the command."""
    observer = next(node for node in ("n4", "n5") if node != victim)
    before = members(c, observer)
    arguments = [f"{build}/warrenctl", "--socket", f"{c.root}/{via}/control.sock", *command]
    with subprocess.Popen(arguments, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as first:
        wait_until(lambda: first.poll() is not None or members(c, observer) != before, "a move", step_s=0.01)
        c.do("kill", victim)
        first.kill()
    if any(node["name"] == at(victim) for node in c.json(observer, "cluster_map")["nodes"]):
        c.do("start", victim)
        c.do("await", victim, "20", check=False)
    wait_until(lambda: c.ctl(observer, *command, check=False, timeout=120).returncode == 0, command)


@pytest.mark.parametrize("count", [2, pytest.param(30, marks=pytest.mark.alone)])
def test_three_nodes_become_five_and_then_three_other_ones(count):
    with Cluster(3, conf="warren.replica_copies_max = 1\n") as c:
        types = {"quorum": QUORUM, "stream": STREAM, "classic": CLASSIC}
        for i in range(count):
            for name, arguments in types.items():
                c.declare(NODES[i % 3], f"{name}-{i}", arguments)
        loads = [Load(c, f"{name}-0") for name in types]
        for load in loads:
            load.start()
        c.do("add", "n4")
        c.do("add", "n5")
        run_with_a_kill(c, "n2", "n1", "rebalance", "--replicas")  # The leader of the metadata store.
        run_with_a_kill(c, "n2", "n2", "decommission", at("n1"))  # The node that runs the command.
        c.do("add", "n6")
        run_with_a_kill(c, "n4", "n6", "decommission", at("n2"))  # A node that is being filled.
        run_with_a_kill(c, "n5", "n3", "decommission", at("n3"))  # The node that is leaving.

        for load in loads:
            wait_until(lambda load=load, before=load.confirmed: load.confirmed > before, "a confirm")
            load.stopping.set()
            load.join()
        nodes = c.json("n4", "cluster_map")["nodes"]
        assert {node["name"] for node in nodes} == {at("n4"), at("n5"), at("n6")}
        found = members(c, "n4")
        assert len(found) == 3 * count
        for queue in found:
            if not queue.startswith("classic"):
                await_members(c, queue, {"n4", "n5", "n6"}, via="n4")
        for load in loads:
            publish(c, "n5", load.queue, ["end"])
            bodies = read(c, "n6", load.queue, "end", is_stream=load.queue.startswith("stream"))
            numbers = list(dict.fromkeys(int(body) for body in bodies[:-1]))
            assert numbers[: load.confirmed] == list(range(load.confirmed)), load.queue


def test_backups_purges_deletions_and_policies_in_the_middle_of_a_decommission(tmp_path):
    types = {"quorum": QUORUM, "stream": STREAM, "classic": CLASSIC, "changing": CLASSIC}
    with Cluster(3, conf="warren.replica_copies_max = 1\n") as c, c.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name, arguments in types.items():
            for fate in ("kept", "purged", "deleted"):
                c.declare("n3", f"{name}-{fate}", arguments)
                publish(c, "n3", f"{name}-{fate}", range(20))
        c.do("add", "n4")
        c.ctl("n2", "await_online_nodes", 4)
        with ThreadPoolExecutor() as pool:
            before = members(c)
            leaving = pool.submit(c.ctl, "n2", "decommission", at("n3"), timeout=180)
            wait_until(lambda: leaving.done() or members(c) != before, "a move", step_s=0.01)
            backup = pool.submit(c.ctl, "n1", "backup", tmp_path / "all.backup")
            c.ctl("n1", "set_policy", "p", "^changing", '{"consensus-engine": "raft"}')
            for name in types:
                if name != "stream":
                    assert channel.queue_purge(f"{name}-purged").method.message_count == 20
                channel.queue_delete(f"{name}-deleted")
            backup.result()
            leaving.result()
        for name in ("quorum", "stream", "changing"):
            await_members(c, f"{name}-kept", {"n1", "n2", "n4"})
        assert set(members(c)) == {f"{name}-{fate}" for name in types for fate in ("kept", "purged")}
        for name in types.keys() - {"stream"}:
            assert channel.queue_declare(f"{name}-purged", passive=True).method.message_count == 0
        with Cluster(1) as other:
            other.ctl("n1", "restore", "--keep-existing", tmp_path / "all.backup")
            for cluster, name in itertools.product((c, other), types):
                bodies = read(cluster, "n1", f"{name}-kept", 19, is_stream=name == "stream")
                assert bodies == [str(n) for n in range(20)]
