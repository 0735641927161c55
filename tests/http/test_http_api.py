"""The HTTP API against three nodes. Statuses and shapes are those of RabbitMQ 4.3."""
import base64
import json
import socket

import pika
import pytest

from http_api import Api, path
from waiting import wait_until
from warren import Cluster

DURABLE = {"durable": True}


@pytest.fixture
def api(cluster):
    return Api(cluster)


@pytest.fixture
def vhost(api, request):
    name = request.node.originalname
    api.put(f"vhosts/{name}")
    yield name
    api.expect(204, "DELETE", f"vhosts/{name}")


@pytest.mark.parametrize("target, body, field, value", [
    ("queues/{}/q", DURABLE, "durable", True),
    ("exchanges/{}/x", {"type": "topic"}, "type", "topic"),
    ("policies/{}/p", {"pattern": "^q", "definition": {"max-length": 5}}, "definition", {"max-length": 5}),
    ("operator-policies/{}/p", {"pattern": "q", "definition": {"max-length": 5}}, "apply-to", "all"),
    ("parameters/vhost-limits/{}/limits", {"value": {"max-queues": 5}}, "value", {"max-queues": 5}),
    ("global-parameters/g", {"value": [1, "a"]}, "value", [1, "a"]),
    ("users/u", {"password": "p", "tags": "a,b"}, "tags", ["a", "b"]),
    ("vhosts/v", {"tags": ["a", "b"]}, "tags", ["a", "b"]),
])
def test_an_object_is_created_read_updated_and_deleted(api, vhost, target, body, field, value):
    target = target.format(vhost)
    api.expect(404, "GET", target)
    api.expect(201, "PUT", target, body)
    api.expect(204, "PUT", target, body)
    assert api.get(target)[field] == value
    api.expect(204, "DELETE", target)
    assert api.expect(404, "GET", target) == {"error": "Object Not Found", "reason": "Not Found"}
    api.expect(404, "DELETE", target)


def test_limits_are_set_and_cleared_one_by_one(api, vhost):
    for owner, first in ((f"vhost-limits/{vhost}", "max-queues"), ("user-limits/guest", "max-channels")):
        api.expect(204, "PUT", f"{owner}/{first}", {"value": 70})
        api.expect(204, "PUT", f"{owner}/max-connections", {"value": 80})
        api.expect(400, "PUT", f"{owner}/max-nothing", {"value": 1})
        api.expect(204, "DELETE", f"{owner}/max-connections")
        assert api.get(owner)[0]["value"] == {first: 70}
        api.expect(204, "DELETE", f"{owner}/{first}")
    api.expect(404, "PUT", "vhost-limits/absent/max-queues", {"value": 1})


def test_a_binding_is_found_and_deleted_at_its_location(api, vhost):
    api.put(f"queues/{vhost}/q", DURABLE)
    between = f"bindings/{vhost}/e/amq.headers/q/"
    bodies = [{}, {"routing_key": "a b/~#"}, {"arguments": {"a": 1}}, {"arguments": {"a": 2}}]
    places = [api.request("POST", between + "q", body).headers["Location"] for body in bodies]
    assert api.get(between + places[1])["properties_key"] == "a+b%2F%7E%23"
    api.expect(204, "DELETE", between + places[2])
    api.expect(404, "DELETE", between + places[2])
    assert api.get(between + places[3])["arguments"] == {"a": 2}
    assert sorted(b["source"] for b in api.get(f"queues/{vhost}/q/bindings")) == ["", *["amq.headers"] * 3]


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_messages_are_published_and_taken(cluster, api, vhost, kind):
    api.put(f"queues/{vhost}/q", {**DURABLE, "arguments": {"x-queue-type": kind}, "node": "n2@localhost"})
    assert api.get(f"queues/{vhost}/q")["node"] == "n2@localhost"
    properties = {"delivery_mode": 2, "headers": {"a": [1, "x"]}, "timestamp": 5, "content_type": "t"}
    every_byte = base64.b64encode(bytes(range(256))).decode()
    assert api.publish("q", "grüß\0e", vhost, properties=properties) == {"routed": True}
    api.publish("q", every_byte, vhost, payload_encoding="base64")
    assert api.publish("nowhere", "", vhost) == {"routed": False}

    text, binary = api.take("q", vhost, ackmode="ack_requeue_true")
    assert (text["payload"], text["properties"], text["message_count"]) == ("grüß\0e", properties, 1)
    assert (binary["payload"], binary["payload_encoding"]) == (every_byte, "base64")
    text, binary = api.take("q", vhost, encoding="base64", truncate=10)
    assert text["redelivered"] and binary["payload_bytes"] == 256
    assert base64.b64decode(binary["payload"]) == bytes(range(10))
    assert api.take("q", vhost) == []


