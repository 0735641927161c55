"""The routes below /api/stream. test_http_fields.py compares their fields with RabbitMQ's.

Clients use n2, and requests go to another node.
"""
import itertools

import pytest

from http_api import Api, path
from metrics import Scrape
from stream_client import Chunk, Code, ConsumerUpdate
from stream_testing import connect, new_stream
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}
numbers = itertools.count()


@pytest.fixture
def api(cluster):
    return Api(cluster, "n1")


@pytest.fixture
def vhost(cluster, api):
    name = f"streams-{next(numbers)}"
    api.put(f"vhosts/{name}")
    yield name
    api.expect(204, "DELETE", f"vhosts/{name}")


@pytest.fixture
def client(cluster, vhost):
    with connect(cluster, "n2", vhost=vhost) as connected:
        yield connected


def name_of(client):
    return "{}:{} -> {}:{}".format(*client.socket.getsockname(), *client.socket.getpeername())


def known_stream(api, vhost, client, arguments=None):
    stream = new_stream(client, arguments)
    return stream


def values(api, target, field):
    return [row[field] for row in api.get(f"stream/{target}")]


def test_publishers_and_consumers_are_found_by_vhost_stream_and_connection(cluster, api, vhost, client):
    first, second = known_stream(api, vhost, client), f"other/{vhost}"
    with connect(cluster, "n3", vhost=vhost) as other:
        assert other.create(second) == other.declare_publisher(7, second, "named") == Code.OK
        other.write(7, 1, [b"a", b"b"])
        assert other.subscribe(8, second, credit=0) == client.subscribe(9, first) == Code.OK
        for kind, field, mine, theirs in (("publishers", "publisher_id", 0, 7),
                                          ("consumers", "subscription_id", 9, 8)):
            assert sorted(values(api, f"{kind}/{vhost}", field)) == sorted([mine, theirs])
            assert values(api, path(kind, vhost, second), field) == [theirs]
            assert values(api, path("connections", vhost, name_of(client), kind), field) == [mine]
            assert values(api, f"{kind}/%2F", field) == []
        assert api.get("stream/" + path("publishers", vhost, second)) == [{
            "publisher_id": 7, "reference": "named", "published": 2, "confirmed": 2, "errored": 0,
            "queue": {"name": second, "vhost": vhost},
            "connection_details": {"name": name_of(other), "node": "n3@localhost", "user": "guest",
                                   "peer_host": "127.0.0.1", "peer_port": other.socket.getsockname()[1]}}]


def test_what_a_path_names_must_exist(cluster, api, vhost, client):
    with cluster.connect("n2", virtual_host=vhost) as amqp:
        amqp.channel().queue_declare("queue", durable=True)
        [not_stream] = {c["name"] for c in api.get(f"vhosts/{vhost}/connections")} - {name_of(client)}
        for wrong in (path("connections", "/", name_of(client)), path("connections", vhost, not_stream)):
            for method, rest in (("GET", ""), ("GET", "/publishers"), ("GET", "/consumers"), ("DELETE", "")):
                api.expect(404, method, f"stream/{wrong}{rest}")
        amqp.channel()
    for target in ("connections/none", "publishers/none", "consumers/none", "super-streams/none",
                   "none/s/tracking", f"publishers/{vhost}/none", f"consumers/{vhost}/none",
                   f"{vhost}/none/tracking"):
        api.expect(404, "GET", f"stream/{target}")
    assert "not a stream" in api.expect(400, "GET", f"stream/{vhost}/queue/tracking")["reason"]
    api.expect(204, "DELETE", "stream/" + path("connections", vhost, name_of(client)))
    with pytest.raises(ConnectionError):
        client.wait()


