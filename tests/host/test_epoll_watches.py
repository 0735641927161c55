"""A node at the kernel's limit fs.epoll.max_user_watches, which a preloaded library imitates."""
import subprocess

import pika
import pytest

from http_api import Api
from sandbox import CC
from stream_testing import amqp_write
from waiting import wait_until
from warren import Cluster, top


@pytest.fixture
def limit(tmp_path):
    """The file that stands for the limit, and the environment of a node that is subject to it."""
    library, flag = tmp_path / "no_watches.so", tmp_path / "reached"
    source = f"{top}/tests/fault/no_watches.c"
    subprocess.run([*CC, "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    return flag, {"WARREN_WRAP": f"env LD_PRELOAD={library} NO_WATCHES_FILE={flag}"}


def restart(cluster, node, env=None):
    cluster.do("stop", node)
    cluster.do("start", node, env=env)
    cluster.do("await", node)


def test_a_node_at_the_limit_refuses_new_clients_and_still_connects_to_its_peers(limit):
    flag, env = limit
    with Cluster(2) as cluster:
        restart(cluster, "n1", env)
        pid = cluster.pid("n1")
        cluster.declare("n1", "q")
        with cluster.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            flag.touch()
            with pytest.raises(pika.exceptions.AMQPConnectionError):
                cluster.connect("n1")
            restart(cluster, "n2")
            channel.basic_publish("", "q", b"needs both nodes")
        flag.unlink()
        amqp_write(cluster, "n1", "q", [b"afterwards"], delivery_mode=2)
        wait_until(lambda: int(cluster.queue_row("n1", "q", "messages")["messages"]) == 2, "both messages")
        assert Api(cluster, "n1").get("overview")
        assert cluster.pid("n1") == pid
        cluster.await_log("n1", "fs.epoll.max_user_watches")


def test_a_start_at_the_limit_is_refused_with_its_name(limit):
    flag, env = limit
    with Cluster(1) as cluster:
        cluster.do("stop", "n1")
        flag.touch()
        cluster.do("start", "n1", env=env, check=False)
        cluster.await_log("n1", "cannot start: the kernel's limit fs.epoll.max_user_watches is reached")
