"""The seven patterns that applications start from, with pika's defaults and each side on another node."""
import contextlib
import threading
import uuid

import pika
import pytest

from waiting import wait_until
from warren import Cluster

PERSISTENT = pika.BasicProperties(delivery_mode=2)


@pytest.fixture
def channel_on(cluster):
    with contextlib.ExitStack() as stack:
        yield lambda node: stack.enter_context(cluster.connect(node)).channel()


def receive(channel, queue, count):
    bodies = []
    for method, _, body in channel.consume(queue, inactivity_timeout=60):
        assert method, f"only {bodies} arrived"
        channel.basic_ack(method.delivery_tag)
        bodies.append(body.decode())
        if len(bodies) == count:
            break
    channel.cancel()
    return bodies


def subscribe(channel, exchange, kind, *keys):
    channel.exchange_declare(exchange, kind)
    queue = channel.queue_declare("", exclusive=True).method.queue
    for key in keys:
        channel.queue_bind(queue, exchange, key)
    return queue


def broadcast(channel, exchange, kind, keys):
    channel.exchange_declare(exchange, kind)
    for key in keys:
        channel.basic_publish(exchange, key, key.encode())


def test_hello(channel_on):
    with channel_on("n1") as sender:
        sender.queue_declare("hello")
        sender.basic_publish("", "hello", b"Hello")
    receiver = channel_on("n2")
    receiver.queue_declare("hello")
    assert receive(receiver, "hello", 1) == ["Hello"]


def test_a_work_queue_shares_tasks_and_takes_back_those_of_a_worker_that_leaves(channel_on):
    sender, leaving, staying = (channel_on(node) for node in ("n1", "n2", "n3"))
    for channel in (sender, leaving, staying):
        channel.queue_declare("tasks", durable=True)
        channel.basic_qos(prefetch_count=1)
    for n in range(10):
        sender.basic_publish("", "tasks", str(n).encode(), PERSISTENT)
    assert next(leaving.consume("tasks"))[2] == b"0"
    assert receive(staying, "tasks", 9) == [str(n) for n in range(1, 10)]
    leaving.close()
    method, _, body = staying.basic_get("tasks", auto_ack=True)
    assert (body, method.redelivered) == (b"0", True)


def test_fanout(channel_on):
    channels = [channel_on(node) for node in ("n2", "n3")]
    queues = [subscribe(channel, "logs", "fanout", "") for channel in channels]
    broadcast(channel_on("n1"), "logs", "fanout", ["a", "b"])
    assert [receive(channel, queue, 2) for channel, queue in zip(channels, queues)] == [["a", "b"]] * 2


def test_routing(channel_on):
    errors, everything = channel_on("n2"), channel_on("n3")
    error_queue = subscribe(errors, "levels", "direct", "error")
    full_queue = subscribe(everything, "levels", "direct", "info", "error")
    broadcast(channel_on("n1"), "levels", "direct", ["info", "debug", "error"])
    assert receive(errors, error_queue, 1) == ["error"]
    assert receive(everything, full_queue, 2) == ["info", "error"]


def test_topics(channel_on):
    channel = channel_on("n2")
    queue = subscribe(channel, "events", "topic", "disk.#", "*.critical")
    keys = ["net.info", "disk", "a.b.critical", "disk.critical", "net.critical"]
    broadcast(channel_on("n1"), "events", "topic", keys)
    assert receive(channel, queue, 3) == ["disk", "disk.critical", "net.critical"]


def test_confirms_one_by_one_and_with_returns(channel_on):
    channel = channel_on("n1")
    queue = channel.queue_declare("", exclusive=True).method.queue
    channel.confirm_delivery()
    for n in range(100):
        channel.basic_publish("", queue, str(n).encode(), PERSISTENT, mandatory=True)
    with pytest.raises(pika.exceptions.UnroutableError):
        channel.basic_publish("", "no such queue", b"", mandatory=True)
    assert channel.queue_declare(queue, passive=True).method.message_count == 100


# ---- RPC ----


@contextlib.contextmanager
def rpc_server(cluster, node, queue):
    """Answers each request with its number doubled, until the block ends or its node dies."""
    connection = cluster.connect(node)
    channel = connection.channel()
    channel.queue_declare(queue, durable=True)
    channel.basic_qos(prefetch_count=1)
    channel.confirm_delivery()

    def serve():
        with contextlib.suppress(pika.exceptions.AMQPConnectionError), connection:
            for method, request, body in channel.consume(queue, inactivity_timeout=0.05):
                if method:
                    properties = pika.BasicProperties(correlation_id=request.correlation_id)
                    channel.basic_publish("", request.reply_to, str(2 * int(body)).encode(), properties)
                    channel.basic_ack(method.delivery_tag)
                if is_stopped.is_set():
                    return

    is_stopped = threading.Event()
    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_stopped.set()
        thread.join(30)


class RpcClient:
    def __init__(self, connection, queue, is_direct):
        self.connection, self.queue, self.replies = connection, queue, {}
        self.channel = connection.channel()
        self.channel.queue_declare(queue, durable=True)
        self.reply_to = "amq.rabbitmq.reply-to"
        if not is_direct:
            self.reply_to = self.channel.queue_declare("", exclusive=True).method.queue
        self.channel.basic_consume(self.reply_to, self.on_reply, auto_ack=True)

    def on_reply(self, channel, method, properties, body):
        self.replies[properties.correlation_id] = int(body)

    def send(self, number):
        name = str(uuid.uuid4())
        properties = pika.BasicProperties(reply_to=self.reply_to, correlation_id=name, delivery_mode=2)
        self.channel.basic_publish("", self.queue, str(number).encode(), properties)
        return name

    def result(self, name):
        wait_until(lambda: name in self.replies or self.connection.process_data_events(0.1),
                   "the reply", limit_s=90, step_s=0)
        return self.replies[name]


@pytest.mark.parametrize("is_direct", [False, True])
def test_rpc(cluster, is_direct):
    with rpc_server(cluster, "n1", "rpc"), cluster.connect("n2") as connection:
        client = RpcClient(connection, "rpc", is_direct)
        assert [client.result(client.send(n)) for n in range(20)] == list(range(0, 40, 2))


@pytest.mark.long
@pytest.mark.parametrize("is_direct", [False, True])
def test_rpc_while_the_node_of_a_server_and_of_the_queue_is_killed(is_direct):
    with (
        Cluster(3) as cluster,
        rpc_server(cluster, "n1", "rpc"),
        rpc_server(cluster, "n2", "rpc"),
        cluster.connect("n3") as connection,
    ):
        cluster.lead("rpc", "n1")
        client = RpcClient(connection, "rpc", is_direct)
        names = [client.send(n) for n in range(200)]
        assert client.result(names[10]) == 20
        cluster.do("kill", "n1")
        names += [client.send(n) for n in range(200, 300)]
        answered = {name: 2 * n for n, name in enumerate(names)}
        # A direct reply is confirmed when it is sent, so one that was leaving the killed node may be lost.
        allowed = 1 if is_direct else 0

        def missing():
            connection.process_data_events(0.1)
            return answered.items() - client.replies.items()

        wait_until(lambda: len(missing()) <= allowed, limit_s=90, details=lambda: missing())