@pytest.mark.parametrize("size", [10, 400_000], ids=["all read ahead", "too far behind to read ahead"])
def test_the_lag_follows_the_stream_while_a_consumer_is_stalled(cluster, api, vhost, client, size):
    stream = known_stream(api, vhost, client, {"initial-cluster-size": 1})
    with connect(cluster, "n3", vhost=vhost) as consumer:
        def await_position(offset, lag):
            def position():
                return [(c["offset"], c["offset_lag"]) for c in api.get(f"stream/consumers/{vhost}")]
            wait_until(lambda: position() == [(offset, lag)], f"a lag of {lag}",
                       details=lambda: str(position()))

        consumer.subscribe(0, stream, credit=1)
        await_position(0, 0)
        for number in range(11):
            client.write(0, number, [bytes(size)])
        consumer.wait(Chunk)
        await_position(0, 10)
        client.write(0, 11, [b"late"] * 5)
        await_position(0, 15)
        scrape = Scrape(cluster.port("n3", "prometheus"), "/metrics/per-object")
        assert scrape.total("rabbitmq_stream_consumer_max_offset_lag", vhost=vhost) == 15
        consumer.store_offset("reader", stream, 1)  # It takes up an offset, but is never sent.
        assert consumer.query_offset("reader", stream) == (Code.OK, 1)
        consumer.credit(0)
        consumer.read(15)
        await_position(15, 0)


def test_single_active_consumers_have_their_state_in_both_lists(api, vhost, client):
    stream, group = known_stream(api, vhost, client), {"single-active-consumer": "true", "name": "app"}
    client.subscribe(1, stream, properties=group)
    client.answer_update(client.wait(ConsumerUpdate))
    client.subscribe(2, stream, properties=group)
    client.subscribe(3, stream)
    expected = [(True, "single_active", group), (False, "waiting", group), (True, "up", {})]
    own = api.get(f"stream/consumers/{vhost}?sort=subscription_id")
    assert [(c["active"], c["activity_status"], c["properties"]) for c in own] == expected
    common = api.get(f"consumers/{vhost}?sort=consumer_tag")
    assert [(c["active"], c["activity_status"], c["arguments"]) for c in common] == expected
    assert [c["consumer_tag"] for c in common] == [f"stream.subid-{n}" for n in (1, 2, 3)]


def test_lists_are_sorted_cut_and_paged(cluster, api, vhost, client):
    stream = known_stream(api, vhost, client)
    for publisher, count in ((1, 3), (2, 1), (3, 2)):
        client.declare_publisher(publisher, stream)
        client.write(publisher, 0, [b""] * count)
    client.subscribe(0, stream)
    publishers = f"publishers/{vhost}?sort=published&sort_reverse=true"
    assert values(api, publishers + "&page=2&page_size=1", "publisher_id") == [1, 3, 2, 0]
    page = api.get(f"stream/{publishers}&pagination=true&page=2&page_size=3&columns=queue.name,published")
    assert (page["total_count"], page["items"]) == (4, [{"queue": {"name": stream}, "published": 0}])
    for name, count in ((stream, 4), ("127.0.0.1", 0)):
        assert api.get(f"stream/{publishers}&pagination=true&name={name}")["filtered_count"] == count
    for kind in ("publishers", "consumers"):
        row = api.get(f"stream/{kind}/{vhost}")[0]
        nested = [f"{key}.{member}" for key in ("queue", "connection_details") for member in row.pop(key)]
        for key in [*row, *nested]:
            assert api.get(f"stream/{kind}/{vhost}?sort={key}")
        assert "'colour'" in api.expect(400, "GET", f"stream/{kind}?sort=colour")["reason"]

    with cluster.connect("n1"), connect(cluster, "n3") as other:
        names = sorted([name_of(client), name_of(other)])
        wait_until(lambda: api.get("stream/connections?page=1")["total_count"] == 2, "earlier clients to go")
        page = api.get("stream/connections?page=2&page_size=1&columns=name")
        assert (page["page_count"], page["items"]) == (2, [{"name": names[1]}])
        api.expect(400, "GET", "stream/connections?page=3&page_size=1")


