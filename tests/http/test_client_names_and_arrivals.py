"""What tells an operator who a client is, and that a queue gets messages from the broker itself."""
import pika
import pytest

from http_api import Api, path
from tenants import Tenant
from waiting import wait_until
from warren import CONNECTION_LIMITS, Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, "warren.doctor.window = 1000\n") as running:
        yield running


@pytest.fixture
def tenant(cluster):
    made = Tenant(cluster)
    made.ctl("set_permissions", "guest", ".*", ".*", ".*")
    yield made
    made.close()


def named_channel(tenant, name):
    parameters = pika.ConnectionParameters("127.0.0.1", tenant.cluster.port("n2"), tenant.vhost,
                                           client_properties={"connection_name": name}, **CONNECTION_LIMITS)
    tenant.connections.append(pika.BlockingConnection(parameters))
    return tenant.connections[-1].channel()


def test_connections_are_filtered_by_the_clients_name(cluster, tenant):
    for name in "Billing worker", "mailer":
        named_channel(tenant, name)
    api = Api(cluster)
    for query in "name=billing", "name=%5Ebill.*r%24&use_regex=true":
        [found] = api.get(f"connections?page=1&columns=name&{query}")["items"]
        assert api.get(path("connections", found["name"]))["user_provided_name"] == "Billing worker"
    api.expect(404, "GET", "connections/mailer")


@pytest.mark.parametrize("name", ["billing worker", "long " * 400], ids=["short", "long"])
def test_consumers_and_findings_have_the_clients_name(cluster, tenant, name):
    api, channel, shown = Api(cluster), named_channel(tenant, name), name[:255]
    channel.queue_declare("jobs", durable=True)
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("jobs", lambda *_: None)
    assert tenant.json("list_consumers", "user_provided_name") == [{"user_provided_name": shown}]

    def findings():
        for key in "jobs", "nowhere":
            channel.basic_publish("", key, b"job")
        naming = [f for f in api.get("health/findings")["findings"] if f"client '{shown}'" in str(f)]
        return {f["object"]["kind"] for f in naming} == {"queue", "exchange"} and naming

    assert [f["consumer"]["user_provided_name"] for f in wait_until(findings) if "consumer" in f] == [shown]


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_dead_letters_and_moved_messages_count_as_arrivals(cluster, tenant, kind):
    api, channel = Api(cluster), tenant.channel("n2")
    tenant.channel().queue_declare("dead", durable=True, arguments={"x-queue-type": kind})
    channel.queue_declare("jobs", durable=True, arguments={
        "x-max-length": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
    for _ in range(5):
        channel.basic_publish("", "jobs", b"job")
    tenant.ctl("move_messages", "jobs", "dead", "--all")
    dead = path("queues", tenant.vhost, "dead")
    wait_until(lambda: api.get(dead).get("messages") == 5)
    assert api.get(dead)["message_stats"]["publish"] == 5
    assert api.get(path("vhosts", tenant.vhost))["message_stats"]["publish"] == 5
