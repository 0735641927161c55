"""Random vhosts, their state, and the state that the rows of a dry run announce.

A vhost is a dict of objects by (section, name, detail), which is how a plan's rows name them.
"""
import contextlib
import copy
import re
from dataclasses import dataclass

import pika

from http_api import Api, path

QUEUES, EXCHANGES, STREAM = ["a1", "a2", "b1", "b2"], ["a1", "ax", "bx"], "alog"
SECTIONS = ("exchanges", "topic_permissions", "policies", "parameters", "queues", "bindings")


def key_of(section, entry):
    if section == "bindings":
        return (section, f"{entry['source']} -> {entry['destination']}",
                f"to the {entry['destination_type']}, key '{entry['routing_key']}'")
    if section == "topic_permissions":
        return section, entry["user"], f"exchange '{entry['exchange']}'"
    return section, entry["name"], ""


def key_of_row(row):
    has_detail = row["kind"] in ("bindings", "topic_permissions")
    return row["kind"], row["name"], row["detail"].split(";")[0] if has_detail else ""


def random_policy(rng, number, more_definitions):
    """No two have the same priority, since RabbitMQ does not say which would win."""
    definitions = [{"max-length": rng.randint(1, 5)}, {"max-length": 100}, *more_definitions]
    return {"pattern": rng.choice(["", "^a", "^b", "1$"]), "priority": 10 * rng.randint(0, 2) + number,
            "apply-to": rng.choice(["all", "queues"]), "definition": rng.choice(definitions)}


def candidates(rng, has_mirroring):
    """Yields the chance that each object exists, its section and its entry."""
    for name in EXCHANGES:
        yield 0.9, "exchanges", {"name": name, "type": rng.choice(["topic", "fanout"]), "durable": True,
                                 "auto_delete": rng.random() < 0.7, "internal": False, "arguments": {}}
        yield 0.4, "topic_permissions", {"user": "guest", "exchange": name, "write": ".*", "read": ".*"}
        for kind, names in (("queue", [*QUEUES, STREAM]), ("exchange", EXCHANGES)):
            for destination in names:
                yield 0.2, "bindings", {"source": name, "destination": destination, "destination_type": kind,
                                        "routing_key": "k", "arguments": {}}
    for name in [*QUEUES, STREAM]:
        arguments = {"x-queue-type": "stream" if name == STREAM else rng.choice(["classic", "quorum"])}
        if name != STREAM and rng.random() < 0.2:
            arguments["x-max-length"] = 4
        yield 0.85, "queues", {"name": name, "durable": True, "auto_delete": False, "arguments": arguments}
    more = [{"max-length": 3, "overflow": "reject-publish"}] + [{"ha-mode": "all"}] * 2 * has_mirroring
    for number in range(3):
        yield 0.6, "policies", {"name": f"p{number}", **random_policy(rng, number, more)}
    yield 0.3, "parameters", {"name": "cap", "component": "operator_policy",
                              "value": random_policy(rng, 0, []) | {"apply-to": "queues"}}


def random_vhost(rng, like=None, has_mirroring=False):
    """About half of the objects are as in the vhost `like`."""
    objects = {}
    for chance, section, entry in candidates(rng, has_mirroring):
        key = key_of(section, entry)
        if like is not None and rng.random() < 0.5:
            objects |= {key: like[key]} if key in like else {}
        elif rng.random() < chance:
            objects[key] = entry

    def has_its_ends(entry):
        ends = [("exchanges", entry.get("source", entry.get("exchange"))),
                (f"{entry.get('destination_type')}s", entry.get("destination"))]
        return all(name is None or (section, name, "") in objects for section, name in ends)

    return {key: entry for key, entry in objects.items() if has_its_ends(entry)}


def document_of(vhost, objects):
    return {section: [entry | {"vhost": vhost} for key, entry in objects.items() if key[0] == section]
            for section in SECTIONS}


def names_in(objects, section):
    return [key[1] for key in objects if key[0] == section]


