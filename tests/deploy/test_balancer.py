"""The load balancer of docker-compose.yaml, with Debian's HAProxy in front of a local cluster."""
import re
import subprocess
from pathlib import Path

import pika
import pytest

from waiting import wait_until
from warren import CONNECTION_LIMITS, top


def local_configuration(cluster, port, console_port):
    text = Path(top, "deploy/compose/haproxy.cfg").read_text()
    text = re.sub(r"resolvers containers\n(    .*\n)+|    default-server resolvers.*\n", "", text)
    text = text.replace("bind :5672", f"bind 127.0.0.1:{port}")
    text = text.replace("bind :15672", f"bind 127.0.0.1:{console_port}")
    assert "check port 5672" in text
    text = text.replace("check port 5672", "check")

    def local(found):
        port = cluster.port(found[1], "amqp" if found[2] == "5672" else "http")
        return f"127.0.0.1:{port} port {cluster.port(found[1])}"
    return re.sub(r"(n\d):(\d+)", local, text)


@pytest.mark.long
def test_the_clients_of_a_frozen_node_are_closed_without_heartbeats(own_cluster, box, tmp_path):
    port = box.spare_port()
    (tmp_path / "haproxy.cfg").write_text(local_configuration(own_cluster, port, box.spare_port()))
    parameters = pika.ConnectionParameters("127.0.0.1", port, connection_attempts=100, retry_delay=0.1,
                                           **{**CONNECTION_LIMITS, "heartbeat": 0})

    def is_closed(connection):
        try:
            connection.process_data_events(0.02)
        except pika.exceptions.AMQPConnectionError:
            pass
        return connection.is_closed

    balancer = subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", tmp_path / "haproxy.cfg"])
    try:
        clients = [pika.BlockingConnection(parameters) for _ in range(3)]
        listed = own_cluster.json("n1", "list_connections", "node", "user")
        assert len({row["node"] for row in listed if row["user"] == "guest"}) == 3
        quiet = own_cluster.do("logs", "n1").stdout
        own_cluster.do("pause", "n3")
        wait_until(lambda: any([is_closed(client) for client in clients]), "the balancer to close a client")
        assert [client.is_closed for client in clients].count(True) == 1
        # The checks have gone on all this time.
        assert not re.findall(".*connection.*127.0.0.1.*", own_cluster.do("logs", "n1").stdout[len(quiet):])
        pika.BlockingConnection(parameters).channel()
    finally:
        balancer.terminate()
        balancer.wait()
        own_cluster.do("resume", "n3", check=False)
