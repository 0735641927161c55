"""Federation in both directions between three nodes and another broker, while nodes of both are killed.

The other broker is one Warren node. To use a running RabbitMQ with the federation and management plugins, set
FEDERATION_PEER to its AMQP and HTTP ports on 127.0.0.1, such as "5672,15672", and FEDERATION_PEER_KILL and
FEDERATION_PEER_START to shell commands that kill and start it. Give it a cluster name first, because
without one it looks up its host name for every federated message.
"""
import os
import time

import pytest

from federation import Site
from http_api import path
from outside_broker import OutsideBroker
from waiting import wait_until
from warren import Cluster, Consumer, Publisher, log_phrase, report_time

pytestmark = pytest.mark.long
NODES = ["n1", "n2", "n3"]


@pytest.fixture(scope="module")
def peer():
    if "FEDERATION_PEER" in os.environ:
        yield OutsideBroker("FEDERATION_PEER", "federation-links")
    else:
        with Cluster(1, conf="cluster_name = peer\n") as running:
            yield running


@pytest.fixture
def sites(request, cluster, peer):
    made = [Site(broker, request.node.name[5:30]) for broker in (cluster, peer)]
    yield made
    for site in made:
        site.api.request("DELETE", path("vhosts", site.vhost))


class ExchangePublisher(Publisher):
    """Publishes to the exchange "x", with the queue's name as the routing key."""

    def begin(self):
        publish = self.channel.basic_publish
        self.channel.basic_publish = lambda _, *rest: publish("x", *rest)
        super().begin()


def owner_of(link):
    return link["node"].split("@")[0]


def other_than(*nodes):
    return next(node for node in NODES if node not in nodes)


def restart(broker, node):
    broker.do("start", node)
    broker.do("await", node)


def await_one_consumer_each(site):
    """The upstream's own view of how many copies of each exchange link run."""
    buffers = site.names("queues")
    wait_until(lambda: all(site.consumers(buffer) == 1 for buffer in buffers), "one consumer of each buffer")
    return buffers


class Flows:
    """A federated exchange and a federated queue in each direction. Flow NAME ends in the queue NAME."""

    def __init__(self, ours, theirs):
        self.ends = {
            "x-in": (theirs, ours),
            "q-in": (theirs, ours),
            "x-out": (ours, theirs),
            "q-out": (ours, theirs),
        }
        self.confirmed = {name: [] for name in self.ends}
        self.received = {name: set() for name in self.ends}
        self.next = dict.fromkeys(self.ends, 0)
        for name, (source, target) in self.ends.items():
            target.exchange("x")
            target.queue(name, "x" if name[0] == "x" else None, name, delivery_limit=-1)
        for site, uris, suffix in ((ours, theirs.uri(), "in"), (theirs, [ours.uri(n) for n in NODES], "out")):
            # RabbitMQ deletes a buffer queue whenever its link stops in good order, unless it is told not to.
            site.upstream("u", uris, queue_type="quorum", prefetch_count=50, resource_cleanup_mode="never")
            site.policy(f"^(x|q-{suffix})$", "all")
        for site in (ours, theirs):
            site.await_links(2)

    def start(self, node):
        """Clients of the cluster use this node. The peer has only n1."""
        self.clients = {}
        for name, (source, target) in self.ends.items():
            from_node, to_node = ("n1", node) if name.endswith("in") else (node, "n1")
            kind = ExchangePublisher if name[0] == "x" else Publisher
            self.clients[name] = (
                kind(source, from_node, name, rate=100, start=self.next[name]),
                Consumer(target, to_node, name, prefetch=50),
            )
            for client in self.clients[name]:
                client.start()
                client.await_ready()
        self.await_progress()

    def await_progress(self):
        """Messages that are published from now on arrive in every flow."""
        marks = {name: publisher.next for name, (publisher, _) in self.clients.items()}
        for name, (_, consumer) in self.clients.items():
            wait_until(
                lambda: any(n > marks[name] + 10 for _, n, _ in consumer.got[-100:]),
                f"progress of {name}",
                details=lambda: [site.links() for site in self.ends[name]],
            )

    def stop(self):
        for name, (publisher, consumer) in self.clients.items():
            publisher.drain()
            publisher.stop()
            consumer.stop()
            self.confirmed[name] += publisher.confirmed
            self.received[name].update(n for _, n, _ in consumer.got)
            self.next[name] = publisher.next

    def check(self):
        for name, (_, target) in self.ends.items():
            consumer = Consumer(target, "n1", name)
            consumer.start()
            consumer.await_ready()
            consumer.wait_for(set(self.confirmed[name]) - self.received[name])
            consumer.stop()
            assert self.confirmed[name] and self.received[name] <= set(range(self.next[name]))


