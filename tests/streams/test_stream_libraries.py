"""rabbitmq-stream-js-client and pika read what the other wrote while nodes are killed."""
import contextlib
import itertools
import signal
import threading

import pika
import pytest

from stream_client import Code
from stream_js import applications
from stream_testing import NODES, PATIENCE_S, amqp_read, connect, leader_of, node_at
from waiting import wait_until

pytestmark = pytest.mark.long


class PikaPublisher(threading.Thread):
    """Publishes numbered messages, one confirm at a time, until it is stopped."""

    def __init__(self, cluster, node, exchange, keys):
        super().__init__(daemon=True)
        self.connection, self.exchange, self.keys = cluster.connect(node), exchange, itertools.cycle(keys)
        self.count, self.is_stopping, self.has_finished = 0, False, False
        self.start()

    def run(self):
        channel = self.connection.channel()
        channel.confirm_delivery()
        while not self.is_stopping:
            number = self.count + 1
            properties = pika.BasicProperties(headers={"number": str(number)}, message_id=f"id-{number}")
            channel.basic_publish(self.exchange, next(self.keys), f"pika:{number}", properties)
            self.count = number
        self.connection.close()
        self.has_finished = True

    def confirmed(self):
        return self.count

    def stop(self):
        self.is_stopping = True
        self.join(PATIENCE_S)
        assert self.has_finished


@pytest.fixture
def application(cluster):
    with applications(cluster) as start:
        yield start


@contextlib.contextmanager
def killed(cluster, node):
    cluster.do("kill", node)
    try:
        yield
    finally:
        cluster.do("start", node)
        cluster.do("await", node)


def wait_for_progress(*publishers):
    goals = [publisher.confirmed() + 100 for publisher in publishers]
    wait_until(lambda: all(p.confirmed() >= goal for p, goal in zip(publishers, goals, strict=True)))


def written(js, amqp):
    return ([f"js:{n}" for n in range(1, js.confirmed() + 1)],
            [f"pika:{n}" for n in range(1, amqp.confirmed() + 1)])


def by_writer(bodies):
    return ([body for body in bodies if body.startswith("js:")],
            [body for body in bodies if body.startswith("pika:")])


def create(cluster, stream):
    """Returns the stream's leader and another node."""
    with connect(cluster) as client:
        assert client.create(stream) == Code.OK
    leader = leader_of(cluster, stream)
    return leader, next(node for node in NODES if node != leader)


def test_each_library_reads_what_the_other_wrote_while_the_leader_is_killed(cluster, application):
    leader, survivor = create(cluster, "both")
    js_reader, js = application("consume", "both"), application("publish", "both")
    amqp = PikaPublisher(cluster, survivor, "", ["both"])
    with cluster.connect(survivor) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=50)
        deliveries = channel.consume("both", arguments={"x-stream-offset": "first"},
                                     inactivity_timeout=PATIENCE_S)
        got = [next(deliveries)]
        wait_for_progress(js, amqp)
        with killed(cluster, leader):
            wait_for_progress(js, amqp)
            js.stop()
            amqp.stop()
            total = js.confirmed() + amqp.confirmed()
            while len(got) < total:
                channel.basic_ack(got[-1][0].delivery_tag)
                got.append(next(deliveries))
            wait_until(lambda: len(js_reader.bodies()) >= total)
    assert js.having("lost"), "the publisher was not connected to the leader"
    assert by_writer([body.decode() for _, _, body in got]) == written(js, amqp)
    assert by_writer(js_reader.bodies()) == written(js, amqp)
    for (_, properties, body), event in zip(got, js_reader.having("body"), strict=True):
        number = body.decode().split(":")[1]
        assert properties.headers == {"number": number, "x-stream-offset": event["offset"]}
        assert (event["properties"], event["messageId"]) == ({"number": number}, f"id-{number}")
        assert properties.message_id == f"id-{number}"


def test_another_consumer_takes_over_when_the_active_one_and_its_node_die(cluster, application):
    create(cluster, "single")
    first = application("consumeSingleActive", "single")
    victim = node_at(cluster, wait_until(lambda: first.having("connectedTo"))[0]["connectedTo"])
    second = application("consumeSingleActive", "single")
    wait_until(lambda: second.having("ready"))
    survivor = next(node for node in NODES if node != victim)
    amqp = PikaPublisher(cluster, survivor, "", ["single"])
    wait_until(lambda: len(first.bodies()) > 100)
    assert second.bodies() == []
    # The stopped process keeps its socket open, so only the node's death can end its membership.
    first.process.send_signal(signal.SIGSTOP)
    with killed(cluster, victim):
        wait_for_progress(amqp)
        amqp.stop()
        expected = {f"pika:{n}" for n in range(1, amqp.confirmed() + 1)}
        wait_until(lambda: {*first.bodies(), *second.bodies()} == expected)
    assert second.having("body")[0]["offset"] > 0, "the stored offset was not used"


def test_a_super_stream_is_shared_by_its_consumers_and_survives_a_node(cluster, application):
    keys = ["0", "1", "2"]
    cluster.ctl("n1", "add_super_stream", "orders")
    readers = []
    for _ in range(2):
        readers.append(application("consumeSuper", "orders"))
        wait_until(lambda: readers[-1].having("ready"))
    victim = leader_of(cluster, "orders-0")
    survivor = next(node for node in NODES if node != victim)
    js, amqp = application("publishSuper", "orders"), PikaPublisher(cluster, survivor, "orders", keys)
    wait_until(lambda: all(reader.bodies() for reader in readers))
    wait_for_progress(js, amqp)
    with killed(cluster, victim):
        for running in (js, *readers):
            running.process.send_signal(signal.SIGHUP)
        wait_for_progress(js, amqp)
        js.stop()
        amqp.stop()
        expected = sorted(itertools.chain(*written(js, amqp)))
        wait_until(lambda: {body for reader in readers for body in reader.bodies()} == set(expected))
        with connect(cluster, survivor) as client:
            counts = [client.stats(f"orders-{key}")[1]["committed_offset"] + 1 for key in keys]
        stored = [body.decode() for key, count in zip(keys, counts, strict=True)
                  for _, body in amqp_read(cluster, survivor, f"orders-{key}", count)]
    assert sorted(stored) == expected


def test_the_js_client_survives_a_rolling_restart(cluster, application):
    create(cluster, "rolling")
    reader, js = application("consume", "rolling"), application("publish", "rolling")
    for node in NODES:
        wait_for_progress(js)
        cluster.do("stop", node)
        cluster.do("start", node)
        cluster.do("await", node)
        assert (js.process.poll(), reader.process.poll()) == (None, None), "an application has died"
    wait_for_progress(js)
    js.stop()
    wait_until(lambda: len(reader.bodies()) >= js.confirmed())
    assert js.having("lost") and reader.having("lost")
    assert reader.bodies() == [f"js:{n}" for n in range(1, js.confirmed() + 1)]
