"""A restore and a migration spread classic queues over the nodes."""
from collections import Counter

import pytest

from http_api import Api, path
from waiting import wait_until

# Every third queue is classic, so that counting all queues would put the classic ones on one node.
KINDS = {f"q{i:02}": "quorum" if i % 3 else "classic" for i in range(18)}
CLASSIC = [name for name, kind in KINDS.items() if kind == "classic"]


@pytest.fixture
def vhost(single, request):
    name, api = request.node.name, Api(single)
    api.put(path("vhosts", name))
    queues = [{"name": queue, "type": kind} for queue, kind in KINDS.items()]
    queues[0]["arguments"] = {"x-queue-leader-locator": "client-local"}
    api.expect(204, "POST", path("definitions", name), {"queues": queues})
    for queue in CLASSIC:
        api.publish(queue, queue, name)
    return name


def homes(cluster, vhost):
    """How many classic queues each node has. Each must hold its message."""
    api = Api(cluster, "n2")
    assert [m["payload"] for queue in CLASSIC for m in api.take(queue, vhost)] == CLASSIC
    rows = api.get(path("queues", vhost) + "?columns=type,members")
    return Counter(row["members"][0].split("@")[0] for row in rows if row["type"] == "classic")


def test_a_migration_spreads_them(cluster, single, vhost):
    url = f"http://guest:guest@127.0.0.1:{single.port('n1', 'http')}"
    cluster.ctl("n2", "migrate", "--from", url, "-p", vhost)
    assert homes(cluster, vhost) == {"n1": 2, "n2": 2, "n3": 2}


def test_a_restore_spreads_them_but_not_to_a_node_in_maintenance(cluster, single, vhost, tmp_path):
    single.ctl("n1", "backup", "-p", vhost, tmp_path / "backup")
    cluster.ctl("n2", "restore", tmp_path / "backup", "--keep-existing")
    assert homes(cluster, vhost) == {"n1": 2, "n2": 2, "n3": 2}

    cluster.ctl("n3", "drain")
    cluster.ctl("n2", "delete_vhost", vhost)
    cluster.ctl("n2", "restore", tmp_path / "backup", "--keep-existing")
    assert homes(cluster, vhost) == {"n1": 3, "n2": 3}
    cluster.ctl("n3", "revive")
    wait_until(lambda: cluster.takes_clients("n3"))
