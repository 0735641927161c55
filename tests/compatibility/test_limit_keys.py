"""The keys that the release notes of RabbitMQ 4.4.1 name, and values that are above Warren's limits."""
import subprocess

import pytest

import mqtt_raw
from http_api import Api
from mqtt_raw import Mqtt
from waiting import wait_until
from warren import Cluster, build

QUOTA_EXCEEDED = 0x97
CONF = """
policies.max_name_length = 5
policies.max_definition_size = 17
runtime_parameters.global.max_name_length = 20
runtime_parameters.global.max_value_size = 30
management.polling_consumer.max_messages = 3
management.polling_consumer.max_payload_bytes = 100
mqtt.max_topic_filters_per_packet = 2
mqtt.max_user_properties_per_packet = 2
mqtt.max_packet_size_unauthenticated = 524288
mqtt.max_packet_size_authenticated = 536870912
event_exchange.runtime_parameters.include_value = false
sole_connection.tick_interval = 30000
"""


@pytest.fixture(scope="module")
def node():
    with Cluster(1, CONF, env={"WARREN_PROTOCOLS": "mqtt"}) as running:
        yield running


def test_a_value_above_the_limit_is_lowered_with_a_warning(node):
    node.await_log("n1", "is lowered from 524288 to 262144")
    node.await_log("n1", "is lowered from 536870912 to 268435455")
    with Mqtt(node.port("n1", "mqtt"), will={"topic": "will", "payload": b"w" * 65535}) as client:
        client.disconnect()


@pytest.mark.parametrize("key", ["management.a_setting_of_a_later_release", "net.ipv4.tcp_fin_timeout"])
def test_an_unknown_key_gets_no_hint_at_an_unrelated_plugin(tmp_path, key):
    (tmp_path / "warren.conf").write_text(f"{key} = 1\n")
    done = subprocess.run([f"{build}/warren", "--check-config", "--config", tmp_path / "warren.conf"],
                          capture_output=True, text=True)
    assert f"unknown key '{key}'" in done.stderr and "did you mean" not in done.stderr


@pytest.mark.parametrize("kind", ["policies", "operator-policies"])
def test_policies_are_limited(node, kind):
    def put(status, name, length):
        policy = {"pattern": "^none$", "definition": {"max-length": length}}
        return Api(node).expect(status, "PUT", f"{kind}/%2F/{name}", policy)

    put(201, "five5", 10)
    assert "policies.max_name_length" in put(400, "six666", 10)["reason"]
    assert "policies.max_definition_size" in put(400, "five5", 100)["reason"]


def test_global_parameters_are_limited(node):
    Api(node).put("global-parameters/" + "n" * 20, {"value": "v" * 28})
    assert "max_name_length" in node.ctl("n1", "set_global_parameter", "n" * 21, "1", check=False).stderr
    document = {"global_parameters": [{"name": "n", "value": "v" * 29}]}
    assert "max_value_size" in Api(node).expect(400, "POST", "definitions", document)["reason"]


@pytest.mark.parametrize("size, counts", [(1, [3, 2, 0]), (50, [2, 2, 1]), (200, [1, 1, 1])])
def test_a_get_leaves_what_is_over_its_limits_in_the_queue(node, size, counts):
    api, queue = Api(node), f"polled-{size}"
    api.put(f"queues/%2F/{queue}", {"durable": True})
    for _ in range(5):
        api.publish(queue, "m" * size)
    assert [len(api.take(queue)) for _ in counts] == counts


@pytest.mark.parametrize("kind, options", [(mqtt_raw.SUBSCRIBE, b"\0"), (mqtt_raw.UNSUBSCRIBE, b"")])
def test_the_filters_of_a_packet_are_limited(node, kind, options):
    with Mqtt(node.port("n1", "mqtt")) as client:
        filters = [mqtt_raw.text(name) + options for name in "abc"]
        client.send(kind, b"\0\1\0" + b"".join(filters[:2]), 2)
        assert len(client.expect(kind + 1).payload) == 2
        client.send(kind, b"\0\2\0" + b"".join(filters), 2)
        assert client.end() == QUOTA_EXCEEDED


def test_the_user_properties_of_a_packet_are_limited(node):
    with Mqtt(node.port("n1", "mqtt")) as client:
        assert client.publish("topic", user=[("k", "v")] * 2, content_type="text") < 0x80
        client.send_message("topic", user=[("k", "v")] * 3)
        assert client.end() == QUOTA_EXCEEDED


def test_events_leave_out_the_values_of_parameters(node):
    node.ctl("n1", "enable", "rabbitmq_event_exchange")
    wait_until(lambda: Api(node).request("GET", "exchanges/%2F/amq.rabbitmq.event").status == 200,
               "the exchange")
    with node.connect("n1") as connection:
        channel = connection.channel()
        channel.queue_declare("events", exclusive=True)
        channel.queue_bind("events", "amq.rabbitmq.event", "parameter.set")
        Api(node).put("global-parameters/shown", {"value": 1})
        headers = next(channel.consume("events"))[1].headers
    assert headers["name"] == "shown" and "value" not in headers
