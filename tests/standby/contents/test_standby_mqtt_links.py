"""MQTT clients, shovels and federation links resume on a promoted standby."""
import time

import pytest

from mqtt_raw import PUBCOMP, PUBLISH, PUBREC, PUBREL
from standby_packets import ON_ONE_AND_THREE_NODES, Side
from standby_sites import add_user
from waiting import wait_until

pytestmark = ON_ONE_AND_THREE_NODES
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
def test_a_publishers_packet_ids_survive_only_a_planned_promotion(pair, options):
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


@BOTH_WAYS
def test_a_packet_id_that_a_subscriber_still_holds_is_released_and_not_given_again(pair, options):
    pair.follow()
    with pair.primary.mqtt("device", **LASTING) as device, pair.primary.mqtt() as sender:
        device.subscribe("t", 2)
        sender.publish("t", b"one", qos=2)
        held = device.expect(PUBLISH).id
        device.acknowledge(PUBREC, held)
        device.expect(PUBREL)  # As if it were lost on its way.
        device.disconnect()
        sender.publish("t", b"two", qos=2)
    pair.catch_up()
    pair.promote(*options)
    with pair.standby.mqtt("device", **LASTING) as device:
        release = device.read()
        assert (release.kind, release.id) == (PUBREL, held)
        message = device.receive()
        assert message.payload == b"two" and message.id != held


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


@pytest.mark.parametrize("size, starts_late", [(10, True), (70000, True), (2000000, False)])
def test_an_unacknowledged_retained_message_comes_again_although_it_was_replaced(pair, size, starts_late):
    if not starts_late:
        pair.follow()
    with pair.primary.mqtt("device", **LASTING) as device, pair.primary.mqtt() as sender:
        sender.publish("t", bytes(size), retain=True)
        device.subscribe("t", 1)
        first = device.expect(PUBLISH)
        device.disconnect()
        sender.publish("t", b"newer", retain=True)
    if starts_late:
        pair.start()
    pair.catch_up()
    pair.promote("--force")
    with pair.standby.mqtt("device", **LASTING) as device:
        again = device.receive()
        assert (len(again.payload), again.id) == (size, first.id)
        assert device.receive().payload == b"newer"


@BOTH_WAYS
def test_unacknowledged_messages_of_a_shared_subscription_come_again(pair, options):
    payloads = [b"small", bytes(70000)]
    pair.follow()
    with pair.primary.mqtt("member", **LASTING) as member, pair.primary.mqtt() as sender:
        member.subscribe("$share/group/t", 2)
        for payload in payloads:
            sender.publish("t", payload, qos=2)
            member.expect(PUBLISH)
        pair.catch_up()
        pair.promote(*options)
    with pair.standby.mqtt("member", **LASTING) as member:
        assert [member.receive().payload for _ in payloads] == payloads


def test_a_large_shared_message_stays_in_its_queue_if_only_its_members_session_was_copied(pair):
    def stop_before_its_parts(verb, is_answer, fields, page):
        if (verb, is_answer) != ("standby_read_metadata", True):
            return None
        fields["spoiled"] = True
        return page.partition(b"\0\x0e\x20\0")[0] if len(page) > 70000 else None  # The item of the last kind.

    with pair.primary.mqtt("member", **LASTING) as member, pair.primary.mqtt() as sender:
        member.subscribe("$share/group/t", 2)
        member.disconnect()
        sender.publish("t", bytes(70000), qos=2)
    pair.follow()
    with pair.line.held(), pair.primary.mqtt("member", **LASTING) as member:
        member.expect(PUBLISH)
        pair.line.change = stop_before_its_parts
    pair.standby.await_state("stalled")
    pair.promote("--force")
    with pair.standby.mqtt("member", **LASTING) as member, pair.standby.mqtt() as sender:
        sender.publish("t", b"end", qos=2)
        assert len(member.receive().payload) == 70000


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


@BOTH_WAYS
def test_a_shovel_goes_on_at_its_position_in_a_stream(pair, options):
    primary, standby = pair.primary, pair.standby
    primary.queue("log", kind="stream")
    primary.queue("out")
    primary.shovel("tail", src_uri=primary.local, src_queue="log", dest_uri=primary.local, dest_queue="out",
                   src_consumer_args={"x-stream-offset": "first"})
    pair.follow()
    primary.publish("", "log", b"1", b"2")
    primary.await_ready("out", 2)
    pair.catch_up()
    pair.promote(*options)
    standby.publish("", "log", b"3")
    first, second, *repeated, _ = standby.bodies("out", b"3")
    assert (first, second) == (b"1", b"2")
    assert repeated in ([[], [b"2"], [b"1", b"2"]] if options else [[]])  # Its saved position may lag.


@BOTH_WAYS
def test_a_federation_link_finds_its_buffer_which_only_the_open_site_deletes(pair, first_site, options):
    upstream = Side(first_site, f"upstream-{pair.primary.vhost}")
    for side in (upstream, pair.primary):
        side.exchange("news")
    pair.primary.queue("inbox", "news")
    pair.primary.upstream("origin", upstream.uri(login=add_user(upstream, "federator", "")))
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


def test_definitions_that_need_a_disabled_plugin_are_copied_and_named(pair, second_site):
    plugins = ["rabbitmq_consistent_hash_exchange", "rabbitmq_shovel"]
    pair.primary.exchange("hash", "x-consistent-hash")
    local = pair.primary.local
    pair.primary.shovel("s", src_uri=local, src_queue="a", dest_uri=local, dest_queue="b")
    second_site.ctl("n1", "disable", *plugins)
    pair.follow()
    assert sorted(pair.standby.rows("promote_standby", "--dry-run")["missing_plugins"]) == plugins
    second_site.ctl("n1", "enable", *plugins, "rabbitmq_shovel_management")
