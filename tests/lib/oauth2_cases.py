#!/usr/bin/env python3
"""Tokens, and what a broker lets their bearers do. test_oauth2.py compares Warren with RabbitMQ's recording.

To record again, start RabbitMQ with the plugin rabbitmq_auth_backend_oauth2 and the lines of CONF, and run

    tests/lib/oauth2_cases.py AMQP_PORT HTTP_PORT RABBITMQCTL...

rabbitmqctl must find the node's enabled_plugins, or it lacks the command add_signing_key.
"""
import json
import os
import subprocess
import sys
import types

import pika

from http_api import Api, path
from tokens import rsa_key

RECORDING = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "access", "oauth2_rabbitmq.json")
CONF = """
auth_backends.1 = oauth2
auth_backends.2 = internal
auth_oauth2.resource_server_id = rabbitmq
auth_oauth2.resource_server_type = broker
auth_oauth2.default_key = rsa
auth_oauth2.additional_scopes_key = extra realm_access.roles groups.name
auth_oauth2.scope_aliases.admin = rabbitmq.tag:administrator rabbitmq.configure:*/*
auth_oauth2.scope_aliases.nested = admin
auth_oauth2.scope_aliases.1.alias = api://reader
auth_oauth2.scope_aliases.1.scope = rabbitmq.read:*/*
auth_oauth2.resource_servers.bare.id = bare
auth_oauth2.resource_servers.bare.scope_prefix = ''
auth_oauth2.resource_servers.bare.additional_scopes_key = own
auth_oauth2.resource_servers.bare.preferred_username_claims.1 = user_name
auth_oauth2.resource_servers.bare.preferred_username_claims.2 = email
auth_oauth2.resource_servers.1.id = third
"""
VHOSTS = ["/", "shop"]
QUEUES = ["orders", "orders-alice", "shop-in", "a b", "a+b", "a*b", "a/b", "team"]
KEYS = ["eu.alice", "us.bob"]
TAG = "rabbitmq.tag:management"


def scoped(*scopes, **claims):
    return {"scope": [TAG, *(f"rabbitmq.{scope}" for scope in scopes)], **claims}


def rich(locations, actions, kind="broker", **claims):
    details = [{"type": kind, "locations": locations, "actions": actions}]
    return {"scope": TAG, "authorization_details": details, **claims}


