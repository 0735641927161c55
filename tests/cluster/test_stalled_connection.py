"""One TCP connection between two nodes times out, while all others work and no node is suspected."""
import contextlib
import re

import pytest

from netns import PREFIX, NetCluster, sh
from waiting import wait_until
from warren import QUORUM

pytestmark = pytest.mark.long
SEVERAL = 4  # So many queues, and so many connections, occupy both workers.


def bytes_sent_to_n3(cluster):
    """By the local port of each connection that n1 has opened."""
    listed = sh(f"ip netns exec {PREFIX}n1 ss -HOtin state established dst {cluster.host('n3')}:25672")
    return {port: int(sent) for port, sent in re.findall(r":(\d+) .* bytes_sent:(\d+)", listed)}


def port_that_delivers(cluster, channel, queue):
    """A message is replicated once and delivered many times, so its deliveries stand out."""
    before = bytes_sent_to_n3(cluster)
    channel.basic_publish("", queue, bytes(100_000))
    for left in reversed(range(10)):
        channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=left > 0)
    after = bytes_sent_to_n3(cluster)
    return max(after, key=lambda port: after[port] - before.get(port, 0))


def lose_the_notice_of_a_new_leader(cluster, connections, queue):
    publisher = connections[0].channel()
    publisher.confirm_delivery()
    publisher.queue_declare(queue, durable=True, arguments=QUORUM)
    cluster.lead(queue, "n1")
    port = port_that_delivers(cluster, publisher, queue)
    received = []
    for connection in connections:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume(queue, lambda _channel, _method, _properties, body: received.append(body))

    sh(f"ip netns exec {PREFIX}n3 iptables -w -A INPUT -s {cluster.host('n1')} -p tcp --sport {port} -j DROP")
    cluster.lead(queue, "n2")
    wait_until(lambda: port not in bytes_sent_to_n3(cluster), "the connection to time out")
    cluster.heal()
    bodies = [b"%d" % number for number in range(len(connections))]
    with cluster.connect("n2") as elsewhere:  # A publisher on n3 would find the leader for its worker.
        publisher = elsewhere.channel()
        publisher.confirm_delivery()
        for body in bodies:
            publisher.basic_publish("", queue, body)

    def all_have_come():
        for connection in connections:
            connection.process_data_events()
        return sorted(received) == bodies

    wait_until(all_have_come, f"a message for each consumer of {queue}", details=lambda: received)


def test_idle_consumers_find_the_new_leader_although_the_notice_was_lost():
    with NetCluster(3, "warren.workers = 2\n") as cluster, contextlib.ExitStack() as stack:
        connections = [stack.enter_context(cluster.connect("n3")) for _ in range(SEVERAL)]
        for number in range(SEVERAL):
            lose_the_notice_of_a_new_leader(cluster, connections, f"q{number}")
