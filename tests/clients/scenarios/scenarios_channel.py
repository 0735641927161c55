"""Scenarios for direct reply-to, consumer arguments, transactions and the limits of users."""
from typing import Any

from amqp_raw import Broker, Connection
from protocol_scenarios import expect, scenario

REPLY_TO = "amq.rabbitmq.reply-to"


def reopen(c: Connection) -> None:
    c.hush(lambda: (c.send(1, "channel.close-ok"), c.call(1, "channel.open")))


def reply_address(b: Broker, requester: Connection) -> bytes:
    """Sends a request and returns the address that the broker put into it, outside the transcript."""
    other = b.login()
    other.is_quiet = True
    other.declare("requests~")
    requester.publish("", "requests~", b"request", {"reply_to": REPLY_TO})
    other.call(1, "basic.consume", queue="requests~", no_ack=True)
    address: bytes = other.recv().props[3:]
    other.close()
    b.note(f"the address starts with {address[: len(REPLY_TO) + 1]!r}")
    return address


def hide(b: Broker, address: bytes) -> None:
    b.lines[:] = [line.replace(address.decode(), "ADDRESS") for line in b.lines]


@scenario
def direct_reply_to(b: Broker) -> None:
    c, responder = b.login(), b.login()
    c.call(1, "basic.consume", queue=REPLY_TO, no_ack=True, consumer_tag="replies")
    address = reply_address(b, c)
    responder.call(1, "confirm.select")
    responder.call(1, "queue.declare", queue=address, passive=True)
    responder.call(1, "queue.declare", queue=address, durable=True)
    for mandatory in (False, True):
        properties = {"correlation_id": "7", "headers": {"b": 1, "a": 2}, "expiration": "5000"}
        responder.publish("", address, b"reply", properties, mandatory=mandatory)
        responder.until("basic.ack")
        c.recv()
    b.note("as a CC key, and through another exchange")
    responder.publish("", "nowhere~", b"copy", {"headers": {"CC": [address]}}, mandatory=True)
    responder.until("basic.ack")
    expect(c, 1)
    responder.publish("amq.direct", address, b"astray", mandatory=True)
    responder.until("basic.ack")
    b.note("in a transaction")
    t = b.login()
    t.call(1, "tx.select")
    if not b.is_for_3:  # It would be delivered.
        t.publish("", address, b"rolled back")
    t.call(1, "tx.rollback")
    t.publish("", address, b"committed")
    t.call(1, "tx.commit")
    c.recv()
    b.note("after the cancel")
    c.call(1, "basic.cancel", consumer_tag="replies")
    responder.publish("", address, b"late", mandatory=True)
    responder.until("basic.ack")
    c.silence()
    responder.call(1, "queue.declare", queue=address, passive=True)
    c.call(1, "basic.consume", queue=REPLY_TO, no_ack=True, consumer_tag="replies")
    b.note(f"a new consumer has a new address: {reply_address(b, c) != address}")
    hide(b, address)


@scenario
def direct_reply_to_mistakes(b: Broker) -> None:
    c = b.login()
    c.call(1, "basic.consume", queue=REPLY_TO, consumer_tag="acks")
    reopen(c)
    c.call(1, "basic.consume", queue=REPLY_TO, no_ack=True)
    c.call(1, "basic.consume", queue=REPLY_TO, no_ack=True, consumer_tag="second")
    reopen(c)
    c.call(1, "queue.declare", queue=REPLY_TO)
    for name in (REPLY_TO + ".", REPLY_TO + ".abc.def", REPLY_TO + "x"):
        c = b.login()
        c.call(1, "confirm.select")
        c.publish("", name, b"m", mandatory=True)
        c.until("basic.ack", "channel.close")
        b.login().call(1, "basic.consume", queue=name, no_ack=True)
    for method in ("basic.get", "queue.purge", "queue.delete"):
        b.login().call(1, method, queue=REPLY_TO)
    b.login().call(1, "queue.bind", queue=REPLY_TO, exchange="amq.direct")
    c = b.login()
    c.call(1, "basic.consume", queue=REPLY_TO, no_ack=True, consumer_tag="t")
    address = reply_address(b, c)
    b.login().call(1, "queue.bind", queue=address, exchange="amq.direct")
    b.login().call(1, "basic.get", queue=address)
    b.login().call(1, "basic.consume", queue=address, no_ack=True)
    hide(b, address)


@scenario
def consumer_arguments(b: Broker) -> None:
    values: list[dict[str, Any]] = [{"x-consumer-timeout": v} for v in (60000, 0, -1, "1", 1.5)]
    values += [{"x-priority": "1"}, {"x-stream-offset": 1}, {"x-cancel-on-ha-failover": 1}, {"x-other": 1}]
    for kind in ("classic", "quorum"):
        b.login().declare(f"{kind}~", x_queue_type=kind)
        for arguments in values:
            c = b.login()
            c.call(1, "basic.consume", queue=f"{kind}~", consumer_tag="t", arguments=arguments)
            c.close()


@scenario
def returns_in_transactions(b: Broker) -> None:
    c = b.login()
    c.call(1, "tx.select")
    c.publish("", "nowhere~", b"rolled back", mandatory=True)
    c.silence()
    c.call(1, "tx.rollback")
    c.publish("", "nowhere~", b"committed", mandatory=True)
    c.silence()
    c.send(1, "tx.commit")
    c.until("tx.commit-ok")


def as_new_user(b: Broker, limits: str = "") -> dict[str, Any]:
    name = b.coder.text("user~").decode()
    b.ctl("add_user", name, "secret")
    b.ctl("set_permissions", name, ".*", ".*", ".*")
    if limits:
        b.ctl("set_user_limits", name, limits)
    return {"response": f"\0{name}\0secret".encode(), "capabilities": {"consumer_cancel_notify": True}}


@scenario
def update_secret(b: Broker) -> None:
    user = as_new_user(b)
    for secret in ("secret", "wrong", ""):
        c = b.login(**user)
        c.call(0, "connection.update-secret", new_secret=secret, reason="renewal")
        c.close()


@scenario
def deleted_user(b: Broker) -> None:
    c = b.login(**as_new_user(b))
    b.ctl("delete_user", b.coder.text("user~").decode())
    c.recv()


@scenario
def user_limits(b: Broker) -> None:
    user = as_new_user(b, '{"max-connections": 2, "max-channels": 3}')
    first, second = b.login(**user), b.login(**user)
    third = b.connect()
    third.hush(lambda: third.start(response=user["response"]))
    third.send(0, "connection.tune-ok", channel_max=10, frame_max=131072, heartbeat=0)
    third.call(0, "connection.open", virtual_host="/")
    first.call(2, "channel.open")
    second.call(2, "channel.open")
