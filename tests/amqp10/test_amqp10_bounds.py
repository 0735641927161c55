"""What an AMQP 1.0 client can make a node hold or loop over (docs/reference/amqp10.md)."""
import socket
import struct

import pytest

import amqp10
from amqp10_client import Client, condition, described, uint
from metrics import Scrape
from waiting import wait_until
from warren import Cluster

MIB = 1 << 20
CONF = "warren.workers = 1\nmax_message_size = 56000000\nvm_memory_high_watermark.absolute = 500000000\n"
SMALLEST_OUTPUT_SHARE = 32 * MIB // 100 * 14


@pytest.fixture
def node():
    with Cluster(1, conf=CONF) as running:
        running.declare("n1", "q", {"x-queue-type": "classic"})
        yield running


def connect(cluster, **more):
    return Client(cluster.port("n1")).open().begin(**more)


def used(cluster, kind):
    return Scrape(cluster.port("n1", "prometheus")).total("warren_memory_share_used_bytes", kind=kind)


def fill(cluster, queue, count, body):
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        for _ in range(count):
            channel.basic_publish("", queue, body)
    wait_until(lambda: cluster.queue_row("n1", queue, "messages")["messages"] == count, "the messages")


def shrink_shares(cluster):
    """The alarm that this raises does not stop receivers."""
    with connect(cluster) as c:
        cluster.ctl("n1", "set_vm_memory_high_watermark", "absolute", "1000")
        assert c.expect("flow").fields[1] == 0


def send_unfinished(c, link, size):
    for _ in range(size // 100000):
        c.send("transfer", uint(link), uint(link), b"t", uint(0), False, True, payload=bytes(100000))


def test_the_unfinished_messages_of_a_connection_are_bounded(node):
    with connect(node) as c:
        first, second = c.sender("/queues/q"), c.sender("/queues/q")
        send_unfinished(c, first, 33000000)
        send_unfinished(c, second, 33000000)
        detach = c.expect("detach")
        assert (detach.fields[0], condition(detach)) == (second, "amqp:resource-limit-exceeded")
    wait_until(lambda: used(node, "partial_messages") == 0, "the memory to be released")


def test_unsettled_deliveries_are_charged_and_bounded(node):
    count, most = 16000, SMALLEST_OUTPUT_SHARE // 4 // 96 + 1
    fill(node, "q", count, b"")
    shrink_shares(node)
    with connect(node) as c:
        link = c.receiver("/queues/q")
        c.flow(link, 0, count)
        for _ in range(8000):
            c.receive()
        wait_until(lambda: used(node, "output") >= 8000 * 96, "the charge")
        for _ in range(50):  # Each round would let the queue deliver more.
            c.flow(link, 0, count, echo=True)
            while c.read().name != "flow":
                pass
        assert c.frames_in <= most
        # Each of these looks at all deliveries and settles none, so they take several turns.
        for _ in range(100):
            c.send("disposition", True, uint(1 << 20), uint(1 << 30), True, described("accepted"))
        c.send("disposition", True, uint(0), uint(7999), True, described("accepted"))
        while c.frames_in < count:
            c.receive()
    wait_until(lambda: used(node, "output") == 0, "the memory to be released")


def test_more_links_do_not_get_a_receiver_past_the_share(node):
    fill(node, "q", 100, bytes(100000))
    shrink_shares(node)
    with connect(node, window=1) as c:
        links = [c.receiver("/queues/q") for _ in range(100)]
        c.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        for link in links:
            c.flow(link, 0, 1)
        c.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
        c.expect("transfer")
        c.window = 0
        c.flow(links[-1], 0, 1, echo=True)
        c.expect("flow")
        assert used(node, "output") < SMALLEST_OUTPUT_SHARE + MIB
        c.window = 1000
        c.flow()
        assert all(len(c.receive().message) > 100000 for _ in range(99))


def test_more_links_do_not_get_a_publisher_past_the_share():
    size, share = 120000, 20 * 5000000
    with Cluster(2, conf=CONF) as pair:
        pair.declare("n1", "q", {"x-queue-type": "quorum"})
        with connect(pair) as c:
            assert c.publish(c.sender("/queues/q"), amqp10.message(b"m")).name == "accepted"
            wait_until(lambda: len(pair.queue_row("n1", "q", "members")["members"]) == 2, "two members")
            pair.do("stop", "n2")
            c.socket.settimeout(3)
            with pytest.raises(TimeoutError):
                for _ in range(2 * share // size):
                    c.send("attach", "l", uint(1), False, None, None, None, described("target", "/queues/q"),
                           None, None, uint(0))
                    c.expect("attach")
                    while c.expect("flow").fields[4:5] != [1]:
                        pass
                    c.transfer(1, amqp10.message(bytes(size)))
                    c.send("detach", uint(1), True)
                    c.expect("detach")
            assert used(pair, "publishes") < share + 10 * size


def test_receivers_that_are_detached_at_once_are_all_answered(node):
    with connect(node) as c:
        frames = [described("attach", "l", uint(0), True, None, None, described("source", "/queues/q"))[1],
                  described("detach", uint(0), True)[1]]
        c.socket.sendall(b"".join(struct.pack(">IBBH", len(f) + 8, 2, 0, 0) + f for f in frames) * 600)
        assert [c.read().name for _ in range(1200)] == ["attach", "detach"] * 600


def test_many_properties_are_delivered_and_too_many_are_rejected(node):
    def message(keys):
        pairs = b"".join(b"\xa1\x04%04x\x40" % key for key in keys)
        return b"\0\x53\x74\xd1" + struct.pack(">II", len(pairs) + 4, 2 * len(keys)) + pairs + body

    body = amqp10.section("amqp-value", "m")
    with connect(node) as c:
        link = c.sender("/queues/q")
        assert condition(c.publish(link, message([0] * 40000))) == "amqp:precondition-failed"
        assert c.publish(link, message(range(20000))).name == "accepted"
        c.flow(c.receiver("/queues/q"), 0, 1)
        assert c.receive().message.endswith(message(range(20000)))


def test_the_links_of_one_client_leave_input_memory_to_others(node):
    share = 32 * MIB // 100 * 6
    shrink_shares(node)
    with connect(node) as greedy, connect(node) as c:
        for handle in range(256):
            greedy.send("attach", "n" * 1000, uint(handle), False, None, None, None, described("target"))
        assert condition(wait_until(lambda: (f := greedy.read()).name == "detach" and f, "a refusal")) == (
            "amqp:resource-limit-exceeded")
        assert used(node, "input") < share // 2
        for _ in range(20):
            c.sender(None)