CASES = {
    # The token as a whole
    "expired": scoped("read:*/*", exp=1000),
    "no exp": scoped("read:*/*", exp=None),
    "exp as text": scoped("read:*/*", exp="9999999999"),
    "exp far ahead": scoped("read:*/*", exp=4000000000),
    "nbf behind": scoped("read:*/*", nbf=1000),
    "nbf ahead": scoped("read:*/*", nbf=9999999999),
    "no kid": scoped("read:*/*", headers={"kid": None}),
    "unknown kid": scoped("read:*/*", headers={"kid": "other"}),
    "RS512": scoped("read:*/*", algorithm="RS512"),
    "PS256": scoped("read:*/*", algorithm="PS256"),
    "no aud": scoped("read:*/*", aud=None),
    "other aud": scoped("read:*/*", aud="rabbitmq2"),
    "aud as list": scoped("read:*/*", aud=["account", "rabbitmq"]),
    "aud with spaces": scoped("read:*/*", aud="account rabbitmq"),
    "aud of two servers": scoped("read:*/*", aud=["bare", "rabbitmq"]),
    # The name
    "client_id": scoped(sub=None, client_id="app"),
    "sub before client_id": scoped(client_id="app"),
    "sub is a number": scoped(sub=7, client_id="app"),
    "no name": scoped(sub=None),
    "name outside ASCII": scoped(sub="zoë"),
    "preferred name": {"aud": "bare", "scope": "tag:management", "email": "a@example.org", "user_name": "al"},
    "second preferred name": {"aud": "bare", "scope": "tag:management", "email": "a@example.org"},
    "no preferred name": {"aud": "bare", "scope": "tag:management"},
    # Where scopes come from
    "no scope": {"scope": None},
    "scope as text": {"scope": f"openid  {TAG} rabbitmq.read:*/orders "},
    "other prefix": {"scope": [TAG, "other.read:*/*", "read:*/*", "rabbitmqread:*/*"]},
    "keycloak": {
        "scope": TAG,
        "authorization": {
            "permissions": [
                {"scopes": ["rabbitmq.read:*/orders"]},
                {"rsid": "x"},
                {"scopes": ["rabbitmq.configure:shop/team"]},
            ]
        },
    },
    "extra text": {"scope": TAG, "extra": "rabbitmq.read:*/orders rabbitmq.read:*/team"},
    "extra list": {"scope": None, "extra": [TAG, "rabbitmq.read:*/orders"]},
    "extra by server": {"scope": TAG, "extra": {"rabbitmq": ["read:*/orders"], "other": ["read:*/*"]}},
    "extra by server as text": {"scope": TAG, "extra": {"rabbitmq": "read:*/orders read:*/team"}},
    "extra path": {"scope": TAG, "realm_access": {"roles": ["rabbitmq.read:*/orders"]}},
    "extra path through a list": {"scope": TAG, "groups": [{"name": "rabbitmq.read:*/team"}, "x", {"id": 1}]},
    "extra of the own server": {
        "aud": "bare",
        "scope": "tag:management",
        "own": "read:*/orders",
        "extra": "read:*/team",
    },
    "inherited keys": {
        "aud": "third",
        "scope": "third.tag:management rabbitmq.read:*/*",
        "extra": "third.read:*/team",
    },
    "alias": {"scope": "admin"},
    "alias with a colon": {"scope": [TAG, "api://reader"]},
    "alias in an extra claim": {"scope": None, "realm_access": {"roles": ["admin", "offline"]}},
    "alias of an alias": {"scope": [TAG, "nested"]},
    # The form of a scope
    "tags": scoped("tag:monitoring", "tag:policymaker", "tag:monitoring"),
    "one vhost": scoped("read:%2F/*", "configure:sh*/orders"),
    "vhost in lower case": scoped("read:%2f/orders"),
    "no name part": scoped("read:*"),
    "four parts": scoped("read:*/*/*/*"),
    "empty name": scoped("read:*/"),
    "unknown permission": scoped("delete:*/*", "READ:*/*"),
    "whole name": scoped("read:*/order", "read:*/rders", "configure:*/order."),
    "wildcards": scoped("read:*/o*-*e", "configure:*/**in"),
    "wildcard that must go back": scoped("read:*/*r*s", "configure:*/*e"),
    "encoded": scoped("read:*/a%20b", "read:*/a%2Fb", "configure:*/a%2Ab", "configure:*/a%2Bb"),
    "plus": scoped("read:*/a+b"),
    "bad encoding": scoped("read:*/a%zzb", "read:*/orders%", "configure:*/team"),
    "topic without a key": scoped("write:*/*", "read:*/*"),
    "topic with a key": scoped("write:*/amq.topic/eu.*", "read:*/*/*.bob", "write:*/orders"),
    "topic key of another exchange": scoped("write:*/amq.topic", "write:*/amq.direct/*"),
    "vhost variable": scoped("read:*/{vhost}-*", "configure:{vhost}/team"),
    "claim variable": scoped(
        "read:*/orders-{sub}", "write:*/amq.topic/*.{sub}", "configure:{site}/*", site="shop"
    ),
    "missing claim": scoped("read:*/{team}"),
    "claim that is a list": scoped("read:*/{team}", team=["orders"]),
    "unclosed variable": scoped("read:*/{sub"),
    "claim with a wildcard": scoped("read:*/{team}", team="a*b"),
    "claim with a slash": scoped("read:*/{team}", team="a/b"),
    "claim with a plus": scoped("read:*/{team}", team="a+b"),
    "claim with a percent sign": scoped("read:*/{team}", team="a%20b"),
    "claim with a variable": scoped("read:*/{team}-in", team="{vhost}"),
    # Rich authorization requests
    "rich": rich(["cluster:rabbitmq/vhost:shop/queue:orders*"], ["read", "configure", "delete"]),
    "rich as texts": rich("cluster:rabbit*/exchange:amq.topic/routing-key:eu.*", "write"),
    "rich tags": rich(["cluster:rabbitmq"], ["administrator", "impersonator"]),
    "rich with a prefix": rich(["vrn/cluster:rabbitmq/vhost:%2F/queue:team"], ["read"]),
    "rich for another cluster": rich(["cluster:other", "vhost:shop"], ["read", "administrator"]),
    "rich of another type": rich(["cluster:rabbitmq"], ["read"], kind="other"),
    "rich with queue and exchange": rich(
        ["cluster:rabbitmq/queue:orders/exchange:amq.topic", "cluster:rabbitmq/queue:team/exchange:team"],
        ["read"],
    ),
    "rich with a variable": rich(["cluster:rabbitmq/queue:orders-{sub}"], ["read"]),
    "rich with an own prefix": rich(
        ["cluster:bare/queue:team"], ["read"], aud="bare", scope="tag:management", user_name="al"
    ),
}


