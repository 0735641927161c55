"""What the broker does for an AMQP 1.0 or STOMP client needs the client's permission (access-control.md)."""
import uuid
from urllib.parse import quote

import pytest

import amqp10
import stomp_raw
from amqp10_client import Client, Management, condition, described, split, uint
from http_api import Api, path
from waiting import wait_until
from warren import Cluster

REFUSED = "amqp:unauthorized-access"
KINDS = ("configure", "write", "read")
LONGEST_KEY = "own." + "k" * 251


@pytest.fixture(scope="module")
def node():
    conf = "deprecated_features.permit.amqp_address_v1 = true\n"
    with Cluster(1, conf=conf, env=stomp_raw.PROTOCOLS) as running:
        yield running


class Place:
    """A vhost with the queue `q`, and a user whose keys on amq.topic must begin with `own.`."""

    def __init__(self, node):
        self.node, self.api, self.name = node, Api(node), f"access-{uuid.uuid4()}"
        self.api.put(path("vhosts", self.name))
        self.api.put(path("users", self.name), {"password": "secret", "tags": ""})
        self.api.request("PUT", path("permissions", self.name, "guest"), dict.fromkeys(KINDS, ".*"))
        self.permit()
        self.api.put(path("topic-permissions", self.name, self.name),
                     {"exchange": "amq.topic", "write": r"^own\.", "read": r"^own\."})
        self.api.put(path("queues", self.name, "q"), {"durable": True})

    def permit(self, **patterns):
        answer = self.api.request("PUT", path("permissions", self.name, self.name),
                                  dict.fromkeys(KINDS, ".*") | patterns)
        assert answer.status in (201, 204)

    def amqp10(self, login=None):
        client = Client(self.node.port("n1"), login or f"{self.name}:secret")
        return client.open(f"vhost:{self.name}").begin()

    def stomp(self):
        client = stomp_raw.Client(self.node.port("n1", "stomp"))
        return client.connect(login=self.name, passcode="secret", host=self.name)

    def bind(self, key, queue="q", **arguments):
        self.api.expect(201, "POST", path("bindings", self.name, "e", "amq.topic", "q", queue),
                        {"routing_key": key, "arguments": arguments})

    def queues(self):
        return {row["name"] for row in self.api.get(path("queues", self.name) + "?columns=name")}

    def keys(self):
        rows = self.api.get(path("exchanges", self.name, "amq.topic", "bindings", "source"))
        return [row["routing_key"] for row in rows]


@pytest.fixture
def place(node):
    return Place(node)


def dynamic(kind):
    return described(kind, None, uint(0), None, uint(0), True, *[None] * (5 if kind == "source" else 1),
                     ("symbol", "temporary-queue"))


def refusal_of_attach(c, is_receiver, terminus):
    ends = [terminus, described("target")] if is_receiver else [described("source"), terminus]
    c.send("attach", "refused", uint(99), is_receiver, ("ubyte", 2), ("ubyte", 0), *ends, None, None, uint(0))
    while (frame := c.read()).name == "attach":
        assert frame.fields[5 if is_receiver else 6] is None
    return condition(frame)


# ---- AMQP 1.0 ----


@pytest.mark.parametrize("key, patterns", [("own.a", {"write": "^$"}), ("own.a", {"read": "^q$"}),
                                           ("other.a", {}), ("x" * 255, {})],
                         ids=["destination", "source", "topic", "longest key"])
def test_bindings_are_shown_and_looked_up_only_for_a_user_who_may_bind(place, key, patterns):
    place.bind(key, secret="argument")
    query = f"/bindings?src=amq.topic&dstq=q&key={key}"
    with place.amqp10("guest:guest") as c:
        location = Management(c)("GET", query).body[0][b"location"].decode()
    place.permit(**patterns)
    wrong_guess = location[:-4] + "none"
    binding = {"source": "amq.topic", "destination_queue": "q", "binding_key": key, "arguments": {}}
    for request in (("GET", query), ("DELETE", location), ("DELETE", wrong_guess),
                    ("POST", "/bindings", binding)):
        with place.amqp10() as c:
            answer = Management(c)(*request)
            assert answer[0] == "end" and condition(answer) == REFUSED, request
    assert place.keys() == [key]


def test_a_user_who_may_bind_sees_the_bindings_of_the_longest_key(place):
    place.permit(configure="^$", write="^q$", read="^amq.topic$")
    place.bind(LONGEST_KEY)
    with place.amqp10() as c:
        manage, query = Management(c), "/bindings?src=amq.topic&dstq=q&key="
        assert [b[b"binding_key"].decode() for b in manage("GET", query + LONGEST_KEY).body] == [LONGEST_KEY]
        assert manage("GET", query + LONGEST_KEY + "k").status == 400
        assert manage("DELETE", f"/bindings/src=amq.topic;dstq=q;key={LONGEST_KEY}k;args=").status == 400
        assert manage("GET", "/bindings?src=&dstq=q&key=q").status == 403
    assert place.keys() == [LONGEST_KEY]


