"""Queues that are all declared through one node need not all have a replica there."""
from collections import Counter

import pytest

from http_api import Api, path
from warren import Cluster

KINDS = {f"q{i}": "quorum" if i % 4 else "stream" for i in range(20)}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(5) as running:
        yield running


@pytest.fixture
def api(cluster):
    api = Api(cluster)
    api.put(path("vhosts", "v"))
    yield api
    cluster.ctl("n1", "delete_vhost", "v")


def arguments(kind, locator):
    return {"x-queue-type": kind, **({"x-initial-cluster-size": 3} if kind == "stream" else {}),
            **({"x-queue-leader-locator": locator} if locator else {})}


def import_all(api, locator):
    queues = [{"name": name, "arguments": arguments(kind, locator)} for name, kind in KINDS.items()]
    api.expect(204, "POST", path("definitions", "v"), {"queues": queues})


def replicas(api):
    rows = api.get(path("queues", "v") + "?columns=members")
    return Counter(member for row in rows for member in row["members"])


def assert_spread(api):
    """The leader's node is chosen first, so a node may be a little off the even share of 12."""
    counts = replicas(api)
    assert len(counts) == 5 and all(10 <= count <= 14 for count in counts.values()), counts


def test_the_balanced_locator(cluster, api):
    with cluster.connect("n1", virtual_host="v") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name, kind in KINDS.items():
            channel.queue_declare(name, durable=True, arguments=arguments(kind, "balanced"))
            channel.basic_publish("", name, b"m", mandatory=True)
    assert_spread(api)


def test_an_import(api):
    import_all(api, None)
    assert_spread(api)


def test_a_restore_even_of_queues_that_an_import_keeps_local(cluster, api, tmp_path):
    import_all(api, "client-local")
    assert replicas(api)["n1@localhost"] == len(KINDS)
    for name in KINDS:
        api.publish(name, name, "v")
    cluster.ctl("n1", "backup", "-p", "v", tmp_path / "backup")
    cluster.ctl("n1", "delete_vhost", "v")
    assert cluster.json("n1", "restore", tmp_path / "backup")["messages"] == len(KINDS)
    assert_spread(api)