def test_a_publish_follows_a_binding_that_was_made_through_another_node(cluster, api, vhost):
    api.put(f"queues/{vhost}/q", DURABLE)
    others = [Api(cluster, node) for node in ("n2", "n3")]
    for i in range(150):
        api.expect(201, "POST", f"bindings/{vhost}/e/amq.direct/q/q", {"routing_key": f"k{i}"})
        message = {"routing_key": f"k{i}", "payload": "", "payload_encoding": "string"}
        assert others[i % 2].request("POST", f"exchanges/{vhost}/amq.direct/publish", message).body == {
            "routed": True}


def test_a_refused_publish_is_an_error(api, vhost):
    api.put(f"queues/{vhost}/q", {"arguments": {"x-max-length": 0, "x-overflow": "reject-publish"}})
    message = {"routing_key": "q", "payload": "", "payload_encoding": "string"}
    refusal = api.expect(400, "POST", f"exchanges/{vhost}/amq.default/publish", message)
    assert refusal["reason"] == "Unable to publish message. Check queue limits."


def test_lists_are_filtered_sorted_and_paged(api, vhost):
    for count, name in enumerate(["a.b", "axb", "c d", "c+d", "e"]):
        api.put(path("queues", vhost, name), DURABLE)
        for _ in range(count):
            api.publish(name, "m", vhost)

    def names(query):
        return [q["name"] for q in api.get(f"queues/{vhost}?{query}")["items"]]

    page = api.get(f"queues/{vhost}?page=2&page_size=2&columns=name,message_stats.publish")
    assert page == {"total_count": 5, "filtered_count": 5, "item_count": 2, "page": 2, "page_size": 2,
                    "page_count": 3, "items": [{"name": "c d", "message_stats": {"publish": 2}},
                                               {"name": "c+d", "message_stats": {"publish": 3}}]}
    assert names("page=1&page_size=2&sort=messages&sort_reverse=true") == ["e", "c+d"]
    assert names("page=1&page_size=1&sort=message_stats.publish&sort_reverse=true") == ["e"]
    assert names("page=1&name=A.B") == ["a.b"]
    assert names("page=1&name=a.b&use_regex=true") == ["a.b", "axb"]
    assert (names("page=1&name=c+d"), names("page=1&name=c%2Bd")) == (["c d"], ["c+d"])
    assert "messages" not in api.get(f"queues/{vhost}?disable_stats=true")[0]
    for query in ("page=9", "page=x", "page=1&page_size=501", "page=1&name=(&use_regex=true"):
        api.expect(400, "GET", f"queues/{vhost}?{query}")


def test_a_page_of_queues_is_filtered_by_type_and_state(api, vhost):
    for kind in ("classic", "quorum", "stream"):
        api.put(path("queues", vhost, kind), {"durable": True, "arguments": {"x-queue-type": kind}})

    def listed(query):
        page = api.get(f"queues/{vhost}?page=1&columns=name&{query}")
        return [q["name"] for q in page["items"]], page["filtered_count"], page["total_count"]

    wait_until(lambda: listed("state=running&type=") == (["classic", "quorum", "stream"], 3, 3))
    assert listed("type=stream") == (["stream"], 1, 3)
    assert listed("type=stream&name=quorum") == listed("state=down") == ([], 0, 3)
    for query in ("type=lazy", "state=idle", "state=running+minority"):
        api.expect(400, "GET", f"queues/{vhost}?page=1&{query}")


