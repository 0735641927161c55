"""A running node with settings as they are written for RabbitMQ."""
import json
from pathlib import Path

from certificates import Identity
from lone_node import Node
from mqtt_raw import PUBLISH, Mqtt


def test_console_sign_in_without_a_client_only_warns(box):
    conf = "auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = mq\nmanagement.oauth_enabled = true\n"
    done = Node(box, conf).run("--check-config")
    assert done.returncode == 0 and "'management.oauth_enabled' has no effect" in done.stderr


def test_the_operators_spelling_of_tls_for_web_amqp_is_taken(box, tmp_path):
    server = Identity(tmp_path, "authority").issue("server")
    conf = "web_amqp.tls.port = 15677\n" + server.options("web_amqp.tls")
    done = Node(box, conf).run("--check-config")
    assert done.returncode == 0 and "web_amqp.ssl.port = 15677" in done.stdout


def test_an_mqtt_prefetch_of_zero_is_no_limit(box):
    port = box.spare_port()
    with Node(box, f"mqtt.listeners.tcp.1 = 127.0.0.1:{port}\nmqtt.prefetch = 0\n").start():
        with Mqtt(port, "reader") as reader, Mqtt(port, "writer") as writer:
            reader.subscribe("t", 1)
            for i in range(50):
                writer.publish("t", b"%d" % i, qos=1)
            assert [reader.expect(PUBLISH).payload for _ in range(50)] == [b"%d" % i for i in range(50)]


def test_a_priority_in_definitions_may_be_written_as_a_real_number(box, tmp_path):
    policy = {"vhost": "/", "name": "p", "pattern": "", "definition": {"max-length": 1}, "priority": 1.0}
    Path(tmp_path, "d.json").write_text(json.dumps({"vhosts": [{"name": "/"}], "policies": [policy]}))
    with Node(box, f"load_definitions = {tmp_path}/d.json\n").start() as node:
        assert json.loads(node.ctl("list_policies", "--formatter", "json").stdout)[0]["priority"] == 1
