"""A broken link between two nodes is bridged by a third, on hosts of their own, with and without TLS."""
import contextlib
import os
import re
import time
import urllib.request

import pytest

from certificates import Identity
from doctor import await_finding, problems
from netns import PREFIX, NetCluster, sh
from waiting import wait_until
from warren import Consumer, Publisher, check_deliveries, report_time

pytestmark = pytest.mark.long
TYPES = ("quorum", "classic", "stream")


class SecuredCluster(NetCluster):
    """Each node has its own certificate, and a file of its own with the authorities that it trusts."""

    def prepare(self, stack):
        self.ca = Identity(self.root, "ca")
        self.identities = {n: self.ca.issue(n) for n in self.names()}

    def configure(self, node):
        super().configure(node)
        with open(f"{self.root}/{node}.conf", "a") as f:
            f.write(self.identities[node].options("warren.cluster.tls"))


class KeyedCluster(NetCluster):
    """The cluster secret keys TLS."""

    def configure(self, node):
        super().configure(node)
        with open(f"{self.root}/{node}.conf", "a") as f:
            f.write(f"warren.cluster.tls.auth = secret\nwarren.cluster_secret = {'bridged-' * 4}\n")


def impaired(cluster, node):
    links = cluster.json(node, "cluster_status")["impaired_links"]
    return {(k["node"][:2], k["peer"][:2]): k for k in links}


def await_links(cluster, state, *pairs, nodes=None):
    """Waits until the nodes report exactly these links as impaired, in both directions."""
    wanted = {pair: state for a, b in pairs for pair in ((a, b), (b, a))}
    for node in nodes or cluster.names():
        wait_until(lambda: {pair: k["state"] for pair, k in impaired(cluster, node).items()} == wanted,
                   f"{node} to report {wanted}", details=lambda: str(impaired(cluster, node)))
    return impaired(cluster, "n1")


def is_ready(cluster, node):
    return cluster.ctl(node, "check_ready", check=False).returncode == 0


def metric(cluster, node, name):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{cluster.host(node)}:15692/metrics", timeout=30) as answer:
        return next(float(line.split()[1]) for line in answer.read().decode().splitlines()
                    if line.startswith(f"{name} "))


def declare(cluster, node, queue, kind):
    cluster.declare(node, queue, {"x-queue-type": kind, "x-queue-leader-locator": "client-local"})
    cluster.lead(queue, node)


def declare_on(cluster, node, prefix):
    queues = [f"{prefix}-{kind}" for kind in TYPES]
    for queue, kind in zip(queues, TYPES):
        declare(cluster, node, queue, kind)
    return queues


@contextlib.contextmanager
def publishing(cluster, nodes, queues, **options):
    publishers = [Publisher(cluster, n, q, name=n, **options) for n in nodes for q in queues]
    try:
        for p in publishers:
            p.start()
            p.await_ready()
        yield publishers
    finally:
        for p in publishers:
            p.stop()


def await_new_confirms(publishers):
    goals = [p.next for p in publishers]
    for p, goal in zip(publishers, goals):
        wait_until(lambda: p.confirmed and p.confirmed[-1] >= goal, f"confirms of {p.queue} on {p.node}",
                   details=lambda: repr(p.error))


def read_stream(cluster, node, queue, wanted):
    with cluster.connect(node) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1000)
        missing = set(wanted)
        for method, _, body in channel.consume(queue, arguments={"x-stream-offset": "first"},
                                               inactivity_timeout=30):
            assert method, f"{len(missing)} confirmed messages are not in {queue}"
            name, number, _ = body.split(b":", 2)
            missing.discard((name.decode(), int(number)))
            channel.basic_ack(method.delivery_tag)
            if not missing:
                return


def check_nothing_is_lost(cluster, node, publishers):
    assert all(p.drain() for p in publishers)
    for queue in sorted({p.queue for p in publishers}):
        its = [p for p in publishers if p.queue == queue]
        if queue.endswith("stream"):
            read_stream(cluster, node, queue, {(p.name_tag, n) for p in its for n in p.confirmed})
            continue
        consumer = Consumer(cluster, node, queue)
        consumer.start()
        for p in its:
            consumer.wait_for(p.confirmed, name=p.name_tag)
            assert not check_deliveries(consumer.got, p.confirmed, p.next, name=p.name_tag)
        consumer.stop()


@pytest.mark.parametrize("kind, nodes", [(NetCluster, 3), (SecuredCluster, 5)], ids=["plain-3", "tls-5"])
def test_publishes_go_on_while_one_link_is_cut(kind, nodes):
    with kind(nodes, conf="warren.workers = 2\nprometheus.tcp.port = 15692\n") as cluster:
        for cause, cut in (("timed_out", cluster.cut), ("refused", cluster.reject)):
            queues = declare_on(cluster, "n2", cause)
            with publishing(cluster, cluster.names(), queues, rate=20) as publishers:
                await_new_confirms(publishers)
                start = time.monotonic()
                cut("n2", "n3")
                links = await_links(cluster, "bridged", ("n2", "n3"))
                await_new_confirms(publishers)
                report_time(f"longest wait for an answer, {cause}",
                            max(p.longest_gap(start - 0.2) for p in publishers), 5)
                for link in links.values():
                    assert link["cause"] == cause and link["via"][:2] not in ("n2", "n3"), link
                status = cluster.ctl("n1", "cluster_status").stdout
                assert "From n3@localhost to n2@localhost: bridged by" in status
                assert all(is_ready(cluster, n) for n in cluster.names())
                for n in cluster.names():
                    finding = await_finding(cluster, "cluster_link", n)
                    assert (finding["node"], finding["peer"]) == ("n2@localhost", "n3@localhost")
                    assert (finding["severity"], finding["cause"]) == ("warning", cause)
                for n in ("n2", "n3"):
                    cluster.declare(n, f"declared-{cause}-{n}")

                assert metric(cluster, "n3", "warren_bridged_peers") == 1
                assert metric(cluster, links["n3", "n2"]["via"][:2], "warren_bridge_bytes_total") > 0

                cluster.heal()
                await_links(cluster, "direct")
                await_new_confirms(publishers)
                assert not any(p.nacked for p in publishers)
                wait_until(lambda: not any(metric(cluster, n, "warren_bridge_connections")
                                           for n in cluster.names()), "the bridges to end")
                check_nothing_is_lost(cluster, "n3", publishers)


