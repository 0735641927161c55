"""What the broker does in its own name for a client of AMQP 0-9-1, the stream protocol or the HTTP API."""
import pika
import pytest

from http_api import Api, path
from stream_client import Code, StreamClient
from tenants import Tenant, depth, refusal


@pytest.fixture
def tenant(single):
    made = Tenant(single)
    single.ctl("n1", "set_user_tags", made.user, "management")
    made.api = Api(single, login=f"{made.user}:secret")
    made.allow = lambda *patterns: made.ctl("set_permissions", made.user, *patterns)
    made.allow_keys = lambda keys: made.ctl("set_topic_permissions", made.user, "amq.topic", keys, keys)
    yield made
    made.close()


def declarers(tenant):
    """For AMQP and for HTTP, a function that declares a queue or an exchange and says whether it could."""

    def over_amqp(kind, name, arguments):
        channel = tenant.channel()
        declare = channel.queue_declare if kind == "queues" else channel.exchange_declare
        try:
            declare(name, durable=True, arguments=arguments)
        except pika.exceptions.ChannelClosedByBroker as closed:
            assert closed.reply_code == 403
            return False
        return True

    def over_http(kind, name, arguments):
        body = {"type": "direct"} if kind == "exchanges" else {}
        answer = tenant.api.request("PUT", path(kind, tenant.vhost, name), {**body, "arguments": arguments})
        assert answer.status in (201, 401), answer
        return answer.status == 201

    return {"amqp": over_amqp, "http": over_http}


@pytest.mark.parametrize("way", ["amqp", "http"])
@pytest.mark.parametrize(
    ("kind", "argument"), [("queues", "x-dead-letter-exchange"), ("exchanges", "alternate-exchange")]
)
def test_a_dead_letter_or_alternate_exchange_needs_write_on_it(tenant, way, kind, argument):
    declare = declarers(tenant)[way]
    tenant.allow(".*", "^open$", "^read-")
    for target in ("closed", "", "open\r", "open\0", "amq.default"):
        assert not declare(kind, "read-1", {argument: target}), target
    assert not declare(kind, "unread", {argument: "open"})
    assert declare(kind, "read-1", {argument: "open"})


@pytest.mark.parametrize("way", ["amqp", "http"])
def test_the_key_of_dead_letters_needs_the_topic_permission(tenant, way):
    declare = declarers(tenant)[way]
    tenant.allow_keys(r"^own\.")
    dying = {"x-dead-letter-exchange": "amq.topic"}
    assert not declare("queues", "q", {**dying, "x-dead-letter-routing-key": "other.k"})
    assert declare("queues", "q", {**dying, "x-dead-letter-routing-key": "own.k"})
    as_bytes = {**dying, "x-dead-letter-routing-key": b"other.k"}
    assert refusal(lambda: tenant.channel().queue_declare("b", durable=True, arguments=as_bytes))[0] == 406


@pytest.mark.parametrize("header", ["CC", "BCC"])
def test_each_further_routing_key_needs_the_topic_permission(tenant, header):
    channel = tenant.channel()
    channel.queue_declare("all", durable=True)
    channel.queue_bind("all", "amq.topic", "#")
    tenant.allow_keys(r"^own\.")
    target = path("exchanges", tenant.vhost, "amq.topic", "publish")
    message = {"routing_key": "own.a", "payload": "", "payload_encoding": "string"}
    headers = {header: ["own.b", "other.c"]}
    tenant.api.expect(401, "POST", target, {**message, "properties": {"headers": headers}})
    properties = pika.BasicProperties(headers=headers)
    assert refusal(lambda: tenant.channel().basic_publish("amq.topic", "own.a", b"", properties))[0] == 403
    assert depth(channel, "all") == 0
    tenant.api.expect(200, "POST", target, {**message, "properties": {"headers": {header: ["own.b"]}}})
    assert depth(channel, "all") == 1


def test_a_direct_reply_needs_write_on_the_default_exchange(tenant):
    channel = tenant.channel()
    channel.queue_declare("requests", durable=True)
    channel.basic_consume("amq.rabbitmq.reply-to", lambda *_: None, auto_ack=True)
    channel.basic_publish("", "requests", b"", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
    address = channel.basic_get("requests", auto_ack=True)[1].reply_to
    tenant.channel().basic_publish("", address, b"", mandatory=True)
    tenant.allow("^$", r"^amq\.direct$", ".*")
    assert refusal(lambda: tenant.channel().basic_publish("", address, b""))[0] == 403
    with pytest.raises(pika.exceptions.UnroutableError):
        tenant.channel().basic_publish("amq.direct", address, b"", mandatory=True)


def test_a_super_stream_needs_the_permissions_of_every_partition(single, tenant):
    tenant.allow("^own", "^own", "^own")
    port = single.port("n1", "stream")
    with StreamClient(port, user=tenant.user, password="secret", vhost=tenant.vhost) as c:
        for name, partition in (("own", "other-1"), ("other", "own-1")):
            assert c.create_super_stream(name, ["own-0", partition], ["0", "1"]) == Code.ACCESS_REFUSED
        assert tenant.json("list_queues", "name") == []
        assert c.create_super_stream("own", ["own-0", "own-1"], ["0", "1"]) == Code.OK
        tenant.allow("^own(-0)?$", "^own", "^own")
        assert c.delete_super_stream("own") == Code.ACCESS_REFUSED
        assert len(tenant.json("list_queues", "name")) == 2


def test_a_redrive_takes_from_a_header_only_an_exchange_and_a_key_that_the_user_could_publish_with(tenant):
    channel = tenant.channel()
    for queue in ("letters", "victim"):
        channel.queue_declare(queue, durable=True)
    origins = [("amq.direct", "own.k"), ("amq.topic", "other.k"), ("amq.topic", "own.k")]
    for exchange, key in origins:
        death = {"queue": "victim", "exchange": exchange, "routing-keys": [key], "reason": "rejected"}
        channel.basic_publish("", "letters", b"", pika.BasicProperties(headers={"x-death": [death]}))
    tenant.allow("^$", r"^amq\.(default|topic)$", ".*")
    tenant.allow_keys(r"^own\.")
    redrive = path("queues", tenant.vhost, "letters", "messages", "redrive")
    done = tenant.api.expect(200, "POST", redrive, {"trust_headers": True})
    assert (done["removed"], done["skipped"]) == (1, 2)
    arrived = tenant.api.take("victim", tenant.vhost)
    assert [(m["exchange"], m["routing_key"]) for m in arrived] == origins[2:]
    assert tenant.json("redrive", "letters", "--trust-headers")["removed"] == 2  # An operator may.
