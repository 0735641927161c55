"""A vhost can be used through any node as soon as its creation has been answered."""
import socket

from pika import frame, spec

from http_api import Api
from warren import Cluster


def send(client, method):
    client.sendall(frame.Method(0, method).marshal())


def receive(client):
    head = client.recv(7, socket.MSG_WAITALL)
    rest = client.recv(int.from_bytes(head[3:], "big") + 1, socket.MSG_WAITALL)
    return frame.decode_frame(head + rest)[1].method


def open_on_a_node_that_is_behind(cluster, vhost):
    with socket.create_connection(("127.0.0.1", cluster.port("n3"))) as client:
        client.sendall(b"AMQP\0\0\x09\x01")
        receive(client)
        send(client, spec.Connection.StartOk({}, "PLAIN", "\0guest\0guest", "en_US"))
        tune = receive(client)
        send(client, spec.Connection.TuneOk(tune.channel_max, tune.frame_max, 0))
        cluster.do("pause", "n3")
        for n in range(20):  # So that it has something to catch up on.
            Api(cluster).put(f"global-parameters/{vhost}-{n}", {"value": vhost * 8000})
        Api(cluster).put(f"vhosts/{vhost}")
        send(client, spec.Connection.Open(vhost))
        cluster.do("resume", "n3")
        return receive(client).NAME


def test_a_node_that_has_not_heard_of_a_vhost_asks_before_it_refuses():
    # Each handshake stays open during 21 changes, and perhaps an election.
    with Cluster(3, "handshake_timeout = 600000\n") as cluster:
        for n in range(3):
            assert open_on_a_node_that_is_behind(cluster, f"new-{n}") == "Connection.OpenOk"