@pytest.mark.parametrize("kind", [SecuredCluster, KeyedCluster], ids=["certificates", "secret"])
def test_large_messages_cross_a_bridge_also_after_a_restart(kind):
    with kind(3) as cluster:
        declare(cluster, "n2", "large", "classic")
        cluster.cut("n2", "n3")
        cluster.do("kill", "n3")
        cluster.do("start", "n3")
        cluster.do("await", "n3")
        await_links(cluster, "bridged", ("n2", "n3"))
        bodies = [os.urandom(size) for size in (12_000_000, 1, 3_000_000)]
        with cluster.connect("n3") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for body in bodies:
                channel.basic_publish("", "large", body)
            assert [channel.basic_get("large", auto_ack=True)[2] for _ in bodies] == bodies

        cluster.do("kill", "n2")
        cluster.await_log("n3", "node n2@localhost is dead")


def dialled_ports(cluster, node, peer):
    """The local ports of the node's direct connections to the peer, by rising number of bytes sent."""
    listing = sh(f"ip netns exec {PREFIX}{node} ss -HOtni state established dst {cluster.host(peer)}:25672")
    found = re.findall(rf"{cluster.host(node)}:(\d+) .*? bytes_sent:(\d+)", listing)
    return [port for port, _ in sorted(found, key=lambda pair: int(pair[1]))]


@pytest.mark.parametrize("kind", [SecuredCluster, KeyedCluster], ids=["certificates", "secret"])
def test_the_streams_of_all_workers_outlast_a_lost_connection_and_a_bridge(kind):
    """The workers give up their own bulk connections for the bridge, and get them back."""
    workers = {"n1": 1, "n2": 5, "n3": 3}

    class Uneven(kind):
        def configure(self, node):
            self.conf = f"warren.workers = {workers[node]}\n"
            super().configure(node)

    def await_own_connections():
        for node, peer in ("n2", "n3"), ("n3", "n2"):
            wait_until(lambda: len(dialled_ports(cluster, node, peer)) == 1 + 3 * workers[node],  # noqa: B023
                       f"the connections of {node}")

    with Uneven(3) as cluster:
        streams = [f"{number}-stream" for number in range(8)]
        for stream in streams:
            declare(cluster, "n2", stream, "stream")
        with publishing(cluster, ["n3"], streams, rate=3, size=100_000, window=3) as publishers:
            await_own_connections()
            await_new_confirms(publishers)
            lost = dialled_ports(cluster, "n3", "n2")[-3:]
            sh(f"ip netns exec {PREFIX}n2 iptables -w -A INPUT -s {cluster.host('n3')} -p tcp "
               f"-m multiport --sports {','.join(lost)} -j DROP")
            await_new_confirms(publishers)
            cluster.cut("n2", "n3")
            await_links(cluster, "bridged", ("n2", "n3"))
            await_new_confirms(publishers)
            cluster.heal()
            await_links(cluster, "direct")
            await_own_connections()
            await_new_confirms(publishers)
            check_nothing_is_lost(cluster, "n1", publishers)


def test_no_bridge_gets_round_a_refused_certificate():
    """n2 gets a certificate from an authority that only n1 trusts."""
    with SecuredCluster(3) as cluster:
        other = Identity(cluster.root, "other-ca")
        with open(cluster.ca.cert, "rb") as first, open(other.cert, "rb") as second:
            both = other.write("both.pem", first.read() + second.read())
        for node in ("n1", "n2"):
            with open(f"{cluster.root}/{node}.conf", "a") as f:
                f.write(f"warren.cluster.tls.cacertfile = {both}\n")
            cluster.do("kill", node)
            cluster.do("start", node)
            cluster.do("await", node)
            cluster.ctl(node, "await_online_nodes", "3")
        queues = declare_on(cluster, "n2", "refused")
        other.issue("n2")
        cluster.ctl("n2", "reload_certificates")

        cluster.cut("n2", "n3")
        cluster.await_log("n3", "unknown CA")  # The certificate has come through the bridge.
        for is_healed in (False, True):
            if is_healed:
                cluster.heal()
            wait_until(lambda: not is_ready(cluster, "n3"), "n3 to fail its readiness check")
            assert is_ready(cluster, "n1")
            links = impaired(cluster, "n1")
            assert {k["state"] for k in links.values()} == {"broken"}
            assert links["n3", "n2"]["cause"] == "certificate" and "unknown CA" in links["n3", "n2"]["detail"]
            for node in cluster.names():
                finding, = problems(cluster, node)
                assert (finding["check"], finding["cause"]) == ("cluster_link", "certificate")
                assert finding["severity"] == "critical" and "secret" not in finding["fix"]
                assert "last_resort" not in finding
        assert "bridges it" not in cluster.do("logs", "n3").stdout.partition("unknown CA")[2]

        with publishing(cluster, ["n3"], queues, limit=3) as publishers:
            for p in publishers:
                wait_until(lambda: len(p.nacked) + len(p.confirmed) == 3, f"answers from {p.queue}")
            assert any(p.nacked for p in publishers)
