"""The limit of 10,000 links in a cluster."""
import pytest

import doctor
from http_api import path
from shovels import ShovelSite
from waiting import wait_until
from warren import Cluster

LINKS_MAX = 10000
CLAIMS_AT_ONCE = 128
WORKERS = 2


@pytest.mark.alone
def test_links_beyond_the_limit_wait_and_say_so():
    with Cluster(1, conf=f"warren.workers = {WORKERS}\n") as cluster:
        crowd, other = ShovelSite(cluster, "crowd"), ShovelSite(cluster, "other")
        # These links fail at once and stay down, so they cost no connections.
        value = {"uri": "amqp:///absent", "reconnect-delay": 3600}
        upstream = {"component": "federation-upstream", "value": value}
        exchange = {"type": "topic", "durable": True}
        definitions = {
            "parameters": [upstream | {"name": f"u{i}"} for i in range(100)],
            "exchanges": [exchange | {"name": f"x{i}"} for i in range(250)],
        }
        crowd.api.expect(204, "POST", path("definitions", "crowd"), definitions)
        crowd.policy("^x")

        def links():
            return crowd.api.get("links?columns=node,last_error")

        def owned():
            return sum(link["node"] != "" for link in links())

        wait_until(lambda: owned() >= LINKS_MAX, "the links", limit_s=600, step_s=1)
        wait_until(lambda: any("limit of 10000 links" in link.get("last_error", "") for link in links()))
        assert owned() <= LINKS_MAX + CLAIMS_AT_ONCE * WORKERS
        doctor.await_finding(cluster, "link_down")

        other.shovel("s", src_uri=other.local, src_queue="in", dest_uri=other.local, dest_queue="out")
        other.await_reason("s", "limit of 10000 links")
        crowd.delete("policies", "crowd", "federate")
        wait_until(lambda: len(links()) == 1, "the links to go", limit_s=600, step_s=1)
        other.await_shovel("s")
