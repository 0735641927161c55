"""A stream goes on whenever a majority of its replicas can, unless that would risk confirmed messages."""
import shutil
from pathlib import Path

import pytest

from stream_client import Code
from stream_files import files, read_from, reboot, start
from stream_testing import connect, leader_of, new_stream
from waiting import wait_until
from warren import Cluster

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
        for path in files(cluster, "n3", "*"):
            path.unlink()
        start(cluster, "n2", "n3")
        wait_until(lambda: "waits for an absent replica" in cluster.do("logs", "n2").stdout, "the warning")
        start(cluster, "n1")
        assert read_from(cluster, "n3", stream, 2) == [(0, b"on all"), (1, b"not on n2")]