def test_connections_of_other_nodes_are_listed_and_closed(cluster, api, vhost):
    connection = cluster.connect("n3", virtual_host=vhost)
    channel = connection.channel()
    channel.queue_declare("q", durable=True)
    channel.basic_consume("q", print, consumer_tag="tag", arguments={"x-consumer-timeout": 77000})
    [listed] = api.get(f"vhosts/{vhost}/connections")
    assert (listed["node"], listed["user"]) == ("n3@localhost", "guest")
    [its_channel] = api.get(path("connections", listed["name"], "channels"))
    for owner in (path("channels", its_channel["name"]), f"queues/{vhost}/q"):
        consumers = api.get(owner)["consumer_details"]
        assert [(c["consumer_tag"], c["consumer_timeout"]) for c in consumers] == [("tag", 77000)]
    totals = api.get("overview")["object_totals"]
    assert (totals["connections"], totals["channels"], totals["consumers"]) == (1, 1, 1)
    api.expect(204, "DELETE", path("connections", listed["name"]), headers={"X-Reason": "go away"})
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="go away"):
        connection.sleep(30)


def test_rates_follow_the_traffic(api, vhost):
    api.put(f"queues/{vhost}/q", DURABLE)

    def has_rates():
        api.publish("q", "m", vhost)
        owners = ("overview", f"queues/{vhost}/q", f"vhosts/{vhost}")
        return all(api.get(owner)["message_stats"]["publish_details"]["rate"] > 0 for owner in owners)

    wait_until(has_rates, step_s=0.2)


@pytest.mark.parametrize("marks", [1, 2])
def test_a_body_may_begin_with_byte_order_marks(api, vhost, marks):
    api.expect(201, "PUT", f"queues/{vhost}/q", ("\ufeff" * marks + '{"durable": true}').encode())
    assert api.get(f"queues/{vhost}/q")["durable"]


def test_definitions_have_a_tag_and_can_be_uploaded_as_a_form(api, vhost):
    first = api.request("GET", f"definitions/{vhost}")
    unchanged = {"If-None-Match": first.headers["ETag"]}
    api.expect(304, "GET", f"definitions/{vhost}", headers=unchanged)
    text = json.dumps({"queues": [{"name": "q", "durable": True, "auto_delete": False, "arguments": {}}]})
    form = ('--cut\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n'
            f"\ufeff{text}\r\n--cut--\r\n")
    api.expect(204, "POST", f"definitions/{vhost}", form.encode(),
               {"Content-Type": "multipart/form-data; boundary=cut"})
    changed = api.expect(200, "GET", f"definitions/{vhost}", headers=unchanged)
    assert [q["name"] for q in changed["queues"]] == ["q"]


@pytest.mark.parametrize("body, cause", [
    (b"{", "not JSON"), (b"[]", "must be a JSON object"), (b'{"a": "\xff"}', "not JSON"),
    (b'{"a":' * 100 + b"1" + b"}" * 100, "nested"), (b"[" * 100000, "nested"), (b" " * 20000001, "limit"),
    (b'{"durable": 5}', "durable"),
    (b'{"durable": true, "arguments": {"x-max-length": "a"}}', "x-max-length"),
], ids=lambda value: value if isinstance(value, str) else len(value))
def test_a_bad_body_is_refused_with_its_cause(api, body, cause):
    assert cause in api.expect(400, "PUT", "queues/%2F/bad", body)["reason"]
    api.expect(404, "GET", "queues/%2F/bad")


