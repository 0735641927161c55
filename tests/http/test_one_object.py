"""A request about one object costs what that object does, and gives what the list of all objects has.

Work is counted in steps (node/base/steps.h), which do not depend on the machine or its load.
"""
import contextlib
from urllib.parse import quote

import pytest

import amqp10_client
import raw_client
import stomp_raw
from http_api import Api
from mqtt_raw import Mqtt
from one_object import CONF, Objects, ask, connection_name
from stream_client import StreamClient
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

OTHERS = 1000
PROTOCOLS = {"WARREN_PROTOCOLS": "mqtt stomp"}


def steps_of(cluster, request):
    """They include whatever else the workers did meanwhile."""
    def total():
        answer = ask(cluster, "n1", "longest_turns")
        return sum(row[answer["columns"].index("total_steps")] for row in answer["rows"])

    before = total()
    request()
    return total() - before


def await_fewer_steps(cluster, request, limit, what):
    """The workers' periodic duties add to some of the counts, so the least one is the request's own."""
    counts = []

    def is_below():
        counts.append(steps_of(cluster, request))
        return counts[-1] < limit

    wait_until(is_below, f"{what} to take under {limit} steps", details=lambda: f"it took {min(counts)}")


def test_the_work_does_not_grow_with_the_other_objects():
    with Cluster(1, CONF) as cluster, Objects(cluster) as objects:
        requests = objects.requests()
        alone = {name: min(steps_of(cluster, requests[name]) for _ in range(3)) for name in requests}
        objects.add_others(OTHERS)
        for name, request in requests.items():
            await_fewer_steps(cluster, request, alone[name] + 2 * OTHERS, name)

        api = objects.api
        whole = steps_of(cluster, lambda: api.get("overview"))
        for path in ("overview?columns=queue_totals,object_totals,message_stats", "overview?columns=node"):
            await_fewer_steps(cluster, lambda: api.get(path), whole // 4, path)


@pytest.fixture(scope="module")
def mixed():
    """n1 runs the previous release, and the others run this version."""
    with Cluster(3, CONF, PROTOCOLS | {"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as cluster:
        for node in ("n2", "n3"):
            cluster.do("stop", node)
            cluster.do("start", node, env={"WARREN_BUILD": build})
            cluster.do("await", node)
        yield cluster


def lasting(value):
    """Leaves out what changes by itself between two requests, and the order of lists."""
    if isinstance(value, list):
        return sorted((lasting(item) for item in value), key=repr)
    if not isinstance(value, dict):
        return value
    passing = ("samples", "rate", "avg", "avg_rate", "idle_since", "memory", "product_version")
    return {key: lasting(item) for key, item in sorted(value.items()) if key not in passing}


def has_all_of(new, old):
    """Later versions have more fields."""
    if isinstance(old, dict):
        return all(key in new and has_all_of(new[key], item) for key, item in old.items())
    if isinstance(old, list):
        return len(new) == len(old) and all(any(has_all_of(a, b) for a in new) for b in old)
    return new == old


def await_same_answers(cluster, path):
    answers = []

    def are_same():
        answers[:] = [lasting(Api(cluster, node).get(path)) for node in ("n1", "n2", "n3")]
        return has_all_of(answers[1], answers[0]) and has_all_of(answers[2], answers[0])

    wait_until(are_same, f"the same answer to {path}", details=lambda: "\n".join(map(str, answers)))


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_old_and_new_nodes_give_the_same_answers(mixed, node):
    with Objects(mixed, node) as objects:
        objects.add_others(3)
        for path in objects.routes().values():
            await_same_answers(mixed, path)
        for asked in ("n1", "n3"):
            connection = objects.connect()
            Api(mixed, asked).expect(204, "DELETE", f"connections/{quote(connection_name(connection))}")
            assert connection.recv().name == "connection.close"


def test_a_queue_shows_its_consumers_of_all_protocols_and_nodes(mixed):
    api = Api(mixed, "n2")
    api.put("vhosts/second")
    for vhost, name in (("%2F", "jobs"), ("%2F", "other"), ("second", "jobs")):
        api.put(f"queues/{vhost}/{name}", {"durable": True, "arguments": {"x-single-active-consumer": True}})
    api.put("queues/%2F/log", {"durable": True, "arguments": {"x-queue-type": "stream"}})
    with contextlib.ExitStack() as stack:
        for node in ("n3", "n2", "n1"):
            for vhost, queue in (("/", "jobs"), ("/", "other"), ("second", "jobs")):
                plain = raw_client.login(mixed, node, vhost=vhost)
                stack.callback(plain.drop)
                plain.call(1, "basic.consume", queue=queue)
            stomp = stack.enter_context(stomp_raw.Client(stomp_raw.Tcp(mixed.port(node, "stomp")))).connect()
            stomp.call("SUBSCRIBE", destination="/amq/queue/jobs", id="1")
            amqp10 = stack.enter_context(amqp10_client.Client(mixed.port(node))).open()
            amqp10.begin()
            amqp10.receiver("/queues/jobs")
            stack.enter_context(StreamClient(mixed.port(node, "stream"))).subscribe(1, "log")
            stack.enter_context(Mqtt(mixed.port(node, "mqtt"), node)).subscribe("news", 1)
        every = api.get("consumers/%2F")
        for queue, count in (("jobs", 9), ("log", 3), ("mqtt-subscription-n3qos1", 1)):
            shown = api.get(f"queues/%2F/{queue}")["consumer_details"]
            assert len(shown) == count
            assert lasting(shown) == lasting([row for row in every if row["queue"]["name"] == queue])
        jobs = [row for row in every if row["queue"]["name"] == "jobs"]
        assert sorted(row["activity_status"] for row in jobs) == ["single_active"] + 8 * ["waiting"]
        for row in jobs:
            connection = quote(row["channel_details"]["connection_name"])
            assert lasting(api.get(f"connections/{connection}/consumers")) == lasting([row])


@pytest.mark.parametrize("login", ["guest:guest", "tenant:secret"])
def test_an_overview_without_the_totals_of_vhosts_has_the_same_sums(mixed, login):
    admin, api = Api(mixed, "n2"), Api(mixed, "n2", login)
    admin.request("PUT", "users/tenant", {"password": "secret", "tags": "management"})
    for count, vhost in enumerate(("a", "b", "hidden"), 1):
        admin.request("PUT", f"vhosts/{vhost}", {})
        admin.request("PUT", f"queues/{vhost}/q", {"durable": True})
        for _ in range(count):
            admin.publish("q", "text", vhost)
        if vhost != "hidden":
            admin.request("PUT", f"permissions/{vhost}/tenant", {"configure": "", "write": "", "read": ""})
    columns = ("queue_totals", "message_stats", "object_totals", "uncounted_queues")

    def are_same():
        whole, part = api.get("overview"), api.get(f"overview?columns={','.join(columns)}")
        assert part["queue_totals"]["messages"] >= 3 and "rate" in part["queue_totals"]["messages_details"]
        return part["message_stats"]["publish"] >= 3 and part == {column: whole[column] for column in columns}

    wait_until(are_same, "equal sums")
    assert api.get("overview?columns=vhost_totals.b")["vhost_totals"]["b"]["messages"] >= 2