def create(broker, vhost, objects, rng, label):
    """Makes the vhost anew, and gives its queues backlogs. Returns how much was published to each."""
    api, published = Api(broker), {}
    api.request("DELETE", path("vhosts", vhost))
    api.put(path("vhosts", vhost), {"default_queue_type": "classic"})
    document = document_of(vhost, objects)
    # RabbitMQ would import topic permissions before their exchanges.
    for part in (document | {"topic_permissions": []}, {"topic_permissions": document["topic_permissions"]}):
        api.expect(204, "POST", "definitions", part)
    with broker.connect("n1", virtual_host=vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in names_in(objects, "queues"):
            published[queue] = rng.choice([0, 2, 6, 8])
            for number in range(published[queue]):
                with contextlib.suppress(pika.exceptions.NackError):
                    channel.basic_publish("", queue, f"{label}{number}")
    return published


@dataclass
class State:
    objects: dict
    messages: dict  # By queue, their bodies. Those of a stream are only counted.
    paused: set
    policies: dict  # By (section, name), the names of the policy and the operator policy.


def objects_of(broker, vhost):
    exported = Api(broker).get("definitions")
    return {key_of(section, entry): entry for section in SECTIONS for entry in exported[section]
            if entry["vhost"] == vhost}


def state_of(cluster, vhost):
    state = State(objects_of(cluster, vhost), {}, set(), {})
    columns = ["name", "messages", "paused", "policy", "operator_policy"]
    for queue in cluster.json("n1", "list_queues", "-p", vhost, *columns):
        name = queue["name"]
        state.messages[name] = [None] * queue["messages"]
        if name != STREAM and queue["messages"]:
            page = cluster.json("n1", "browse", "-p", vhost, name, "--limit", "100")
            state.messages[name] = [message["payload"] for message in page["messages"]]
        state.paused |= {name} if queue["paused"] is True else set()
        state.policies["queues", name] = [queue["policy"], queue["operator_policy"]]
    for exchange in Api(cluster).get(path("exchanges", vhost)):
        if exchange["name"] in EXCHANGES:
            state.policies["exchanges", exchange["name"]] = [exchange.get("policy") or "", ""]
    return state


def announced(before, rows, origin):
    """The state after the rows, which take objects and messages from `origin`.

    It has the policies only of the queues and exchanges that stay.
    """
    state = copy.deepcopy(before)
    for row in rows:
        kind, name, action, count = row["kind"], row["name"], row["action"], row["messages"] or 0
        if kind == "backlog":
            assert 0 < count <= len(state.messages[name]), row
            del state.messages[name][:count]
        elif action == "change" and (key := (kind.replace("_policy", "s"), name)) in state.policies:
            for operator, policy in re.findall(r"(operator )?policy (?:'(\w+)' )?applies", row["detail"]):
                state.policies[key][bool(operator)] = policy
        elif action == "delete":
            del state.objects[key_of_row(row)]
        elif kind in SECTIONS and action in ("create", "replace", "overwrite"):
            assert (key_of_row(row) in state.objects) == (action != "create"), row
            state.objects[key_of_row(row)] = origin.objects[key_of_row(row)]
            state.policies.pop((kind, name), None)
            state.paused -= {name} if kind == "queues" else set()
        if kind == "queues" and action in ("create", "replace", "fill"):
            assert not state.messages.get(name) and count == len(origin.messages.get(name, [])), row
            state.messages[name] = list(origin.messages.get(name, []))
    state.paused |= {row["name"] for row in rows if row["action"] == "pause"}
    return state


def differences(expected, found):
    """Those between an announced state and a real one, as (key, expected, found)."""
    pairs = [(expected.objects, found.objects), (expected.messages, found.messages),
             ({"paused": expected.paused}, {"paused": found.paused}),
             (expected.policies, {key: found.policies.get(key) for key in expected.policies})]
    return [(key, a.get(key), b.get(key)) for a, b in pairs for key in a | b if a.get(key) != b.get(key)]