def test_bad_requests_harm_no_other(cluster, api):
    for target in ("queues/%2F/%ff", "queues/%2F%00/a", "queues?name=%ff"):
        api.expect(400, "GET", target)
    api.expect(404, "GET", "a/" * 50)
    api.expect(405, "POST", "overview")
    assert api.request("GET", "nodes/" + "x" * 20000).status == 404
    login = "Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n"
    for text in ("\0\1\2\r\n\r\n", "GET /api/overview HTTP/1.1\r\nHost: a\r\n" + login + "\r\n",
                 "PUT /api/vhosts/cut HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n" + login + "\r\n{"):
        for _ in range(20):
            with socket.create_connection(("127.0.0.1", api.port)) as client:
                client.sendall(text.encode())
    api.expect(404, "GET", "vhosts/cut")


def test_a_password_may_hold_any_character(cluster, api):
    password = "a:%ü" + "x" * 512
    api.put("users/odd", {"password": password, "tags": ["management", "protected"]})
    assert Api(cluster, login=f"odd:{password}").get("whoami")["name"] == "odd"
    Api(cluster, login="odd:a").expect(401, "GET", "whoami")
    api.expect(400, "DELETE", "users/odd")
    api.expect(400, "PUT", "users/odd", {"tags": ""})
    cluster.ctl("n1", "delete_user", "odd")


@pytest.mark.parametrize("headers", [{"Origin": "http://other.example"}, {"Origin": "null"},
                                     {"Sec-Fetch-Site": "same-site"}])
def test_another_origin_changes_nothing(api, headers):
    answer = api.request("POST", "definitions", {"vhosts": [{"name": "forged"}]}, headers)
    assert answer.status == 403 and "Access-Control-Allow-Origin" not in answer.headers
    api.expect(404, "GET", "vhosts/forged")


def test_a_prefix_and_an_allowed_origin_are_honoured():
    origin = "http://tools.example"
    with Cluster(1, f"management.path_prefix = /a/b\nmanagement.cors.allow_origins.1 = {origin}\n") as node:
        answer = Api(node).request("PUT", "/a/b/api/vhosts/v", headers={"Origin": origin})
        assert (answer.status, answer.headers["Access-Control-Allow-Origin"]) == (201, origin)
        Api(node).expect(404, "GET", "overview")


@pytest.mark.long
def test_health_checks_and_listings_tell_of_failures():
    with Cluster(3) as cluster:
        api, nobody = Api(cluster), Api(cluster, login=None)
        api.put("queues/%2F/q", DURABLE)
        assert nobody.get("health/checks/ready-to-serve-clients") == {"status": "ok"}
        assert api.expect(503, "GET", "health/checks/protocol-listener/amqp,mqtt")["missing"] == ["mqtt"]
        cluster.ctl("n2", "set_vm_memory_high_watermark", "absolute", "1")
        wait_until(lambda: api.request("GET", "health/checks/alarms").status == 503)
        alarms = api.request("GET", "health/checks/alarms").body["alarms"]
        assert alarms == [{"node": "n2@localhost", "resource": "memory"}]
        api.get("health/checks/local-alarms")
        Api(cluster, "n2").expect(503, "GET", "health/checks/local-alarms")

        cluster.do("kill", "n2")
        wait_until(lambda: api.request("GET", "health/checks/node-is-quorum-critical").status == 503)
        cluster.do("kill", "n3")
        assert "Nothing was changed" in api.expect(503, "PUT", "vhosts/v")["reason"]
        for target in ("queues", "overview"):
            answer = api.request("GET", target)
            assert answer.status == 200
            missing = answer.headers["X-Warren-Missing-Nodes"].split(", ")
            assert sorted(missing) == ["n2@localhost", "n3@localhost"]
        assert [n["running"] for n in api.get("nodes")] == [True, False, False]
        nobody.expect(503, "GET", "health/checks/ready-to-serve-clients")
        nobody.get("health/checks/is-in-service")
