"""Direct reply-to between all nodes and workers. The answers on one node are in the recorded scenarios."""
import os

import pytest

from raw_client import login, one_write

NODES = ("n1", "n2", "n3")
REPLY_TO = "amq.rabbitmq.reply-to"


def requester(cluster, node):
    """Returns a connection that consumes replies, and its address."""
    client = login(cluster, node)
    queue = client.call(1, "queue.declare", exclusive=True).queue
    assert client.call(1, "basic.consume", queue=REPLY_TO, no_ack=True).name == "basic.consume-ok"
    client.publish("", queue, b"request", {"reply_to": REPLY_TO})
    return client, client.call(1, "basic.get", queue=queue, no_ack=True).props[3:]


def test_replies_from_every_node_arrive_in_order(cluster):
    requesters = [requester(cluster, node) for node in NODES * 3]
    for node in NODES:
        responder = login(cluster, node)
        bodies = [f"{node} {n}".encode() for n in range(20)]
        for client, address in requesters:
            assert responder.call(1, "queue.declare", queue=address, passive=True).consumer_count == 1
            with one_write(responder):
                for body in bodies:
                    responder.publish("", address, body)
            assert [client.recv().body for _ in bodies] == bodies


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_a_large_reply_arrives_whole(cluster, node):
    client, address = requester(cluster, "n1")
    responder = login(cluster, node)
    body = os.urandom(12 << 20)
    with one_write(responder):
        responder.publish("", address, body)
        responder.publish("", address, b"")
    assert [client.recv().body == wanted for wanted in (body, b"")] == [True, True]


def test_the_address_of_a_closed_connection_is_gone_everywhere(cluster):
    client, address = requester(cluster, "n1")
    client.close()
    for node in NODES:
        assert login(cluster, node).call(1, "queue.declare", queue=address, passive=True).reply_code == 404


def test_an_address_is_of_no_use_in_another_vhost(cluster):
    cluster.ctl("n1", "add_vhost", "other")
    cluster.ctl("n1", "set_permissions", "-p", "other", "guest", ".*", ".*", ".*")
    client, address = requester(cluster, "n1")
    stranger = login(cluster, vhost="other")
    stranger.publish("", address, b"from another vhost")
    assert stranger.call(1, "queue.declare", queue=address, passive=True).reply_code == 404
    login(cluster).publish("", address, b"from the same vhost")
    assert client.recv().body == b"from the same vhost"