def test_kills_on_either_side_lose_nothing_and_leave_one_copy_of_each_link(cluster, peer, sites):
    ours, theirs = sites
    flows = Flows(ours, theirs)
    for kind in ("exchange", "queue"):
        [link] = [link for link in ours.await_links(2) if link["type"] == kind]
        victim = owner_of(link)
        flows.start(other_than(victim))
        cluster.do("kill", victim)
        killed_at = time.monotonic()
        ours.await_links(2, other_than(victim), lambda k: k["status"] == "running" and owner_of(k) != victim)
        report_time(f"the {kind} link runs on another node", time.monotonic() - killed_at, 2)
        flows.await_progress()
        restart(cluster, victim)
        flows.stop()

    flows.start("n1")
    peer.do("kill", "n1")
    ours.await_links(2, check=lambda link: "last_error" in link)
    flows.stop()
    restart(peer, "n1")

    flows.start("n1")
    for node in NODES:
        cluster.do("kill", node)
    flows.stop()
    for node in NODES:
        cluster.do("start", node)
    for node in NODES:
        cluster.do("await", node)
    flows.start("n2")
    flows.stop()

    flows.check()
    for site, queue in ((ours, "q-out"), (theirs, "q-in")):
        site.await_links(2)
        assert len(await_one_consumer_each(site)) == 1
        wait_until(
            lambda: site.consumers(queue) == 0,
            "the queue link to stop pulling",
            details=lambda: [(s.links(), s.api.get(path("consumers", s.vhost))) for s in sites],
        )


def federate_many(ours, theirs, count=8):
    for i in range(count):
        ours.exchange(f"x{i}")
    ours.exchange("x")
    ours.queue("q", "x")
    ours.upstream("u", theirs.uri())
    ours.policy("^x")
    return ours.await_links(count + 1)


@pytest.mark.smoke
def test_a_rolling_restart_moves_every_link_and_repeats_no_message(cluster, sites):
    ours, theirs = sites
    count = len(federate_many(ours, theirs))
    publisher = ExchangePublisher(theirs, "n1", "k", rate=200)
    publisher.start()
    for node in NODES:
        cluster.ctl(node, "drain")
        ours.await_links(count, other_than(node), lambda k: k["status"] == "running" and owner_of(k) != node)
        cluster.do("stop", node)
        restart(cluster, node)
    assert publisher.drain()
    publisher.stop()
    consumer = Consumer(ours, "n1", "q")
    consumer.start()
    consumer.wait_for(publisher.confirmed)
    consumer.stop()
    ours.await_links(count)
    assert len(await_one_consumer_each(theirs)) == count
    # A link that needs more than a second to settle, as on a slow machine, leaves the rest to be sent again.
    if not any(
        log_phrase("did not finish its messages") in cluster.do("logs", node).stdout for node in NODES
    ):
        assert [n for _, n, _ in consumer.got] == publisher.confirmed


def test_an_owner_that_is_cut_off_stops_and_one_that_was_paused_gives_way(cluster, sites):
    ours, theirs = sites
    [link] = federate_many(ours, theirs, 0)
    [buffer] = theirs.names("queues")
    owner = owner_of(link)
    others = [node for node in NODES if node != owner]

    for node in others:
        cluster.do("pause", node)
    try:
        wait_until(lambda: theirs.consumers(buffer) == 0, "the link to stop without a majority")
    finally:
        for node in others:
            cluster.do("resume", node)
    [link] = ours.await_links(1)

    owner = owner_of(link)
    cluster.do("pause", owner)
    try:
        wait_until(lambda: theirs.consumers(buffer) == 2, "another node to take the link")
    finally:
        cluster.do("resume", owner)
    cluster.await_log(owner, "because it was taken from this node")
    await_one_consumer_each(theirs)
    [moved] = ours.await_links(1)
    assert moved["epoch"] > link["epoch"]
    theirs.publish("x", "k", b"after")
    assert ours.bodies("q", b"after") == [b"after"]


def test_links_run_only_where_their_plugin_does_and_are_cleaned_up_after_the_owner_died(cluster, sites):
    ours, theirs = sites
    count = len(federate_many(ours, theirs))
    try:
        for node in ("n1", "n2"):
            cluster.ctl(node, "disable", "rabbitmq_exchange_federation")
        ours.await_links(count, "n3", lambda k: k["status"] == "running" and owner_of(k) == "n3")
        cluster.do("kill", "n3")
        wait_until(
            lambda: {k["last_error"] for k in cluster.json("n2", "list_links", "last_error")}
            == {"no node has taken the link, and its plugin is disabled on this node"}
        )
        ours.delete("policies", ours.vhost, "federate")
        assert len(theirs.names("queues")) == count
    finally:
        for node in ("n1", "n2"):
            cluster.ctl(node, "enable", "rabbitmq_federation_management")
    wait_until(lambda: theirs.names("queues") == [], "the buffers to go")
    restart(cluster, "n3")


def test_a_decommissioned_node_hands_over_its_links(cluster, sites):
    """It is the last to use the shared cluster, which it leaves with two nodes."""
    ours, theirs = sites
    links = federate_many(ours, theirs)
    ours.delete("queues", ours.vhost, "q")
    leaving = next(owner_of(link) for link in links if owner_of(link) != "n1")
    cluster.ctl("n1", "decommission", f"{leaving}@localhost")
    ours.await_links(len(links), check=lambda k: k["status"] == "running" and owner_of(k) != leaving)
    assert len(await_one_consumer_each(theirs)) == len(links)
