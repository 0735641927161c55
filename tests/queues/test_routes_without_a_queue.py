"""An MQTT subscriber at QoS 0 has no queue, and is a route for everything that publishes (mqtt.md)."""
import itertools
import time

import pika
import pytest

import amqp10
import amqp10_client
import stomp_raw
from http_api import path
from mqtt_raw import Mqtt
from shovels import ShovelSite
from waiting import wait_until
from warren import Cluster

AT_LEAST_ONCE = {"dead_letter_strategy": "at-least-once", "overflow": "reject-publish"}
numbers = itertools.count()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as running:
        for node in ("n1", "n2"):
            wait_until(lambda node=node: Mqtt(running.port(node, "mqtt")).connack.reason == 0, "MQTT")
        yield running


@pytest.fixture
def site(cluster, request):
    # With the same name, a subscriber on n2 could log in to the deleted vhost of the test before.
    made = ShovelSite(cluster, f"{request.node.name[5:25]}-{next(numbers)}")
    yield made
    made.delete("vhosts", made.vhost)


@pytest.fixture(params=["n1", "n2"])
def subscriber(site, request):
    def connect():
        client = Mqtt(site.broker.port(request.param, "mqtt"), user=f"{site.vhost}:guest")
        return client.connack.reason == 0 and client

    with wait_until(connect, "the vhost") as client:
        assert client.subscribe("door/+") == 0
        yield client


def expect_once(site, subscriber):
    assert (m := subscriber.receive()).payload == b"open" and m.topic == "door/1"
    site.publish("amq.topic", "door.1", b"end")
    assert subscriber.receive_until(b"end") == []


def is_routed(site, exchange, key, **properties):
    with site.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        try:
            channel.basic_publish(exchange, key, b"open", pika.BasicProperties(**properties), mandatory=True)
        except pika.exceptions.UnroutableError:
            return False
    return True


def bind(site, source, destination="amq.topic"):
    site.api.expect(201, "POST", path("bindings", site.vhost, "e", source, "e", destination), {})


def declare(site, name, kind="fanout", **arguments):
    site.put(path("exchanges", site.vhost, name),
             {"type": kind, "arguments": {key.replace("_", "-"): value for key, value in arguments.items()}})


def await_empty(site, queue):
    def held():
        row = site.api.get(path("queues", site.vhost, queue))
        return row["messages"] + row.get("messages_dlx", 0)

    wait_until(lambda: held() == 0, f"{queue} to be empty")


@pytest.mark.parametrize("way", ["directly", "binding", "alternate"])
def test_a_mandatory_message_is_not_returned(site, subscriber, way):
    declare(site, "front", **({"alternate_exchange": "amq.topic"} if way == "alternate" else {}))
    if way == "binding":
        bind(site, "front")
    exchange = "amq.topic" if way == "directly" else "front"
    assert not is_routed(site, exchange, "window.1")
    assert not is_routed(site, exchange, "door.1.x")
    assert not is_routed(site, exchange, "door/1")
    assert is_routed(site, exchange, "door.1")
    expect_once(site, subscriber)


def test_a_transaction(site, subscriber):
    with site.connect() as connection:
        channel, returned = connection.channel(), []
        channel.add_on_return_callback(lambda *message: returned.append(message))
        channel.tx_select()
        channel.basic_publish("amq.topic", "door.1", b"open", mandatory=True)
        channel.tx_commit()
        connection.process_data_events(0)
    assert returned == []
    expect_once(site, subscriber)


def test_the_other_protocols(site, subscriber):
    sent = {"routing_key": "door.1", "payload": "open", "payload_encoding": "string", "properties": {}}
    answer = site.api.request("POST", path("exchanges", site.vhost, "amq.topic", "publish"), sent)
    assert answer.body == {"routed": True}
    expect_once(site, subscriber)
    with amqp10_client.Client(site.broker.port("n1")).open(f"vhost:{site.vhost}").begin() as client:
        sender = client.sender("/exchanges/amq.topic/door.1")
        assert client.publish(sender, amqp10.section("data", b"open")).name == "accepted"
    expect_once(site, subscriber)
    with stomp_raw.Client(site.broker.port("n1", "stomp")).connect(host=site.vhost) as client:
        client.call("SEND", b"open", destination="/topic/door.1")
    expect_once(site, subscriber)


def test_the_alternate_exchange_gets_only_what_no_subscriber_wants(site, subscriber):
    site.queue("rest", "amq.fanout")
    site.put(path("policies", site.vhost, "rest"),
             {"pattern": "^amq.topic$", "definition": {"alternate-exchange": "amq.fanout"}})
    with site.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("amq.topic", "door.1", b"open")
        expect_once(site, subscriber)
        assert site.ready("rest") == 0
        subscriber.unsubscribe("door/+")
        wait_until(lambda: channel.basic_publish("amq.topic", "door.1", b"") or site.ready("rest"), "a copy")


