"""Upstreams that name one broker share a buffer queue, which stays for as long as one of them needs it."""
import pytest

from http_api import path
from shovels import ShovelSite
from waiting import wait_until
from warren import Cluster

EXCHANGE = "amq.fanout"
BODIES = [b"%d" % i for i in range(20)]


@pytest.fixture
def sites(request, single):
    """Twenty messages wait in the buffer of the upstream `old`, because the downstream queue refuses them."""
    up, down = (ShovelSite(single, f"{side}-{request.node.name[-30:]}") for side in ("up", "down"))
    down.put(path("policies", down.vhost, "full"),
             {"pattern": "^q$", "definition": {"max-length": 0, "overflow": "reject-publish"}})
    down.queue("q", EXCHANGE, kind="classic")
    down.upstream("old", up.uri())
    down.policy(r"^amq\.fanout$")
    down.await_links(1)
    up.publish(EXCHANGE, "", *BODIES)
    yield up, down
    for site in (down, up):
        site.delete("vhosts", site.vhost)


def delete_upstream(down, name):
    down.delete("parameters", "federation-upstream", down.vhost, name)


def expect_all(down, bodies):
    down.delete("policies", down.vhost, "full")
    down.await_ready("q", len(bodies))


@pytest.mark.parametrize("address", ["same", "other"])
def test_the_buffer_goes_with_its_last_upstream(sites, address):
    up, down = sites
    [old_exchange] = up.intermediates()
    down.upstream("new", up.uri() if address == "same" else up.local)
    down.await_links(2)
    delete_upstream(down, "old")
    wait_until(lambda: len(names := up.intermediates()) == 1 and old_exchange not in names)
    expect_all(down, BODIES)
    delete_upstream(down, "new")
    wait_until(lambda: up.names("queues") == [] == up.names("exchanges"))


def test_a_policy_that_changes_to_another_upstream_keeps_the_buffer(sites):
    up, down = sites
    [old_exchange] = up.intermediates()
    down.policy(r"^amq\.fanout$", upstream="old")
    down.upstream("new", up.local)
    down.policy(r"^amq\.fanout$", upstream="new")
    up.publish(EXCHANGE, "", b"meanwhile")
    wait_until(lambda: len(names := up.intermediates()) == 1 and old_exchange not in names)
    expect_all(down, [*BODIES, b"meanwhile"])


@pytest.mark.long
def test_the_buffer_collects_for_an_upstream_that_cannot_log_in_yet(sites):
    up, down = sites
    down.upstream("new", up.uri(login="guest:wrong"))
    delete_upstream(down, "old")
    wait_until(lambda: [b for b in up.api.get(path("bindings", up.vhost)) if b["destination"].endswith(" A")])
    up.publish(EXCHANGE, "", b"meanwhile")
    down.upstream("new", up.uri())
    expect_all(down, [*BODIES, b"meanwhile"])
    wait_until(lambda: len(up.intermediates()) == 1)


def test_a_buffer_of_the_same_name_on_another_broker_keeps_nothing(sites):
    up, down = sites
    with Cluster(1) as other:
        elsewhere = ShovelSite(other, up.vhost)
        down.upstream("new", elsewhere.uri())
        down.await_links(2)
        assert elsewhere.names("queues") == up.names("queues")
        delete_upstream(down, "old")
        wait_until(lambda: up.names("queues") == [] == up.names("exchanges"))
        assert len(elsewhere.names("queues")) == 1


@pytest.mark.long
def test_a_buffer_on_a_node_that_is_down_stays_for_an_upstream_that_has_never_connected(single):
    with Cluster(3) as far:
        up, down = ShovelSite(far, "up"), ShovelSite(single, "down-absent-node")
        down.put(path("policies", down.vhost, "full"),
                 {"pattern": "^q$", "definition": {"max-length": 0, "overflow": "reject-publish"}})
        down.queue("q", EXCHANGE, kind="classic")
        down.upstream("old", up.uri("n1"))
        down.policy(r"^amq\.fanout$")
        down.await_links(1)
        up.publish(EXCHANGE, "", *BODIES)
        [buffer] = up.names("queues")
        far.ctl("n1", "move_queue", buffer, "n3@localhost", "--vhost", up.vhost)
        far.do("stop", "n3")
        down.upstream("new", up.uri("n2", login="guest:wrong"))
        delete_upstream(down, "old")
        wait_until(lambda: up.intermediates() == [])
        assert up.names("queues") == [buffer]
        far.do("start", "n3")
        far.do("await", "n3")
        down.upstream("new", up.uri("n2"))
        expect_all(down, BODIES)
        down.delete("vhosts", down.vhost)
