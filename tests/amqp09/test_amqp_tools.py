"""amqp-tools (rabbitmq-c) against three nodes: what the README shows. The tests run in order."""
import subprocess

import pytest

from waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.keeps_vhost("the tests are steps in the life of one queue")


@pytest.fixture
def tool(cluster):
    def run(name, node, *args, text="", status=0):
        url = f"--url=amqp://guest:guest@127.0.0.1:{cluster.port(node)}"
        done = subprocess.run([f"amqp-{name}", url, *args], input=text, capture_output=True, text=True,
                              timeout=LIMIT_S)
        assert done.returncode == status, done.stderr
        return done
    return run


def await_depth(cluster, count):
    """amqp-publish asks for no confirm."""
    wait_until(lambda: cluster.json("n1", "list_queues", "messages") == [{"messages": count}])


def test_declare_queue_takes_the_default_queue_type(cluster, tool):
    tool("declare-queue", "n1", "-d", "-q", "tools")
    assert cluster.json("n1", "list_queues", "name", "type") == [{"name": "tools", "type": "quorum"}]


def test_publish_stores_a_message(cluster, tool):
    tool("publish", "n1", "-r", "tools", "-p", "-b", "hello, warren")
    await_depth(cluster, 1)


def test_get_takes_it_through_another_node(tool):
    assert tool("get", "n2", "-q", "tools").stdout == "hello, warren"


def test_publish_stores_a_message_for_each_line(cluster, tool):
    tool("publish", "n3", "-r", "tools", "-p", "-l", text="line 1\nline 2\nline 3\n")
    await_depth(cluster, 3)


def test_consume_takes_them_in_order(tool):
    assert tool("consume", "n2", "-q", "tools", "-c", "3", "cat").stdout == "line 1\nline 2\nline 3\n"


def test_delete_queue_deletes_it(cluster, tool):
    tool("delete-queue", "n3", "-q", "tools")
    assert cluster.json("n3", "list_queues", "name") == []


def test_a_deleted_queue_is_gone_on_another_node(cluster, tool):
    wait_until(lambda: cluster.json("n1", "list_queues", "name") == [])
    assert "404" in tool("get", "n1", "-q", "tools", status=1).stderr
