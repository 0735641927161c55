"""Three nodes of either broker, numbered from 0. Each keeps its data in one of `folders`."""
import contextlib
import os
import secrets
import shutil
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from scratch import BUILD, TOP

sys.path.insert(0, str(TOP / "tests" / "lib"))
from real_rabbitmq import RabbitMQ  # noqa: E402
from warren import Cluster  # noqa: E402

NODES = (0, 1, 2)


def uris_of(first: Cluster | RabbitMQ) -> list[str]:
    kinds = {"amqp": "amqp", "rabbitmq-stream": "stream"}
    return [f"{scheme}://127.0.0.1:{first.port('n1', kind)}" for scheme, kind in kinds.items()]


class WarrenNodes:
    def __init__(self, build: Path = BUILD) -> None:
        settings = {"WARREN_CONF": os.environ.get("WARREN_CONF", os.devnull), "WARREN_BUILD": str(build)}
        self.cluster = Cluster(len(NODES), env=settings)
        self.folders = [Path(self.cluster.root, f"n{node + 1}") for node in NODES]
        self.port = self.cluster.port("n1")
        self.uris = uris_of(self.cluster)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            self.cluster.do("start-all", len(NODES))
            yield
        except Exception:
            print(self.cluster.log_ends(), file=sys.stderr)
            raise
        finally:
            self.kill(*NODES)

    def start(self, *nodes: int) -> None:
        for node in nodes:
            self.cluster.do("start", f"n{node + 1}")

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.cluster.do("kill", f"n{node + 1}")

    def pid(self, node: int) -> int:
        return self.cluster.pid(f"n{node + 1}")

    def amqp_port(self, node: int) -> int:
        return self.cluster.port(f"n{node + 1}")


class RabbitNodes:
    def __init__(self, version: str, plugins: tuple[str, ...] = (), conf: str = "") -> None:
        self.nodes = [RabbitMQ(version, conf, plugins) for _ in NODES]
        self.folders = [node.data for node in self.nodes]
        self.port = self.nodes[0].port("n1")
        self.uris = uris_of(self.nodes[0])
        self.starters = ThreadPoolExecutor(len(NODES))  # A node ends with the thread that started it.
        secret = secrets.token_hex()
        for number, node in enumerate(self.nodes):
            node.env["RABBITMQ_NODENAME"] = f"rabbit{number}@localhost"
            node.env["ERL_EPMD_PORT"] = self.nodes[0].env["ERL_EPMD_PORT"]
            cookie = node.home / ".erlang.cookie"
            cookie.touch(0o600)
            cookie.write_text(secret)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with self.nodes[0] as first, contextlib.ExitStack() as others:
            for node in self.nodes[1:]:
                others.push(node)
            self.start(*NODES[1:])
            for node in self.nodes[1:]:
                node.rabbitmqctl("stop_app")
                node.rabbitmqctl("join_cluster", first.env["RABBITMQ_NODENAME"])
                node.rabbitmqctl("start_app")
            yield

    def start(self, *nodes: int) -> None:
        list(self.starters.map(lambda node: self.nodes[node].start(), nodes))

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.nodes[node].kill()

    def pid(self, node: int) -> int:
        return int(self.nodes[node].rabbitmqctl("eval", "list_to_integer(os:getpid())."))

    def amqp_port(self, node: int) -> int:
        return self.nodes[node].port("n1")


Nodes = WarrenNodes | RabbitNodes


def remove_data(nodes: Nodes) -> None:
    for folder in nodes.folders:
        shutil.rmtree(folder.parent, ignore_errors=True)
