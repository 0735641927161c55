"""A node whose disk is slow gives no answer that another node has outdated."""
import pika
import pytest

from http_api import Api
from injection import slow_syncs
from warren import CONNECTION_LIMITS


@pytest.fixture
def lagging(cluster):
    with slow_syncs(cluster, ["n3"], 0.1):
        yield cluster


def logs_in_by_amqp(cluster, user):
    credentials = pika.PlainCredentials(user, "secret")
    address = pika.ConnectionParameters("127.0.0.1", cluster.port("n3"), "/", credentials,
                                        **CONNECTION_LIMITS)
    try:
        pika.BlockingConnection(address).close()
    except (pika.exceptions.ProbableAuthenticationError, pika.exceptions.ProbableAccessDeniedError):
        return False
    return True


def logs_in_by_http(cluster, user):
    return {200: True, 401: False}[Api(cluster, "n3", f"{user}:secret").request("GET", "whoami").status]


@pytest.mark.parametrize("logs_in", [logs_in_by_amqp, logs_in_by_http])
def test_a_new_user_is_let_in_and_a_deleted_one_is_not(lagging, logs_in):
    api = Api(lagging)
    for user in ("a", "b", "c"):
        api.put(f"users/{user}", {"password": "secret", "tags": "management"})
        api.put(f"permissions/%2F/{user}", {"configure": ".*", "write": ".*", "read": ".*"})
        assert logs_in(lagging, user)
        api.expect(204, "DELETE", f"users/{user}")
        assert not logs_in(lagging, user)


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_a_queue_is_listed_from_its_declaration_to_its_deletion(lagging, kind):
    with lagging.connect("n1") as connection:
        channel = connection.channel()
        for _ in range(3):
            channel.queue_declare(kind, durable=True, arguments={"x-queue-type": kind})
            assert Api(lagging, "n3").get(f"queues/%2F/{kind}")["type"] == kind
            channel.queue_delete(kind)
            assert {"name": kind} not in lagging.json("n3", "list_queues", "name")


def test_await_settled_waits_for_the_replicas_that_a_policy_asks_for(lagging):
    lagging.declare("n1", "grows", {"x-queue-type": "classic"})
    lagging.ctl("n1", "set_policy", "mirrors", "^grows$", '{"ha-mode": "all"}')
    lagging.ctl("n2", "await_settled")
    queue = Api(lagging, "n3").get("queues/%2F/grows")
    assert (queue["engine"], len(queue["members"])) == ("raft", 3)