def test_a_reply_address_is_described_only_for_a_user_with_a_permission_on_it(place):
    source = described("source", None, uint(0), ("symbol", "link-detach"), uint(0), True, *[None] * 5,
                       ("symbol", "rabbitmq:volatile-queue"))
    with place.amqp10("guest:guest") as owner:
        owner.attach(True, source, mode=1)
        address = owner.attached.fields[5].fields[0].decode()
        for kind in KINDS:
            place.permit(**dict.fromkeys(KINDS, "^$") | {kind: "^amq.rabbitmq.reply-to"})
            with place.amqp10() as c:
                assert Management(c)("GET", address).status == 200
        place.permit(**dict.fromkeys(KINDS, "^q$"))
        with place.amqp10() as c:
            answer = Management(c)("GET", address)
            assert answer[0] == "end" and condition(answer) == REFUSED


@pytest.mark.parametrize("is_receiver, terminus, patterns", [
    (True, dynamic("source"), {"configure": "^q$"}),
    (True, dynamic("source"), {"read": "^q$"}),
    (False, dynamic("target"), {"configure": "^q$"}),
    (False, dynamic("target"), {"write": "^q$"}),
    (False, described("target", "/queue/new"), {"configure": "^q$"}),
    (True, described("source", "/topic/own.a"), {"configure": "^q$"}),
    (True, described("source", "/topic/own.a"), {"write": "^q$"}),
    (True, described("source", "/topic/own.a"), {"read": "^amq.gen"}),
    (True, described("source", "/topic/own.a"), {"read": "^amq.topic$"}),
    (True, described("source", "/topic/#"), {}),
], ids=range(10))
def test_a_refused_link_leaves_no_queue_and_no_binding(place, is_receiver, terminus, patterns):
    place.permit(**patterns)
    with place.amqp10() as c:
        assert refusal_of_attach(c, is_receiver, terminus) == REFUSED
        wait_until(lambda: (place.queues(), place.keys()) == ({"q"}, []), "the link's queue to go")


def test_a_key_beyond_the_limit_is_refused_and_not_cut(place):
    with place.amqp10() as c:
        c.receiver(f"/topic/{LONGEST_KEY}")
        assert refusal_of_attach(c, True, described("source", f"/topic/{LONGEST_KEY}.#")) == (
            "amqp:invalid-field")
    with place.amqp10() as c:
        target = described("target", f"/exchanges/amq.topic/{LONGEST_KEY}k")
        assert refusal_of_attach(c, False, target) == "amqp:invalid-field"
    with place.stomp() as c:
        c.call("SUBSCRIBE", destination=f"/topic/{LONGEST_KEY}", id=1)
        assert c.refused("SUBSCRIBE", destination=f"/topic/{LONGEST_KEY}.#", id=2) == "Invalid destination"
    assert set(place.keys()) <= {LONGEST_KEY}


@pytest.mark.parametrize("address, parts", [
    ("/exchanges/amq.topic/other.a", {}),
    (None, {"properties": [None, None, "/exchanges/amq.topic/other.a"]}),
    ("/exchange/amq.topic", {"properties": [None, None, None, "other.a"]}),
    ("/exchanges/amq.topic/own.a", {"annotations": {"x-cc": ["own.b", "other.a"]}}),
    ("/exchanges/amq.topic/own.a", {"annotations": {"x-cc": ["other." + "k" * 249]}}),
], ids=["address", "to", "subject", "x-cc", "longest x-cc"])
def test_every_key_of_a_message_needs_the_topic_permission(place, address, parts):
    place.bind("#")
    with place.amqp10() as c:
        c.transfer(c.sender(address), amqp10.message(b"m", **parts))
        assert condition(c.expect("end")) == REFUSED
    assert place.api.take("q", place.name) == []


def test_annotations_do_not_change_the_key_that_receivers_see(place):
    place.bind("#")
    forged = {"x-routing-key": "other.a", "x-exchange": "other", "x-cc": ["other." + "k" * 250]}
    with place.amqp10() as c, place.stomp() as stomp:
        sender = c.sender("/exchanges/amq.topic/own.a")
        stomp.call("SUBSCRIBE", destination="/topic/own.#", id=1)
        for _ in range(2):
            assert c.publish(sender, amqp10.message(b"m", annotations=forged)).name == "accepted"
        assert stomp.expect("MESSAGE").headers["destination"] == "/topic/own.a"
        got, = place.api.take("q", place.name, count=1)
        c.flow(c.receiver("/queues/q"), 0, 1)
        annotations = split(c.receive().message)[1]
    assert (got["exchange"], got["routing_key"]) == ("amq.topic", "own.a")
    assert (annotations[b"x-exchange"], annotations[b"x-routing-key"]) == (b"amq.topic", b"own.a")


