"""No dead letter is lost or doubled when nodes stop, pause or hand over in good order."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from dead_letters import (
    AT_LEAST_ONCE,
    counters,
    declare,
    fill,
    listed,
    publish,
    put_policy,
    ready,
    route_to,
    take_all,
    wait_for_ready,
)
from waiting import wait_until

pytestmark = pytest.mark.long
TTL_S = 2
BACKLOG = 40_000
STRATEGIES = {"default": {}, "at-most-once": {"x-dead-letter-strategy": "at-most-once"},
              "at-least-once": AT_LEAST_ONCE}


def start(cluster, *nodes, env=None):
    for node in nodes:
        cluster.do("start", node, env=env)
    for node in nodes:
        cluster.do("await", node)
    for node in nodes:
        cluster.ctl(node, "-q", "await_online_nodes", cluster.nodes)


def declare_on(cluster, node, name, kind, more=None, **arguments):
    """The queue is led by `node`."""
    with cluster.connect(node) as connection:
        declare(connection.channel(), name, kind, more, **arguments)


def expect(cluster, node, name, count):
    with cluster.connect(node) as connection:
        wait_for_ready(connection.channel(), name, count)


def publish_and_interrupt(cluster, name, interrupt):
    """Publishes ten messages with a TTL through n1. Returns when it has passed."""
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        started = time.monotonic()
        publish(channel, name, *[b"m"] * 10, expiration=str(TTL_S * 1000))
    interrupt()
    return started + TTL_S > time.monotonic(), time.monotonic() + TTL_S


def miss_policy(cluster, name, how):
    """Returns False if the machine was too slow to interrupt the node within the TTL."""
    declare_on(cluster, "n1", name, "classic")
    declare_on(cluster, "n2", f"{name}-dead", "quorum")
    pid = cluster.pid("n1")
    interrupts = {"stop": lambda: cluster.do("stop", "n1"), "pause": lambda: os.kill(pid, signal.SIGSTOP)}
    is_in_time, expired_at = publish_and_interrupt(cluster, name, interrupts[how])
    try:
        put_policy(cluster, "n2", name, route_to(f"{name}-dead"))
        wait_until(lambda: time.monotonic() > expired_at, "the TTL")
    finally:
        if how == "stop":
            start(cluster, "n1")
        else:
            os.kill(pid, signal.SIGCONT)
    return is_in_time


@pytest.mark.parametrize("how", ["stop", "pause"])
def test_a_queue_learns_a_policy_that_it_has_missed_before_it_expires_messages(cluster, how):
    name = next((n for n in (f"missed-{how}-{i}" for i in range(5)) if miss_policy(cluster, n, how)), None)
    assert name, "no attempt could interrupt the node within the TTL"
    expect(cluster, "n2", name, 0)
    assert counters(cluster, "n2", name) == {}
    expect(cluster, "n2", f"{name}-dead", 10)


def test_letters_wait_for_a_target_whose_node_starts_later(cluster):
    declare_on(cluster, "n1", "early", "classic", dead_letter_exchange="", dead_letter_routing_key="late")
    declare_on(cluster, "n3", "late", "classic")
    order = ("n3", "n1", "n2")
    _, expired_at = publish_and_interrupt(cluster, "early", lambda: [cluster.do("stop", n) for n in order])
    wait_until(lambda: time.monotonic() > expired_at, "the TTL")
    try:
        for node in ("n1", "n2"):
            cluster.do("start", node)
        cluster.do("await", "n1")
        expect(cluster, "n1", "early", 0)
        # They wait in their queue, so a restart of its node does not lose them either.
        cluster.do("stop", "n1")
    finally:
        start(cluster, "n1", "n3")
    assert counters(cluster, "n2", "early") == {}
    expect(cluster, "n2", "late", 10)


@pytest.mark.smoke
def test_a_target_that_is_down_holds_up_no_other_and_gets_the_letters_of_a_deleted_source(cluster):
    declare_on(cluster, "n2", "up", "classic")
    declare_on(cluster, "n3", "down", "classic")
    bodies = [b"%d" % i for i in range(10)]
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.exchange_declare("both", "fanout")
        for name in ("up", "down"):
            channel.queue_bind(name, "both")
        declare(channel, "to-both", message_ttl=0, dead_letter_exchange="both")
        declare(channel, "to-one", message_ttl=0, dead_letter_exchange="", dead_letter_routing_key="down")
        cluster.do("stop", "n3")
        try:
            publish(channel, "to-both", *bodies)
            publish(channel, "to-one", b"last")
            wait_for_ready(channel, "up", 10)
            channel.queue_delete("to-one")
        finally:
            start(cluster, "n3")
        wait_until(lambda: listed(cluster, "n1", "down").get("messages") == 11, "the letters")
        assert [body for body in take_all(channel, "down") if body != b"last"] == bodies
        assert take_all(channel, "up") == bodies


def kill_backlog(cluster, name, strategy, source_kind="quorum", target=("n2", "quorum")):
    """Makes a backlog die in a queue that n1 leads. Returns when the first letters have arrived."""
    declare_on(cluster, "n1", name, source_kind, STRATEGIES[strategy])
    declare_on(cluster, target[0], f"{name}-dead", target[1])
    fill(cluster, "n1", name, BACKLOG)
    with cluster.connect("n2") as connection:
        channel = connection.channel()
        put_policy(cluster, "n1", name, {"message-ttl": 0} | route_to(f"{name}-dead"))
        wait_until(lambda: ready(channel, f"{name}-dead") > 0, "the first letters", step_s=0)


def await_letters_gone(cluster, name):
    """The time limit starts again whenever fewer are left, since a backlog takes its time."""
    fewest = float("inf")

    def has_fewer():
        nonlocal fewest
        before, left = fewest, listed(cluster, "n2", name).get("messages_dlx")
        if left is not None:
            fewest = min(fewest, left)
        return fewest < before

    while fewest > 0:
        wait_until(has_fewer, "the letters to leave", details=lambda: f"{fewest} are left")


def expect_backlog(cluster, name, count=BACKLOG, handovers=1):
    """A hand-over that misses its deadline on a busy machine repeats the letters in flight.

    tests/unit/node/cluster/test_leader_changes.c shows that one in time repeats none.
    """
    await_letters_gone(cluster, name)
    wait_until(lambda: listed(cluster, "n2", f"{name}-dead").get("messages", 0) >= count, "the letters")
    assert counters(cluster, "n2", name) == {}
    with cluster.connect("n2") as connection:
        arrived = connection.channel().queue_delete(f"{name}-dead").method.message_count
    assert count <= arrived <= count + (0 if "at-most-once" in name else 1024 * handovers)


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_transfers_of_the_lead_lose_no_letter(cluster, strategy):
    name = f"transfer-{strategy}"
    declare_on(cluster, "n2", f"{name}-dead", "quorum")
    route = {"dead_letter_exchange": "", "dead_letter_routing_key": f"{name}-dead"}
    declare_on(cluster, "n1", name, "quorum", STRATEGIES[strategy], message_ttl=0, **route)

    def transfer():
        for node in ("n2", "n3", "n1") * 6:
            cluster.ctl(node, "transfer_leadership", name, f"{node}@localhost", check=False)

    published = 0
    with ThreadPoolExecutor(1) as pool:
        transfers = pool.submit(transfer)
        while published == 0 or (not transfers.done() and published < 10 * BACKLOG):
            fill(cluster, "n1", name, BACKLOG)
            published += BACKLOG
        transfers.result()
    expect_backlog(cluster, name, published, handovers=18)


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("how", ["drain", "delete_member"])
def test_a_leader_that_an_operator_takes_out_loses_no_letter(cluster, strategy, how):
    name = f"{how}-{strategy}"
    kill_backlog(cluster, name, strategy)
    if how == "drain":
        cluster.ctl("n1", "drain")
        cluster.ctl("n1", "revive")
    else:
        cluster.ctl("n2", "delete_member", name, "n1@localhost")
    expect_backlog(cluster, name)


@pytest.mark.parametrize(
    ("strategy", "source_kind", "stopped"),
    [
        ("default", "classic", "n1"),
        ("default", "quorum", "n3"),
        ("at-most-once", "classic", "n1"),
        ("at-most-once", "quorum", "n1"),
        ("at-least-once", "quorum", "n1"),
        ("at-most-once", "quorum", "n3"),
        ("at-least-once", "quorum", "n3"),
    ],
)
def test_an_orderly_stop_of_the_source_or_the_target_loses_no_letter(
    cluster, strategy, source_kind, stopped
):
    name = f"stop-{strategy}-{source_kind}-{stopped}"
    pid = cluster.pid(stopped)
    kill_backlog(cluster, name, strategy, source_kind, target=("n3", "classic"))
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: cluster.do("pid", stopped, check=False).returncode, "the node to end")
    start(cluster, stopped)
    expect_backlog(cluster, name)