def prepare(api):
    for vhost in VHOSTS:
        api.request("PUT", path("vhosts", vhost), {})
        api.request(
            "PUT", path("permissions", vhost, "guest"), dict.fromkeys(["configure", "write", "read"], ".*")
        )
        for queue in QUEUES:
            api.request(
                "PUT",
                path("queues", vhost, queue),
                {"durable": True, "arguments": {"x-queue-type": "classic"}},
            )


def publish(channel, key):
    channel.basic_publish("amq.topic", key, b"")
    channel.basic_qos()  # A refusal arrives before this answer.


ACTIONS = {
    "configure": (
        QUEUES,
        lambda ch, q: ch.queue_declare(q, durable=True, arguments={"x-queue-type": "classic"}),
    ),
    "read": (QUEUES, lambda ch, q: ch.basic_get(q)),
    "publish": (KEYS, publish),
    "bind": (KEYS, lambda ch, key: ch.queue_unbind("orders", "amq.topic", key)),
}


def rights_in(port, vhost, token):
    credentials = pika.PlainCredentials("ignored", token)
    try:
        connection = pika.BlockingConnection(
            pika.ConnectionParameters(
                "127.0.0.1", port, vhost, credentials, socket_timeout=60, stack_timeout=60
            )
        )
    except pika.exceptions.ProbableAuthenticationError:
        return "login refused"
    except pika.exceptions.ProbableAccessDeniedError:
        return "vhost refused"
    with connection:
        channel = connection.channel()
        rights = {verb: [] for verb in ACTIONS}
        for verb, (names, action) in ACTIONS.items():
            for name in names:
                try:
                    action(channel, name)
                    rights[verb].append(name)
                except pika.exceptions.ChannelClosedByBroker as e:
                    assert e.reply_code == 403, e
                    channel = connection.channel()
    return {verb: "all" if names == ACTIONS[verb][0] else names for verb, names in rights.items() if names}


def outcome(api, port, claims):
    token = rsa_key().token(**claims)
    me = api.request("GET", "whoami", headers={"Authorization": f"Bearer {token}"})
    user = [me.body["name"], *sorted(me.body["tags"])] if me.status == 200 else me.status
    return {"user": user, **{vhost: rights_in(port, vhost, token) for vhost in VHOSTS}}


def record(amqp_port, http_port, *rabbitmqctl):
    subprocess.run([*rabbitmqctl, "add_signing_key", "rsa", "--pem=" + rsa_key().pem().decode()], check=True)
    broker = types.SimpleNamespace(port=lambda node, kind: int(http_port))
    prepare(Api(broker))
    lines = [
        f" {json.dumps(name)}: {json.dumps(outcome(Api(broker, login=None), int(amqp_port), claims))}"
        for name, claims in CASES.items()
    ]
    with open(RECORDING, "w") as f:
        f.write("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    record(*sys.argv[1:])
