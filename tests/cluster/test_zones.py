"""With warren.zone, no zone holds a majority of a queue's replicas or of the metadata store's voters."""

import pytest

from doctor import await_no_problems
from netns import NetCluster
from reshaping import CLASSIC, QUORUM, STREAM, STREAM_OF_THREE, at, forget, members, publish, read
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
ZONES = {"a": ("n1", "n2"), "b": ("n3", "n4"), "c": ("n5", "n6")}


class ZonedCluster(NetCluster):
    def configure(self, node):
        super().configure(node)
        (zone,) = [zone for zone, nodes in ZONES.items() if node in nodes]
        with open(f"{self.root}/{node}.conf", "a") as configuration:
            configuration.write(f"\nwarren.zone = {zone}\n")

    def cut_off(self, zone):
        """The zone's nodes go on running, and still reach each other."""
        for inside in ZONES[zone]:
            for outside in set(self.names()) - set(ZONES[zone]):
                self.cut(inside, outside)


def zones_of(c, via="n1"):
    return {zone["name"]: zone for zone in c.json(via, "cluster_map")["zones"]}


def await_zones(c):
    wait_until(lambda: all(node["zone"] for node in c.json("n1", "cluster_map")["nodes"]), "the zones")


def survives_any_zone(c):
    zones = zones_of(c).values()
    return not any(z["loss_stops_replicated"]["count"] or z["loss_stops_metadata"] for z in zones)


def test_six_nodes_in_three_zones_work_with_any_zone_cut_off():
    with ZonedCluster(6) as c:
        await_zones(c)
        for node in ("n1", "n4", "n5"):
            c.declare(node, f"quorum-{node}", QUORUM)
            c.declare(node, f"stream-{node}", STREAM_OF_THREE)
        c.declare("n2", "everywhere", STREAM)
        c.declare("n2", "classic-on-raft", {**CLASSIC, "x-consensus-engine": "raft"})
        replicated = members(c, "n2")
        c.declare("n3", "classic", CLASSIC)
        wait_until(lambda: survives_any_zone(c), "every queue to survive any zone")
        assert list(zones_of(c)) == ["a", "b", "c"]
        assert [q["name"] for q in zones_of(c, "n3")["b"]["loss_stops"]["queues"]] == ["classic"]

        for zone, via in (("a", "n3"), ("b", "n6"), ("c", "n1")):
            c.cut_off(zone)
            for queue in replicated:
                publish(c, via, queue, [zone])
            c.declare(via, f"declared-without-{zone}", QUORUM)
            publish(c, via, f"declared-without-{zone}", [zone])
            c.heal()
            await_no_problems(c, via)
        for queue in replicated:
            is_stream = not queue.startswith(("quorum", "classic"))
            assert read(c, "n5", queue, "c", is_stream) == ["a", "b", "c"], queue

        c.do("kill", "n5")
        assert forget(c, "n1", "n5").returncode == 0
        wait_until(lambda: all("n6" in members(c)[queue] for queue in replicated), "n6 to stand in for n5")
        wait_until(lambda: survives_any_zone(c), "every queue to survive any zone again")


def test_replicas_and_votes_leave_a_zone_that_turns_out_to_hold_a_majority():
    with Cluster(5) as c:
        c.declare("n1", "q", QUORUM)
        c.declare("n1", "s", {**STREAM, "x-initial-cluster-size": 3})
        publish(c, "n1", "q", range(10))
        for number, zone in enumerate("aaabc", start=1):
            node = f"n{number}"
            c.do("stop", node)
            with open(f"{c.root}/{node}.conf", "a") as configuration:
                configuration.write(f"\nwarren.zone = {zone}\n")
            c.do("start", node)
            c.do("await", node)
        await_zones(c)
        wait_until(lambda: survives_any_zone(c), "the zones to be even")
        assert zones_of(c)["a"]["nodes"] == [at("n1"), at("n2"), at("n3")]
        for node in ("n1", "n2", "n3"):
            c.do("kill", node)
        publish(c, "n4", "q", [10])
        publish(c, "n5", "s", [0])
        c.declare("n4", "declared-without-a")