def test_tracking_is_read_through_any_node(cluster, api, vhost, client):
    stream, odd = known_stream(api, vhost, client, {"initial-cluster-size": 1}), "a\0<b>"
    target = f"stream/{vhost}/{stream}/tracking"
    assert api.get(target) == {"offsets": {}, "lags": {}, "missed": {}, "writers": {}}
    client.declare_publisher(1, stream, "writer")
    client.write(1, 41, [b"a", b"b"])
    client.store_offset(odd, stream, 1)
    assert client.query_offset(odd, stream) == (Code.OK, 1)
    offsets = {"offsets": {odd: 1}, "lags": {odd: 0}, "missed": {odd: 0}}
    writers = {"writers": {"writer": 42}}
    assert api.get(target) == Api(cluster, "n2").get(target + "?type=all") == offsets | writers
    assert [api.get(f"{target}?type={kind}") for kind in ("offset", "writer")] == [offsets, writers]
    assert "'type'" in api.expect(400, "GET", target + "?type=other")["reason"]


def test_the_largest_publishing_id_is_not_shown_as_negative(api, vhost, client):
    stream, largest = known_stream(api, vhost, client), 2**64 - 1
    client.declare_publisher(1, stream, "writer")
    client.write(1, largest, [b"a"])
    wait_until(lambda: api.get(f"stream/{vhost}/{stream}/tracking")["writers"])
    assert api.get(f"stream/{vhost}/{stream}/tracking")["writers"] == {"writer": str(largest)}


def test_users_see_their_own_clients_and_need_permissions(cluster, api, vhost, client):
    stream = known_stream(api, vhost, client)
    client.subscribe(0, stream)
    for user, tag, permissions in (("own", "management", EVERYTHING), ("watcher", "monitoring", None),
                                   ("barred", "administrator", dict.fromkeys(EVERYTHING, "^$"))):
        api.put(f"users/{user}", {"password": "p", "tags": tag})
        if permissions:
            api.put(f"permissions/{vhost}/{user}", permissions)
    own, watcher, barred = (Api(cluster, login=f"{user}:p") for user in ("own", "watcher", "barred"))
    with connect(cluster, "n1", user="own", password="p", vhost=vhost) as mine:
        assert mine.declare_publisher(5, stream) == mine.subscribe(5, stream) == Code.OK
        for kind, field in (("publishers", "publisher_id"), ("consumers", "subscription_id")):
            assert values(own, kind, field) == values(own, f"{kind}/{vhost}/{stream}", field) == [5]
            assert sorted(values(watcher, f"{kind}/{vhost}", field)) == [0, 5]
            own.expect(404, "GET", "stream/" + path("connections", vhost, name_of(client), kind))
        own.expect(404, "DELETE", "stream/" + path("connections", vhost, name_of(client)))
        watcher.expect(401, "DELETE", "stream/" + path("connections", vhost, name_of(client)))
        assert len(api.get(f"stream/connections/{vhost}")) == 2
    own.expect(204, "PUT", f"stream/super-streams/{vhost}/own", {"partitions": 1})
    own.get(f"stream/{vhost}/{stream}/tracking")
    for user in (watcher, barred):
        user.expect(401, "GET", f"stream/{vhost}/{stream}/tracking")
        user.expect(401, "PUT", f"stream/super-streams/{vhost}/refused", {"partitions": 1})
        user.expect(401, "DELETE", f"stream/super-streams/{vhost}/own")


