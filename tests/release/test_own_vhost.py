"""Tests that share nodes do not share a vhost. These look at what the one before them has left."""
import pytest

from own_vhost import export_definitions
from waiting import wait_until

connections = []


def names(cluster, verb):
    return [row["name"] for row in cluster.json("n2", verb)]


def test_leaving_things_behind(cluster):
    cluster.declare("n2", "left")
    cluster.ctl("n2", "set_policy", "left", ".*", '{"max-length": 1}')
    cluster.ctl("n2", "add_user", "ann", "secret")
    cluster.ctl("n2", "set_permissions", "ann", "^c", "^w", "^r")
    cluster.ctl("n2", "set_topic_permissions", "ann", "amq.topic", "^a", "^b")
    cluster.ctl("n2", "set_vhost_limits", '{"max-queues": 1}')
    cluster.ctl("n2", "update_vhost_metadata", "/", "--default-queue-type", "stream", "--compatibility", "3")
    connections.append(cluster.connect("n2"))
    cluster.do("stop", "n1")
    assert names(cluster, "list_queues") == ["left"]


@pytest.mark.keeps_vhost("it tests this mark")
def test_the_mark_keeps_them(cluster):
    assert names(cluster, "list_queues") == names(cluster, "list_policies") == ["left"]
    assert connections[0].channel().is_open


def test_the_next_test_finds_only_the_permissions(cluster, single):
    assert export_definitions(cluster)[1]["vhosts"] == export_definitions(single)[1]["vhosts"]
    assert names(cluster, "list_queues") == names(cluster, "list_policies") == []
    wait_until(lambda: cluster.json("n2", "list_channels") == [], "the old connection to end")
    assert cluster.json("n2", "list_user_permissions", "ann") == [
        {"vhost": "/", "configure": "^c", "write": "^w", "read": "^r"}]
    assert cluster.json("n2", "list_user_topic_permissions", "ann") == [
        {"vhost": "/", "exchange": "amq.topic", "write": "^a", "read": "^b"}]