def test_a_receiver_cannot_route_a_dead_letter_with_annotations(place):
    place.api.put(path("queues", place.name, "jobs"), {
        "durable": True, "arguments": {"x-queue-type": "quorum", "x-dead-letter-exchange": "amq.topic"}})
    place.api.put(path("queues", place.name, "dead"), {"durable": True})
    place.bind("jobs", "dead")
    place.bind("other.#")
    place.api.publish("jobs", "job", place.name)
    place.permit(configure="^$", write="^$")
    annotations = {("symbol", "x-cc"): ["other.a"], ("symbol", "x-routing-key"): "other.b"}
    with place.amqp10() as c:
        c.flow(c.receiver("/queues/jobs"), 0, 1)
        c.settle(c.receive(), "modified", True, True, annotations)
        wait_until(lambda: place.api.take("dead", place.name), "the dead letter")
    assert place.api.take("q", place.name) == []


# ---- both ----


@pytest.mark.parametrize("exchange, key, patterns, is_allowed", [
    ("amq.topic", LONGEST_KEY, {}, True),
    ("amq.direct", "other.a", {}, True),
    ("amq.topic", "other.a", {}, False),
    ("amq.topic", "own.a", {"write": "^new"}, False),
    ("", "q", {"write": "^new"}, False),
    ("amq.topic", "own.a", {"read": "^q$"}, False),
], ids=range(6))
def test_dead_letter_arguments_need_the_permissions_of_a_publish(place, exchange, key, patterns, is_allowed):
    place.permit(**patterns)
    arguments = {"x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key}
    with place.amqp10() as c:
        answer = Management(c)("PUT", "/queues/new-1", {"arguments": arguments})
        assert answer[0] == 201 if is_allowed else answer[0] == "end" and condition(answer) == REFUSED
    with place.stomp() as c:
        if is_allowed:
            c.call("SUBSCRIBE", destination="/queue/new-2", id=1, **arguments)
        else:
            assert c.refused("SEND", destination="/queue/new-2", **arguments) == "access_refused"
    assert place.queues() == ({"q", "new-1", "new-2"} if is_allowed else {"q"})


def test_a_line_break_in_a_name_is_no_way_around_a_pattern(place):
    place.permit(**dict.fromkeys(KINDS, "^(?!q$)"))
    name = "\nq"  # The broker drops line breaks from the names that it declares, binds and deletes.
    with place.stomp() as c:
        assert c.refused("SUBSCRIBE", destination="/topic/own.a", id=1, x_queue_name=name, durable="true",
                         auto_delete="false") == "Invalid header"
    with place.stomp() as c:
        assert c.refused("SEND", destination="/queue/new\nname") == "Invalid header"
    with place.amqp10() as c:
        manage = Management(c)
        assert manage("DELETE", "/queues/" + quote(name)).status == 400
        answer = manage("POST", "/bindings", {"source": "amq.topic", "destination_queue": name,
                                              "binding_key": "own.a"})
        assert condition(answer) == REFUSED
    assert (place.queues(), place.keys()) == ({"q"}, [])


# ---- STOMP ----

DURABLE = {"id": 1, "durable": "true", "auto_delete": "false"}


@pytest.mark.parametrize("destination, patterns", [
    ("/topic/other.a", {}),
    ("/exchange/amq.topic/#", {}),
    ("/topic/own.a", {"configure": "^q$"}),
    ("/topic/own.a", {"write": "^q$"}),
    ("/topic/own.a", {"read": "^stomp-"}),
    ("/topic/own.a", {"read": "^amq.topic$"}),
], ids=range(6))
def test_a_refused_durable_subscription_leaves_no_queue_that_collects_messages(place, destination, patterns):
    place.permit(**patterns)
    with place.stomp() as c:
        assert c.refused("SUBSCRIBE", destination=destination, **DURABLE) == "access_refused"
    assert (place.queues(), place.keys()) == ({"q"}, [])


def test_unsubscribe_deletes_only_a_queue_that_the_user_may_delete(place):
    with place.stomp() as c:
        c.call("SUBSCRIBE", destination="/amq/queue/q", id=2)
        c.call("UNSUBSCRIBE", id=2, durable="true")
        c.call("SUBSCRIBE", destination="/topic/own.a", x_queue_name="kept", **DURABLE)
        place.permit(configure="^$")
        assert c.refused("UNSUBSCRIBE", id=1, durable="true") == "access_refused"
    assert place.queues() == {"q", "kept"}


@pytest.mark.parametrize("kind", ["configure", "read"])
def test_a_reply_queue_needs_the_permissions_on_its_generated_name(place, kind):
    place.permit(**{kind: "^(?!amq.gen-)"})
    with place.stomp() as c:
        assert c.refused("SEND", destination="/amq/queue/q", reply_to="/temp-queue/r") == "access_refused"
    assert place.api.take("q", place.name) == []
    wait_until(lambda: place.queues() == {"q"}, "the reply queue to go")


def test_a_commit_needs_the_permissions_that_the_user_has_then(place):
    with place.stomp() as c:
        c.send("BEGIN", transaction="t")
        c.call("SEND", destination="/amq/queue/q", transaction="t")
        place.permit(write="^$")
        assert c.refused("COMMIT", transaction="t") == "access_refused"
    assert place.api.take("q", place.name) == []
