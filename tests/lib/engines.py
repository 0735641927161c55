"""Choosing a queue's consensus engine, and waiting until it runs on it."""
import json

from http_api import Api, path
from waiting import wait_until

CLASSIC = {"x-queue-type": "classic"}


def set_engine(cluster, queue, engine, node="n1", **more):
    """A policy with the queue's name that matches only that queue. More keys are given with underscores."""
    definition = {"consensus-engine": engine, **{key.replace("_", "-"): value for key, value in more.items()}}
    cluster.ctl(node, "set_policy", queue, f"^{queue}$", json.dumps(definition),
                "--apply-to", "classic_queues")


def placement(cluster, queue, node="n1"):
    """The engine, and the sorted short names of the members."""
    found = Api(cluster, node).get(path("queues", "/", queue) + "?columns=engine,members")
    return found["engine"], sorted(member.split("@")[0] for member in found["members"])


def await_raft(cluster, queue, replicas=3, node="n1"):
    def all_vote():
        if placement(cluster, queue, node)[0] != "raft":
            return False
        answer = Api(cluster, node).request("GET", path("queues", "quorum", "/", queue, "status"))
        return answer.status == 200 and [row["Membership"] for row in answer.body] == ["voter"] * replicas

    wait_until(all_vote, f"{replicas} voters of {queue}")


def await_solo(cluster, queue, node="n1"):
    """Returns the queue's node."""
    def members_on_solo():
        engine, members = placement(cluster, queue, node)
        return engine == "solo" and members

    (home,) = wait_until(members_on_solo, f"{queue} on solo")
    return home
