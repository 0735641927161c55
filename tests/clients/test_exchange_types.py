"""What the hash and random exchanges promise across nodes. Recorded scenarios cover a single node."""
import pika
import pytest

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
