# SPDX-License-Identifier: Apache-2.0
"""What the seeded work leaves out: plugins' data, rare properties, and a failed upgrade."""
import contextlib
import uuid

import proton
import pytest

from commands import run
from conversion import describe_amqp09, describe_mqtt
from import_program import kinds, run_import
from rabbitmq_served import read_queue
from rabbitmq_volume import IMPORTS, NodeOnVolume
from rabbitmq_work import HEADERS, PASSWORD, USER, Channel, amqp10_connection, mqtt_client, release
from real_rabbitmq import RabbitMQ
from waiting import wait_until

pytestmark = [pytest.mark.alone, pytest.mark.timeout(3600)]
CONF = f"default_user = {USER}\ndefault_pass = {PASSWORD}\n"
PLUGINS = ("rabbitmq_mqtt", "rabbitmq_recent_history_exchange")
ANNOTATIONS = {"x-int": proton.int32(-5), "x-big": proton.ulong(2**64 - 1), "x-real": proton.float32(1.5),
               "x-infinite": float("inf"), "x-uuid": uuid.UUID(int=7), "x-time": proton.timestamp(12345),
               "x-char": proton.char("é"), "x-nested": {"list": [True, None, b"b", proton.symbol("s"), []]},
               "x-array": proton.Array(proton.UNDESCRIBED, proton.Data.LONG, 1, -2),
               "x-described": [proton.Described(proton.symbol("d"), "text")]}


def publish(rabbitmq):
    with contextlib.closing(Channel(rabbitmq, "/")) as channel:
        channel.call(1, "exchange.declare", exchange="history", type="x-recent-history", durable=True)
        channel.declare("annotated")
        channel.declare("large", {"x-max-priority": 0})
        channel.declare("stream", {"x-queue-type": "stream"})
        channel.call(1, "queue.bind", queue="large", exchange="history")
        channel.put("", "large", bytes(range(256)) * 40000, headers=HEADERS, expiration="3600000")
        channel.put("", "stream", b"s", headers={"text": "t", "x-n": 1}, type="t", app_id="a", priority=3,
                    timestamp=1234, message_id="m", reply_to="r", expiration="9000000")
        channel.await_confirms()
    with mqtt_client(rabbitmq, rabbitmq.version, "device", clean=False) as client:
        assert client.subscribe("sensor/#", 1) == 1
        client.disconnect()
    with mqtt_client(rabbitmq, rabbitmq.version, "sensor", clean=True) as client:
        client.publish("sensor/a", b"expires", expiry=600, correlation=b"\xff", user=[("k", "1"), ("k", "2")])
        client.publish("sensor/v1.2", b"dot")
        client.publish("kept", b"retained", retain=True)
    if release(rabbitmq.version) >= (4, 0):
        with amqp10_connection(rabbitmq) as connection:
            connection.create_sender("/queues/annotated").send(proton.Message(
                [1, 2], durable=True, priority=7, ttl=3600,
                annotations={proton.symbol(key): value for key, value in ANNOTATIONS.items()}))


def serves_the_stream(rabbitmq):
    """RabbitMQ reports its start before its streams have a leader."""
    with contextlib.closing(Channel(rabbitmq, "/")) as channel:
        channel.call(1, "basic.qos", prefetch_count=1)
        channel.send(1, "basic.consume", queue="stream")
        return channel.coder.read_method(channel.read())[0] == "basic.consume-ok"


def observe(broker, version):
    with contextlib.closing(Channel(broker, "/")) as channel:
        seen = {"large": read_queue(channel, "large", has_flags=False)}
        channel.call(1, "basic.qos", prefetch_count=1)
        channel.call(1, "basic.consume", queue="stream", arguments={"x-stream-offset": "first"})
        fields = channel.coder.read_method(channel.read())[1]
        seen["stream"] = describe_amqp09(fields, channel.read()[12:], channel.read())
    with mqtt_client(broker, version, "device", clean=False) as client:
        client.publish("sensor/last", b"last")
        seen["mqtt"] = [describe_mqtt(message) for message in client.receive_until(b"last")]
    if release(version) >= (4, 0):
        with amqp10_connection(broker) as connection:
            message = connection.create_receiver("/queues/annotated").receive()
            seen["amqp10"] = [message.body, message.priority, message.ttl, message.first_acquirer,
                              {key: repr(value) for key, value in message.annotations.items()}]
    return seen


@pytest.mark.parametrize("version, store", [("3.10.8", "dets"), ("4.1.3", "ets")])
def test_rare_contents_arrive_or_are_refused(box, tmp_path, version, store):
    conf = CONF + f"mqtt.retained_message_store = rabbit_mqtt_retained_msg_store_{store}"
    with RabbitMQ(version, conf, PLUGINS) as rabbitmq:
        publish(rabbitmq)
        assert kinds(run_import(rabbitmq.data, "--dry-run", code=69)["refusals"]) == {"in-use"}
        rabbitmq.stop()
        run("cp", "-a", rabbitmq.data, tmp_path)
        report = run_import(tmp_path, "--dry-run", code=69)
        assert kinds(report["refusals"]) == {"retained-messages", "plugin-data"}
        rabbitmq.start()
        wait_until(lambda: serves_the_stream(rabbitmq), "the stream")
        expected = observe(rabbitmq, version)
    if release(version) >= (3, 13):  # RabbitMQ stores the dot, but delivers a slash. Warren keeps dots.
        expected["mqtt"][1]["topic"] = "sensor/v1.2"
    accepts = "warren.import_rabbitmq_accept = retained-messages,plugin-data\n"
    with NodeOnVolume(box, tmp_path, IMPORTS + accepts) as node:
        node.start()
        assert observe(box, version) == expected


def test_a_directory_on_which_a_much_newer_rabbitmq_failed_to_boot_is_imported(box):
    with RabbitMQ("3.10.8", CONF, ()) as rabbitmq:
        with contextlib.closing(Channel(rabbitmq, "/")) as channel:
            channel.declare("orders")
            channel.put("", "orders", b"kept")
            channel.await_confirms()
        rabbitmq.stop()
        rabbitmq.use("4.2.5")
        with pytest.raises(AssertionError, match="feature.flag"):
            rabbitmq.start()
        assert run_import(rabbitmq.data, "--dry-run")["compatibility"] == 3
        with NodeOnVolume(box, rabbitmq.home) as node:
            assert node.start().counts() == {"orders": 1}


def test_a_quorum_queue_that_rabbitmq_started_anew_is_refused_only_if_it_was_used():
    with RabbitMQ("4.1.3", CONF, ()) as rabbitmq:
        with contextlib.closing(Channel(rabbitmq, "/")) as channel:
            for queue in ("idle", "busy"):
                channel.declare(queue, {"x-queue-type": "quorum"})
        rabbitmq.stop()
        # A kill soon after the declarations loses their records in this file.
        next(rabbitmq.data.glob("*/quorum/*/names.dets")).unlink()
        rabbitmq.start()
        rabbitmq.elect_quorum_leaders()
        with contextlib.closing(Channel(rabbitmq, "/")) as channel:
            channel.put("", "busy", b"message")
            channel.await_confirms()
        rabbitmq.stop()
        assert len(list(rabbitmq.data.glob("*/quorum/*/*/config"))) == 4
        refusals = run_import(rabbitmq.data, "--dry-run", code=69)["refusals"]
        assert kinds(refusals) == {"quorum-messages"}
        assert "'busy'" in str(refusals) and "'idle'" not in str(refusals)
