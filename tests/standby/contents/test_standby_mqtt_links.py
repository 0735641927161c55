"""MQTT clients, shovels and federation links resume on a promoted standby."""
import time

import pytest

from mqtt_raw import PUBCOMP, PUBREC, PUBREL
from standby_packets import Side
from waiting import wait_until

LASTING = {"clean": False, "session_expiry": 3600}
BOTH_WAYS = pytest.mark.parametrize("options", [(), ("--force",)], ids=["planned", "forced"])


def retained(side):
    return sorted(row["topic"] for row in side.rows("list_retained_messages"))


def sessions(side):
    return sorted(row["client_id"] for row in side.rows("list_mqtt_sessions"))


@BOTH_WAYS
def test_a_session_resumes_with_its_messages_and_no_will_is_published(pair, options):
    with pair.primary.mqtt("away", **LASTING) as away:
        away.subscribe("t/#", 1)
        away.disconnect()
    pair.follow()
    will = {"topic": "t/will", "payload": b"will", "qos": 1, "retain": True}
    with pair.primary.mqtt("here", will=will, **LASTING) as here, pair.primary.mqtt(will=will) as brief:
        brief.publish("t/a", b"before")
        pair.catch_up()
        pair.promote(*options)
        here.end()
        brief.end()
    with pair.standby.mqtt("here", **LASTING) as here, pair.standby.mqtt("away", **LASTING) as away:
        here.publish("t/a", b"after")
        assert [away.receive().payload for _ in range(2)] == [b"before", b"after"]
    assert sessions(pair.standby) == ["away", "here"]
    assert retained(pair.primary) == retained(pair.standby) == []


@BOTH_WAYS
def test_packet_ids_survive_only_a_planned_promotion(pair, options):
    pair.primary.queue("all", "amq.topic")
    pair.follow()
    with pair.primary.mqtt("device", **LASTING) as device:
        device.send_message("t", b"once", qos=2, packet_id=5)
        device.expect(PUBREC)
        pair.catch_up()
        pair.promote(*options)
    with pair.standby.mqtt("device", **LASTING) as device:
        device.send_message("t", b"once", qos=2, packet_id=5, dup=True)
        device.expect(PUBREC)
        device.acknowledge(PUBREL, 5)
        device.expect(PUBCOMP)
        device.publish("t", b"end")
    assert pair.standby.bodies("all", b"end").count(b"once") == (2 if options else 1)


def test_retained_messages_of_every_size_and_their_removal_are_copied(pair):
    messages = {"small": b"s", "on/disk": bytes(50000), "$in/parts": bytes(range(256)) * 9000, "/": b"x"}
    with pair.primary.mqtt() as client:
        for topic, payload in (messages | {"cleared": b"c", "swept": b"s"}).items():
            client.publish(topic, payload, retain=True)
        pair.follow()
        with pair.line.held():
            client.publish("swept", b"", retain=True)
            pair.line.reset()
        pair.catch_up()
        client.publish("cleared", b"", retain=True)
        messages["small"] = b"newer"
        client.publish("small", b"newer", retain=True)
    pair.promote()
    assert retained(pair.standby) == sorted(messages)
    with pair.standby.mqtt() as client:
        for topic, payload in messages.items():
            client.subscribe(topic)
            assert client.receive().payload == payload


def test_a_session_expires_on_the_standby_only_after_the_promotion(pair):
    pair.follow()
    with pair.primary.mqtt("brief", clean=False, session_expiry=1) as client:
        client.subscribe("t", 1)
        pair.catch_up()
        with pair.line.held():
            client.disconnect()
            wait_until(lambda: sessions(pair.primary) == [])
            time.sleep(0.5)
            assert sessions(pair.standby) == ["brief"]
            pair.promote("--force")
    wait_until(lambda: sessions(pair.standby) == [] and pair.standby.rows("list_queues") == [])


