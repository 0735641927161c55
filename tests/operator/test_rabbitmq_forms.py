# SPDX-License-Identifier: Apache-2.0
"""Values that scripts and libraries parse. The expected ones are what RabbitMQ 4.3 has answered."""
import os
import subprocess

import pika
import pytest

from http_api import Api
from mqtt_raw import Mqtt
from warren import Cluster, build

VALUES = {"n": 5, "v": None, "l": ["a", None, 1], "s": ["a", "b"], "t": {"k": True}, "e": "", "u": 'é"x\\'}
TERMS = ('{"n",5},{"v",undefined},{"l",["a",undefined,1]},{"s",["a","b"]},{"t",[{"k",true}]},{"e",[]},'
         '{"u","é\\"x\\\\"}')


@pytest.fixture(scope="module")
def node():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt"}) as cluster:
        yield cluster


def test_rabbitmqctl_shows_tables_as_terms_and_warrenctl_as_json(node, tmp_path):
    os.symlink(f"{build}/warrenctl", tmp_path / "rabbitmqctl")
    env = {**os.environ, "WARREN_CONFIG_FILE": f"{node.root}/n1.conf"}

    def listed(*words):
        return subprocess.run([tmp_path / "rabbitmqctl", "-q", *words], env=env, check=True, text=True,
                              capture_output=True, timeout=60).stdout

    with node.connect("n1", client_properties={"connection_name": "NAME", **VALUES}):
        node.declare("n1", "shown", {"x-max-length": 5, "x-queue-type": "quorum"})
        assert f'{{"connection_name","NAME"}},{TERMS}]\n' in listed("list_connections", "client_properties")
        assert '[{"x-max-length",5},{"x-queue-type","quorum"}]' in listed("list_queues", "arguments")
        own_form = node.ctl("n1", "list_connections", "client_properties").stdout
        assert '["connection_name","longstr","NAME"]' in own_form


def test_the_api_shows_a_void_value_as_undefined(node):
    values, shown = {"v": None, "l": ["a", None], "t": {"v": None}}, {
        "v": "undefined", "l": ["a", "undefined"], "t": {"v": "undefined"}}
    with node.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("void", durable=True, arguments=values)
        channel.queue_bind("void", "amq.headers", "", values)
        channel.basic_publish("", "void", b"", pika.BasicProperties(headers=values))
    api = Api(node)
    assert api.get("queues/%2F/void")["arguments"] == shown | {"x-queue-type": "quorum"}
    assert api.get("bindings/%2F/e/amq.headers/q/void")[0]["arguments"] == shown
    request = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    headers = api.expect(200, "POST", "queues/%2F/void/get", request)[0]["properties"]["headers"]
    assert {key: headers[key] for key in shown} == shown
    # An import must not turn it into a text.
    bindings = api.get("definitions")["bindings"]
    assert [b["arguments"] for b in bindings if b["destination"] == "void"] == [values]


@pytest.mark.parametrize("kind", ["policies", "operator-policies"])
def test_an_unknown_policy_key_is_refused_in_the_same_words(node, kind):
    answer = Api(node).expect(400, "PUT", f"{kind}/%2F/p", {"pattern": "", "definition": {"foo": 1}})
    assert '[{<<"foo">>,1}] are not recognised policy settings' in answer["reason"]


def test_logins_of_all_mqtt_versions_count_as_mqtt(node):
    for version in (4, 5):
        with Mqtt(node.port("n1", "mqtt"), "device", version=version) as client:
            client.disconnect()
    for rows in (Api(node).get("auth/attempts/n1@localhost"),
                 node.json("n1", "list_node_auth_attempt_stats")["attempts"]):
        assert [row for row in rows if row["protocol"].startswith("mqtt")] == [
            {"protocol": "mqtt", "auth_attempts": 2, "auth_attempts_failed": 0, "auth_attempts_succeeded": 2}]