@pytest.mark.parametrize("kind, strategy", [("classic", {}), ("quorum", {}), ("quorum", AT_LEAST_ONCE)],
                         ids=["classic", "quorum", "at-least-once"])
def test_a_dead_letter(site, subscriber, kind, strategy):
    site.queue("q", kind=kind, message_ttl=0, dead_letter_exchange="amq.topic",
               dead_letter_routing_key="door.1", **strategy)
    site.publish("", "q", b"open")
    expect_once(site, subscriber)
    await_empty(site, "q")


def test_a_dead_letter_that_another_target_refuses_is_not_repeated(site, subscriber):
    site.queue("full", "amq.topic", "door.#", kind="classic", max_length=1, overflow="reject-publish")
    site.queue("q", message_ttl=0, dead_letter_exchange="amq.topic", dead_letter_routing_key="door.1",
               **AT_LEAST_ONCE)
    site.publish("", "full", b"first")
    site.publish("", "q", b"open")
    assert subscriber.receive().payload == b"open"
    time.sleep(0.5)
    site.take("full", b"open")
    site.publish("amq.topic", "door.1", b"end")
    assert subscriber.receive_until(b"end") == []


@pytest.mark.parametrize("is_dead_letter", [False, True])
def test_a_delayed_message(site, subscriber, is_dead_letter):
    declare(site, "later", "x-delayed-message", x_delayed_type="fanout")
    bind(site, "later")
    site.queue("q", message_ttl=0, dead_letter_exchange="later", dead_letter_routing_key="door.1")
    way = ("", "q") if is_dead_letter else ("later", "door.1")
    assert is_routed(site, *way, headers={"x-delay": 3600000})
    began = time.monotonic()
    assert is_routed(site, *way, headers={"x-delay": 300})
    assert ("x-delay", "-300") in subscriber.receive().properties["user"]
    assert time.monotonic() - began >= 0.3
    assert is_routed(site, *way)
    expect_once(site, subscriber)


@pytest.mark.parametrize("protocol, is_local", [("local", True), ("amqp091", True), ("amqp091", False)])
def test_a_shovel(site, subscriber, protocol, is_local):
    site.queue("q")
    site.fill("q", [b"open"])
    site.shovel("s", **site.side("src", "local", "q"), dest_protocol=protocol, dest_exchange="amq.topic",
                dest_uri=site.local if is_local else site.uri(), dest_exchange_key="door.1")
    await_empty(site, "q")
    expect_once(site, subscriber)


def test_a_federated_exchange_that_is_bound_to_it(site, subscriber):
    upstream = ShovelSite(site.broker, "upstream")
    declare(site, "front")
    bind(site, "front")
    site.upstream("up", upstream.local)
    site.policy("^front$")
    upstream.await_keys("front", "")
    upstream.publish("front", "door.1", b"open")
    expect_once(site, subscriber)
    upstream.delete("vhosts", upstream.vhost)


def test_events(cluster):
    cluster.ctl("n1", "enable", "rabbitmq_event_exchange")
    site = ShovelSite(cluster, "/")
    wait_until(lambda: site.names("exchanges", "amq.rabbitmq.event"), "the exchange")
    site.api.expect(201, "POST", path("bindings", "/", "e", "amq.rabbitmq.event", "e", "amq.topic"),
                    {"routing_key": "queue.created"})
    with Mqtt(cluster.port("n2", "mqtt")) as subscriber:
        subscriber.subscribe("queue/created")
        site.queue("new")
        assert ("name", "new") in subscriber.receive().properties["user"]


def test_delayed_messages_for_subscribers_take_a_bounded_amount_of_memory():
    conf = "warren.workers = 1\nvm_memory_high_watermark.absolute = 200000000\n"
    with Cluster(1, conf, env={"WARREN_PROTOCOLS": "mqtt"}) as single:
        site = ShovelSite(single, "/")
        declare(site, "later", "x-delayed-message", x_delayed_type="fanout")
        bind(site, "later")
        with Mqtt(single.port("n1", "mqtt")) as subscriber:
            subscriber.subscribe("door/+")
            headers = {"x-delay": 3600000, "filler": "x" * 100000}
            routed = [is_routed(site, "later", "door.1", headers=headers) for _ in range(80)]
            assert routed == [True] * 69 + [False] * 11  # A quarter of 14 % of the watermark is 7 MB.
            assert is_routed(site, "later", "door.1")
