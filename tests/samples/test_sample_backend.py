"""Principals of a back end that answers later (sample_backend.c), on both protocols and the HTTP API."""
import os
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

import raw_client
from http_api import Api
from stream_client import Code, Key, StreamClient, string
from waiting import wait_until
from warren import Cluster, build


@pytest.fixture(scope="module")
def nodes():
    # One worker, so that a login that blocked it would hold up everything else.
    conf = "warren.workers = 1\nhandshake_timeout = 120000\n"
    conf += "auth_backends.1 = internal\nauth_backends.2 = sample\n"
    with Cluster(2, conf=conf, env={"WARREN_BUILD": os.path.join(build, "samples")}) as running:
        yield running


def connect(nodes, user, secret, node="n1"):
    parameters = nodes.parameters(node, socket_timeout=120, stack_timeout=120)
    parameters.credentials = pika.PlainCredentials(user, secret)
    return pika.BlockingConnection(parameters)


def states(nodes):
    return [row["state"] for row in nodes.json("n1", "list_connections", "state")]


def test_the_worker_serves_others_while_a_login_waits(nodes):
    wait_until(lambda: not states(nodes), "earlier connections to end")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(connect, nodes, "ext-a", "held ^a 0")
        wait_until(lambda: states(nodes) == ["starting"], "the connection")
        nodes.declare("n1", "meanwhile")
        assert not waiting.done()

        def release():
            connect(nodes, "ext-b", "release ^b 0").close()
            return waiting.done()

        wait_until(release, "the held login")
    with waiting.result():
        assert "ext-a" in [row["user"] for row in nodes.json("n2", "list_connections", "user")]


def test_a_client_that_leaves_while_its_login_waits_is_forgotten(nodes):
    with StreamClient(nodes.port("n1", "stream"), login=False) as client:
        client.peer_properties()
        client.sasl_handshake()
        response = b"\0ext-a\0held ^a 0"
        body = string("PLAIN") + len(response).to_bytes(4, "big") + response
        client.send(Key.SASL_AUTHENTICATE, bytes(4) + body)
    wait_until(lambda: not states(nodes), "the connection to go")
    connect(nodes, "ext-b", "release ^b 0").close()


@pytest.mark.parametrize("how", ["silent", "broken"])
def test_a_back_end_without_an_answer_denies(nodes, how):
    with pytest.raises(pika.exceptions.ProbableAuthenticationError, match="403"):
        connect(nodes, f"ext-{how}", f"{how} .* 0")
    Api(nodes, login=f"ext-{how}:{how} .* 0").expect(401, "GET", "whoami")
    line = f"user 'ext-{how}' - a back end failed or did not answer in time"
    wait_until(lambda: line in nodes.do("logs", "n1").stdout, "the reason in the log")


def test_grants_apply_in_place_of_the_stored_permissions_of_the_same_name(nodes):
    nodes.ctl("n1", "add_user", "ext-twin", "stored")
    nodes.ctl("n1", "set_permissions", "ext-twin", ".*", ".*", ".*")
    with connect(nodes, "ext-twin", "later ^mine 0") as connection:
        connection.channel().queue_declare("mine", durable=True)
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="configure access to queue 'other'"):
            connection.channel().queue_declare("other", durable=True)
    with StreamClient(nodes.port("n1", "stream"), user="ext-twin", password="later ^mine 0") as client:
        assert client.create("mine-stream") == Code.OK
        assert client.create("other-stream") == Code.ACCESS_REFUSED
    api = Api(nodes, login="ext-twin:later ^mine 0")
    assert api.get("whoami") == {"name": "ext-twin", "tags": ["management"], "is_internal_user": False}
    api.put("queues/%2F/mine-too", {"durable": True})
    api.expect(401, "PUT", "queues/%2F/other", {"durable": True})
    api.expect(401, "GET", "users")


def test_other_nodes_answer_for_a_user_that_they_have_no_record_of(nodes):
    with connect(nodes, "ext-far", "now ^far 0", "n2"), nodes.connect("n2"):
        rows = Api(nodes, login="ext-far:now ^far 0").get("connections")
    assert [(row["user"], row["node"]) for row in rows] == [("ext-far", "n2@localhost")]


def renew(client, secret):
    return client.call(0, "connection.update-secret", new_secret=secret, reason="renewal").name


def test_a_new_secret_takes_a_cached_permission_away(nodes):
    client = raw_client.login(nodes, response=b"\0ext-a\0now .* 0")
    client.call(1, "confirm.select")
    client.publish("amq.topic", "k")
    assert client.recv().name == "basic.ack"
    assert renew(client, "later ^nothing$ 0") == "connection.update-secret-ok"
    client.publish("amq.topic", "k")
    assert "write access to exchange 'amq.topic'" in str(client.until("channel.close", "basic.ack").values)
    client.drop()


def test_an_idle_connection_is_closed_when_its_credentials_expire(nodes):
    client = raw_client.login(nodes, response=b"\0ext-a\0now .* 0")
    assert renew(client, "now .* 1500") == "connection.update-secret-ok"
    assert "CONNECTION_FORCED - credential expired" in str(client.until("connection.close").values)
    client.drop()


def test_a_client_that_leaves_while_its_renewal_waits_is_forgotten(nodes):
    def is_listed():
        return "ext-gone" in [row["user"] for row in nodes.json("n1", "list_connections", "user")]

    client = raw_client.login(nodes, response=b"\0ext-gone\0now .* 0")
    client.send(0, "connection.update-secret", new_secret="held .* 0", reason="renewal")
    assert is_listed()
    client.drop()
    wait_until(lambda: not is_listed(), "the connection to go")
    connect(nodes, "ext-b", "release ^b 0").close()


def test_the_connection_limit_of_a_principal_holds_for_the_cluster(nodes):
    def is_refused():
        try:
            connect(nodes, "ext-single", "now .* 0", "n2").close()
            return False
        except pika.exceptions.AMQPConnectionError as error:
            return "user connection limit (1) is reached" in repr(error)

    with connect(nodes, "ext-single", "now .* 0"):
        wait_until(is_refused, "n2 to count the connection on n1")