def test_a_super_stream_is_created_listed_and_deleted(api, vhost, client):
    base = f"stream/super-streams/{vhost}"
    api.expect(204, "PUT", f"{base}/numbered", {"partitions": "11", "arguments": {"initial-cluster-size": 1}})
    arguments = {"max-age": "1D", "x-max-length-bytes": 2000, "stream-filter-size-bytes": "32",
                 "queue-leader-locator": "client-local"}
    api.expect(204, "PUT", f"{base}/keyed",
               {"binding-keys": "west, east", "arguments": arguments, "node": "n3@localhost"})
    wait_until(lambda: client.partitions("keyed") == (Code.OK, ["keyed-west", "keyed-east"]))
    keyed = {"name": "keyed", "vhost": vhost,
             "partitions": [{"name": f"keyed-{key}", "binding_key": key} for key in ("west", "east")]}
    wait_until(lambda: api.request("GET", f"{base}/keyed").body == keyed)
    queue = api.get(f"queues/{vhost}/keyed-east")
    assert queue["arguments"] == {"x-queue-type": "stream", "x-max-age": "1D", "x-max-length-bytes": 2000,
                                  "x-stream-filter-size-bytes": 32, "x-queue-leader-locator": "client-local"}
    wait_until(lambda: api.get(f"queues/{vhost}/keyed-east").get("leader") == "n3@localhost")
    first, second = api.get(base)
    assert first == keyed and [p["name"] for p in second["partitions"]] == client.partitions("numbered")[1]
    assert keyed in api.get("stream/super-streams")
    assert "already an exchange" in api.expect(400, "PUT", f"{base}/keyed", {"partitions": 1})["reason"]

    api.put(f"exchanges/{vhost}/plain", {"type": "direct"})
    api.expect(201, "POST", f"bindings/{vhost}/e/plain/q/keyed-east", {"routing_key": "k"})
    for method in ("GET", "DELETE"):
        api.expect(404, method, f"{base}/plain")
    api.expect(204, "DELETE", f"{base}/keyed")
    for target in (f"{base}/keyed", f"queues/{vhost}/keyed-east"):
        api.expect(404, "GET", target)


def test_a_bad_super_stream_is_refused_with_the_reason_and_leaves_nothing(api, vhost):
    one = {"partitions": 1}
    for body, named in (
            ({}, "partitions"),
            *(({"partitions": count}, "partition number") for count in (0, "x", 1001, 1.5)),
            (one | {"binding-keys": "a"}, "not both"),
            ({"binding-keys": ["a"]}, "binding-keys"),
            ({"binding-keys": "a\0"}, "binding-keys"),
            ({"binding-keys": "a,a"}, "twice"),
            ({"binding-keys": " "}, "partitions"),
            ({"binding-keys": "a," * 200_000}, "too many"),
            (one | {"node": "none@localhost"}, "none@localhost"),
            (one | {"arguments": []}, "arguments"),
            (one | {"arguments": {"colour": "red"}}, "colour"),
            (one | {"arguments": {"max-age": "x"}}, "max-age"),
            (one | {"arguments": {"max-age": {}}}, "max-age"),
            (one | {"arguments": {"max-age": "1D", "x-max-age": "2D"}}, "twice")):
        assert named in api.expect(400, "PUT", f"stream/super-streams/{vhost}/bad", body)["reason"]
    assert api.get(f"queues/{vhost}") == api.get(f"stream/super-streams/{vhost}") == []


@pytest.mark.long
def test_the_clients_of_a_node_of_the_previous_release_are_listed():
    with Cluster(2, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as mixed:
        mixed.do("stop", "n1")
        for verb in ("start", "await"):
            mixed.do(verb, "n1", env={"WARREN_BUILD": build})
        with connect(mixed, "n2") as client:
            api = Api(mixed, "n1")
            stream = known_stream(api, "%2F", client)
            client.write(0, 0, [b"a"])
            client.subscribe(3, stream)
            client.wait(Chunk)
            [publisher] = api.get(f"stream/publishers/%2F/{stream}")
            [consumer] = api.get("stream/" + path("connections", "/", name_of(client), "consumers"))
            assert (publisher["confirmed"], consumer["consumed"], consumer["queue"]["name"]) == (1, 1, stream)
            assert consumer["connection_details"]["peer_port"] == client.socket.getsockname()[1]