def test_a_primary_whose_clock_is_a_day_behind_makes_nothing_expire_early(pair):
    with pair.primary.mqtt("away", **LASTING) as client:
        client.publish("t", b"m", retain=True, expiry=3600)
        client.disconnect()
    day_ms, now_ms = 86400000, int(time.time() * 1000)

    def turn_back(verb, is_answer, fields, page):
        if "now_ms" not in fields or verb != "standby_read_metadata":
            return None
        fields["now_ms"] -= day_ms
        page = bytearray(page)
        for at in range(len(page) - 8):
            if abs((stamp := int.from_bytes(page[at:at + 8], "little")) - now_ms) < 600000:
                page[at:at + 8] = (stamp - day_ms).to_bytes(8, "little")
        return bytes(page)

    pair.line.change = turn_back
    pair.follow()
    pair.promote()
    assert sessions(pair.standby) == ["away"]
    with pair.standby.mqtt() as client:
        client.subscribe("t")
        assert 3000 < client.receive().properties["expiry"] <= 3600


def test_a_shovel_goes_on_at_its_position_in_a_stream(pair):
    primary, standby = pair.primary, pair.standby
    primary.queue("log", kind="stream")
    primary.queue("out")
    primary.shovel("tail", src_uri=primary.local, src_queue="log", dest_uri=primary.local, dest_queue="out",
                   src_consumer_args={"x-stream-offset": "first"})
    pair.follow()
    primary.publish("", "log", b"1", b"2")
    primary.await_ready("out", 2)
    pair.promote()
    standby.publish("", "log", b"3")
    assert standby.bodies("out", b"3") == [b"1", b"2", b"3"]


@BOTH_WAYS
def test_a_federation_link_finds_its_buffer_which_only_the_open_site_deletes(pair, first_site, options):
    upstream = Side(first_site, f"upstream-{pair.primary.vhost}")
    for side in (upstream, pair.primary):
        side.exchange("news")
    pair.primary.queue("inbox", "news")
    pair.primary.upstream("origin", upstream.uri())
    pair.primary.policy("^news$")
    pair.primary.await_links(1)
    upstream.await_keys("news", "#")
    [buffer] = upstream.names("queues")
    upstream.ctl("pause_queue", buffer)
    upstream.publish("news", "k", b"waiting")
    pair.follow()
    pair.promote(*options)
    wait_until(lambda: pair.primary.status()["state"] == "handed_over")
    first_site.ctl("n1", "delete_vhost", pair.primary.vhost)
    pair.standby.await_links(1)
    upstream.ctl("resume_queue", buffer)
    assert pair.standby.bodies("inbox", b"waiting") == [b"waiting"]
    assert upstream.names("queues") == [buffer]
    pair.standby.broker.ctl("n1", "delete_vhost", pair.standby.vhost)
    wait_until(lambda: upstream.names("queues") == [])


@pytest.mark.parametrize("source", [{"src_uri": "amqp:///private"},
                                    {"src_uri": ["amqp://guest@127.0.0.1/private"], "src_protocol": "local"}])
def test_a_copied_shovel_cannot_reach_another_vhost(pair, first_site, second_site, source):
    Side(first_site, "private")
    private = Side(second_site, "private")
    private.queue("secrets")
    private.publish("", "secrets", b"secret")
    pair.primary.shovel("reach", **source, src_queue="secrets", dest_uri=pair.primary.local, dest_queue="out")
    assert any("another vhost" in notice for notice in pair.follow()["notices"])
    pair.promote()
    pair.standby.await_reason("reach", "needs a URI with credentials")
    assert private.bodies("secrets", b"secret") == [b"secret"]


def test_definitions_that_need_a_disabled_plugin_are_copied_and_named(pair, second_site):
    plugins = ["rabbitmq_consistent_hash_exchange", "rabbitmq_shovel"]
    pair.primary.exchange("hash", "x-consistent-hash")
    local = pair.primary.local
    pair.primary.shovel("s", src_uri=local, src_queue="a", dest_uri=local, dest_queue="b")
    second_site.ctl("n1", "disable", *plugins)
    pair.follow()
    assert sorted(pair.standby.rows("promote_standby", "--dry-run")["missing_plugins"]) == plugins
    second_site.ctl("n1", "enable", *plugins, "rabbitmq_shovel_management")
