"""`make cluster` starts a cluster that speaks every protocol."""
import os
import subprocess

import sandbox
from amqp10_client import Client as Amqp10
from mqtt_raw import Mqtt
from stomp_raw import Client, WebSocket
from warren import Cluster, top


def test_every_node_of_make_cluster_speaks_every_protocol():
    cluster = Cluster(3)
    env = {key: value for key, value in cluster.env.items() if not key.startswith(("MAKE", "MFLAGS"))}

    def make(target):
        command = ["make", "--old-file=all", f"B={os.path.relpath(sandbox.BUILD, top)}", target]
        return subprocess.check_output(command, cwd=top, env=env, stdin=subprocess.DEVNULL, text=True)

    try:
        lines = make("cluster").splitlines()
        assert len(lines) <= 10
        assert lines[-4].split()[:3] == ["n3@localhost", "running", str(cluster.port("n3"))]
        for node in ("n1", "n2", "n3"):
            for link in cluster.port(node, "stomp"), WebSocket(cluster.port(node, "web_stomp")):
                with Client(link).connect() as client:
                    client.call("DISCONNECT")
            with Mqtt(cluster.port(node, "mqtt")) as mqtt, Amqp10(cluster.port(node)).open().begin():
                mqtt.ping()
            web = WebSocket(cluster.port(node, "web_mqtt"), headers={"Sec-WebSocket-Protocol": "mqtt"})
            with Client(web):
                assert web.status == 101
    finally:
        make("cluster-reset")
        cluster.sandbox.release()
