"""A stream goes on whenever a majority of its replicas can, unless that would risk confirmed messages."""
import shutil
from pathlib import Path

import pytest

from stream_client import Code
from stream_files import files, read_from, reboot, start
from stream_testing import amqp_read, amqp_write, connect, leader_of, new_stream
from volumes import SMALL_WAL, on_volumes
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
LOCAL = {"queue-leader-locator": "client-local"}


def write_on(cluster, node, stream, data):
    with connect(cluster, node) as client:
        assert client.declare_publisher(0, stream) == Code.OK
        client.write(0, 0, [data])


@pytest.mark.parametrize("absence", ["stop", "power loss"])
def test_a_replica_declared_while_its_node_was_down_helps_to_elect_a_leader(cluster, absence):
    cluster.do("stop" if absence == "stop" else "kill", "n3")
    if absence == "power loss":
        reboot(cluster, "n3")
    with connect(cluster) as client:
        streams = {}
        for sync in ("none", "commit"):
            streams[sync] = new_stream(client, {**LOCAL, "stream-sync": sync})
            client.write(0, 0, [b"before"])
            assert client.delete_publisher(0) == Code.OK
    cluster.do("kill", "n1")
    start(cluster, "n3")
    try:
        for stream in streams.values():
            write_on(cluster, "n3", stream, b"after")
            assert leader_of(cluster, stream, "n2") == "n2"
            assert read_from(cluster, "n3", stream, 2) == [(0, b"before"), (1, b"after")]
    finally:
        start(cluster, "n1")


@pytest.mark.parametrize("loss", ["the stream's files", "the streams directory"])
def test_a_replica_that_lost_its_files_does_not_help_a_stale_replica_to_lead(loss):
    with Cluster(3) as cluster:
        with connect(cluster) as client:
            stream = new_stream(client, LOCAL)
            client.write(0, 0, [b"on all"])
            cluster.do("stop", "n2")
            client.write(0, 1, [b"not on n2"])
        for node in ("n1", "n3"):
            cluster.do("kill", node)
        if loss == "the streams directory":
            shutil.rmtree(Path(cluster.root, "n3", "streams"))
            Path(cluster.root, "n3", "streams").mkdir()
            Path(cluster.root, "n3", "streams", ".store-id").touch()  # The volume is lost for good.
        for path in files(cluster, "n3", "*"):
            path.unlink()
        start(cluster, "n2", "n3")
        wait_until(lambda: "waits for an absent replica" in cluster.do("logs", "n2").stdout, "the warning")
        start(cluster, "n1")
        assert read_from(cluster, "n3", stream, 2) == [(0, b"on all"), (1, b"not on n2")]


@pytest.mark.parametrize("subdirectory", ["", "streams"])
def test_a_stream_leaves_a_node_whose_disk_stalls_and_that_nodes_clients_go_on(subdirectory):
    with Cluster(3, SMALL_WAL) as cluster, on_volumes(cluster, ["n1"], 400, subdirectory) as volumes:
        with connect(cluster) as client:
            idle = new_stream(client, LOCAL)
            assert client.delete_publisher(0) == Code.OK
            stream = new_stream(client, LOCAL)
            client.write(0, 0, [b"before"])
            assert client.subscribe(0, stream, "first") == Code.OK
            assert client.read(1) == [(0, b"before")]
            assert leader_of(cluster, stream) == "n1"
            volumes["n1"].freeze()
            client.write(0, 1, [b"frozen"])
            wait_until(lambda: leader_of(cluster, stream, "n2") != "n1", "the leader to move")
            client.write(0, 2, [b"moved"])
            assert client.read(2) == [(1, b"frozen"), (2, b"moved")]
            assert client.metadata(stream)[stream].leader[1] != cluster.port("n1", "stream")
        wait_until(lambda: leader_of(cluster, idle, "n2") != "n1", "the idle stream to move")
        amqp_write(cluster, "n1", idle, [b"through the stalled node"])
        assert amqp_read(cluster, "n1", idle, 1)[0][1] == b"through the stalled node"
        volumes["n1"].thaw()
        transfer = ("transfer_leadership", stream, "n1@localhost")
        wait_until(lambda: cluster.ctl("n2", *transfer, check=False).returncode == 0, "n1 to lead again")
        write_on(cluster, "n2", stream, b"thawed")
        assert [body for _, body in read_from(cluster, "n1", stream, 4)] == [
            b"before", b"frozen", b"moved", b"thawed"]


def test_a_stream_whose_leader_is_placed_on_a_stalled_node_gets_another():
    with Cluster(3, SMALL_WAL) as cluster, on_volumes(cluster, ["n1"], 400, "streams") as volumes:
        volumes["n1"].freeze()
        with connect(cluster) as client:
            stream = new_stream(client, LOCAL)
            client.write(0, 0, [b"first"])
        assert read_from(cluster, "n1", stream, 1) == [(0, b"first")]
