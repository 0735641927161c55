"""What the hash and random exchanges promise across nodes. Recorded scenarios cover a single node."""
import pika
import pytest

from http_api import Api
from tenants import depth

NODES = ("n1", "n2", "n3")


def confirming(connection):
    channel = connection.channel()
    channel.confirm_delivery()
    return channel


@pytest.mark.parametrize("kind", ["x-consistent-hash", "x-modulus-hash"])
def test_every_node_sends_a_key_to_the_same_queue_also_after_a_restart(cluster, kind):
    queues = [f"{kind}-{name}" for name in "dbca"]
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        channel.exchange_declare(kind, kind, durable=True)
        for weight, queue in enumerate(queues, 1):
            channel.queue_declare(queue, durable=True)
            channel.queue_bind(queue, kind, str(weight))
    cluster.do("stop", "n3"), cluster.do("start", "n3"), cluster.do("await", "n3")
    for node in NODES:
        with cluster.connect(node) as connection:
            channel = confirming(connection)
            channel.exchange_declare(kind, kind, durable=True)  # The node has then seen all the bindings.
            for key in map(str, range(30)):
                channel.basic_publish(kind, key, key.encode(), mandatory=True)
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        got = [[channel.basic_get(q, auto_ack=True)[2] for _ in range(depth(channel, q))] for q in queues]
    assert sum(map(len, got)) == 90 and sum(len(set(keys)) for keys in got) == 30


def test_local_random_keeps_a_message_on_the_node_of_its_publisher(cluster):
    for node in ("n1", "n2"):
        with cluster.connect(node) as connection:
            channel = connection.channel()
            channel.exchange_declare("local", "x-local-random")
            channel.queue_declare(f"on-{node}", durable=True, arguments={"x-queue-type": "classic"})
            channel.queue_bind(f"on-{node}", "local", "")
    with cluster.connect("n2") as connection:
        channel = confirming(connection)
        for _ in range(20):
            channel.basic_publish("local", "any", b"m", mandatory=True)
        assert (depth(channel, "on-n1"), depth(channel, "on-n2")) == (0, 20)
    with cluster.connect("n3") as connection, pytest.raises(pika.exceptions.UnroutableError):
        channel = confirming(connection)
        channel.exchange_declare("local", "x-local-random")
        channel.basic_publish("local", "any", b"m", mandatory=True)


def test_imported_jms_selectors_filter_on_every_node_also_after_a_restart(cluster):
    selector = {"rjms_erlang_selector": "{'>',{'ident',<<\"n\">>},1}."}
    Api(cluster).expect(204, "POST", "definitions/%2F", {
        "exchanges": [{"name": "jms", "type": "x-jms-topic", "durable": True}],
        "queues": [{"name": "selected", "durable": True}],
        "bindings": [{"source": "jms", "destination": "selected", "destination_type": "queue",
                      "routing_key": "topic", "arguments": selector}]})
    cluster.do("stop", "n3"), cluster.do("start", "n3"), cluster.do("await", "n3")
    for node in NODES:
        with cluster.connect(node) as connection:
            channel = confirming(connection)
            channel.exchange_declare("jms", "x-jms-topic", durable=True)
            for n in (2, 1):
                channel.basic_publish("jms", "topic", b"%d" % n, pika.BasicProperties(headers={"n": n}))
            assert [channel.basic_get("selected", auto_ack=True)[2] for _ in range(2)] == [b"2", None]


def test_jms_selectors_are_bounded_in_size_and_in_work(cluster):
    def bind(channel, key, selector):
        channel.queue_bind("bounded", "costly", key, {"rjms_erlang_selector": selector})

    cluster.declare("n1", "bounded")
    with cluster.connect("n1") as connection:
        connection.channel().exchange_declare("costly", "x-jms-topic")
        for selector in (None, "{'not'," * 70 + "true" + "}" * 70, f'<<"{"a" * 70000}">>',
                         "{'in',1,[" + "1," * 300 + "1]}", "{'like',1,regex,<<\"a\">>}", "{}"):
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406.*invalid JMS selector"):
                bind(connection.channel(), "", selector)
        channel = confirming(connection)
        for key in "ab":
            bind(channel, key, "{'like',{'ident',<<\"text\">>},<<\"%" + "a_" * 500 + "b\">>,no_escape}")
        channel.basic_publish("costly", "", b"", pika.BasicProperties(headers={"text": "short"}))
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406.*selectors on the message"):
            channel.basic_publish("costly", "", b"", pika.BasicProperties(headers={"text": "a" * 100000}))
