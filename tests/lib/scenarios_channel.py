"""Scenarios for direct reply-to, consumer arguments, transactions and the limits of users."""
from typing import Any

from amqp_raw import Broker
from protocol_scenarios import scenario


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
