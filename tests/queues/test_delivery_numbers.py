"""A new leader skips delivery numbers in its log. No consumer on another node may notice."""
import pytest

from injection import needs_strace, slow_syncs
from shovels import ShovelSite
from stomp_raw import PROTOCOLS, Client
from waiting import wait_until
from warren import Cluster

pytestmark = needs_strace
NODES = ("n1", "n2", "n3")
BODIES = [b"%d" % number for number in range(400)]
SYNC_S = 0.02  # A leader delivers early only if its consumers are faster than its disk.


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, env=PROTOCOLS) as running:
        yield running


def restart(cluster, node):
    cluster.do("start", node)
    cluster.do("await", node)


def start_shovel(source, target, queue, protocol):
    source.queue(queue)
    target.shovel(queue, src_prefetch_count=5, **source.side("src", protocol, queue, is_local=True),
                  **target.side("dest", protocol, queue, is_local=True))
    return target.await_shovel(queue)["node"]


def start_federation(source, target, queue, _):
    source.queue(queue)
    target.upstream(queue, source.local, prefetch_count=5)
    target.policy(f"^{queue}$", "queues", upstream=queue)
    return target.await_links(1)[0]["node"]


@pytest.mark.parametrize("start, protocol",
                         [(start_shovel, "local"), (start_shovel, "amqp091"), (start_federation, None)])
def test_a_link_goes_on_when_the_leader_of_its_source_is_killed(cluster, start, protocol):
    queue = f"{start.__name__}-{protocol}"
    source, target = ShovelSite(cluster, "/"), ShovelSite(cluster, queue)
    target.queue(queue)
    owner = start(source, target, queue, protocol).split("@")[0]
    leader = next(node for node in NODES if node != owner)
    cluster.lead(queue, leader)
    pid, received = cluster.pid(owner), set()
    with target.connect(owner) as connection:
        channel = connection.channel()
        channel.basic_consume(queue, lambda _, method, properties, body: received.add(body), auto_ack=True)

        def has_received(count):
            connection.process_data_events(0.01)
            return len(received) >= count

        with slow_syncs(cluster, [node for node in NODES if node != owner], SYNC_S):
            source.fill(queue, BODIES)
            wait_until(lambda: has_received(60), "the first messages", step_s=0.001)
            cluster.do("kill", leader)
        try:
            wait_until(lambda: has_received(len(BODIES)), "all messages", step_s=0.001)
        finally:
            restart(cluster, leader)
    assert received == set(BODIES) and cluster.pid(owner) == pid
    wait_until(lambda: cluster.queue_row(owner, queue, "messages")["messages"] == 0, "the acknowledgements")
    target.delete("vhosts", target.vhost)  # Its link would connect to the next test's "/".


def test_a_stomp_consumer_still_gets_messages_during_an_alarm_after_an_election(cluster):
    site = ShovelSite(cluster, "/")
    site.queue("stomp")
    cluster.lead("stomp", "n1")
    site.fill("stomp", BODIES)
    received, numbers = set(), []
    with Client(cluster.port("n2", "stomp")).connect() as client:
        client.call("SUBSCRIBE", destination="/amq/queue/stomp", id=1, ack="client", prefetch_count=1)

        def take_until(count):
            while len(received) < count:
                message = client.expect("MESSAGE")
                client.send("ACK", id=message.headers["ack"])
                received.add(message.body)
                numbers.append(int(message.headers["ack"].split("@@")[-1]))

        with slow_syncs(cluster, NODES, SYNC_S):
            take_until(100)
            cluster.do("kill", "n1")
        take_until(200)
        assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))
        cluster.ctl("n2", "set_vm_memory_high_watermark", "0")
        take_until(len(BODIES))
