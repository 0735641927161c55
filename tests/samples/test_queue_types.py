"""The two queue types of adding-a-queue-type.md work in a server that was built as that page says."""
import os
import re
import urllib.request
from pathlib import Path

import pika
import pytest

from http_api import Api
from waiting import wait_until
from warren import Cluster

TOP = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("WARREN_BUILD", TOP / "build"))


@pytest.fixture(scope="module")
def node():
    conf = "default_queue_type = warren_latest_queue"
    with Cluster(1, conf=conf, env={"WARREN_BUILD": str(BUILD / "samples")}) as running:
        yield running


def open_channel(node):
    channel = node.connect("n1").channel()
    channel.confirm_delivery()
    return channel


def declare(channel, name, kind, **arguments):
    return channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind, **arguments})


def listed(node):
    return {q["name"]: q for q in node.json("n1", "list_queues", "name", "type", "messages", "policy")}


def scrape(node):
    port = node.port("n1", "prometheus")
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics/per-object") as answer:
        return answer.read().decode()


def exchange_one(channel, name, body):
    """Starts a consumer, publishes a message, and returns what the consumer has got."""
    got = []
    tag = channel.basic_consume(name, lambda *delivery: got.append(delivery[-1]), auto_ack=True)
    channel.basic_publish("", name, body)
    wait_until(lambda: channel.connection.process_data_events() or got, "a delivery")
    channel.basic_cancel(tag)
    return got


@pytest.mark.parametrize("kind", ["latest", "echo"])
def test_a_sample_queue_lives_through_a_restart_until_it_is_deleted(node, kind):
    channel = open_channel(node)
    declare(channel, kind, kind)
    assert exchange_one(channel, kind, b"before") == [b"before"]
    assert listed(node)[kind]["type"] == kind
    label = f'queue_type="warren_{kind}_queue"'
    metrics = scrape(node)
    info = rf'^rabbitmq_queue_info{{.*queue="{kind}",{label},membership="leader"}} 1$'
    delivered = rf'^rabbitmq_global_messages_delivered_total{{protocol="amqp091",{label}}} [1-9]'
    assert len(re.findall(info, metrics, re.M)) == 1
    assert re.search(delivered, metrics, re.M)
    channel.connection.close()

    for step in ("stop", "start", "await"):
        node.do(step, "n1")
    channel = open_channel(node)
    channel.queue_declare(kind, passive=True)
    assert exchange_one(channel, kind, b"after") == [b"after"]

    channel.queue_delete(kind)
    wait_until(lambda: kind not in listed(node) and f'queue="{kind}"' not in scrape(node), "the queue to go")
    channel.connection.close()


def test_a_sample_type_can_be_the_default_and_is_offered_to_the_console(node):
    with node.connect("n1") as connection:
        connection.channel().queue_declare("untyped", durable=True)
    assert node.queue_row("n1", "untyped", "type")["type"] == "latest"
    overview = Api(node).get("overview")
    assert overview["default_queue_type"] == "latest"
    assert [t["name"] for t in overview["queue_types"]] == ["quorum", "classic", "stream", "latest", "echo"]


def test_a_shared_type_has_its_own_rule_and_stores_its_messages(node):
    channel = open_channel(node)
    declare(channel, "price", "latest")
    for body in (b"1", b"2", b"3"):
        channel.basic_publish("", "price", body)
    channel.connection.close()
    for step in ("kill", "start", "await"):
        node.do(step, "n1")
    channel = open_channel(node)
    assert [channel.basic_get("price", auto_ack=True)[2] for _ in range(2)] == [b"3", None]
    channel.connection.close()


def test_a_driver_decides_the_outcome_of_a_publish(node):
    channel = open_channel(node)
    declare(channel, "unheard", "echo")
    with pytest.raises(pika.exceptions.NackError):
        channel.basic_publish("", "unheard", b"x")
    channel.connection.close()


def test_arguments_and_policies_follow_the_traits(node):
    channel = open_channel(node)
    declare(channel, "p.latest", "latest", **{"x-message-ttl": 1000})
    declare(channel, "p.echo", "echo")
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406.*x-message-ttl"):
        declare(channel, "p.refused", "echo", **{"x-message-ttl": 1000})
    channel.connection.close()
    node.ctl("n1", "set_policy", "ttl", r"^p\.", '{"message-ttl": 5000}', "--apply-to", "queues")
    assert listed(node)["p.latest"]["policy"] == "ttl"
    assert not listed(node)["p.echo"]["policy"]


def test_a_backup_restores_queues_of_both_types(node, tmp_path):
    channel = open_channel(node)
    for kind in ("latest", "echo"):
        declare(channel, f"existing.{kind}", kind)
    declare(channel, "b.latest", "latest")
    declare(channel, "b.echo", "echo")
    channel.basic_publish("", "b.latest", b"kept")
    node.ctl("n1", "backup", str(tmp_path / "backup"))
    channel.queue_delete("b.latest")
    channel.queue_delete("b.echo")
    node.ctl("n1", "restore", str(tmp_path / "backup"), "--keep-existing")
    assert channel.basic_get("b.latest", auto_ack=True)[2] == b"kept"
    assert exchange_one(channel, "b.echo", b"again") == [b"again"]
    channel.connection.close()


def test_the_page_names_every_member_of_a_driver():
    header = (TOP / "node/queue/queue_driver.h").read_text()
    table = re.search(r"^struct queue_driver \{(.*?)^\};", header, re.S | re.M)[1]
    members = set(re.findall(r"\(\*(\w+)\)\(", table)) | {"export"}
    page = (TOP / "docs/internals/adding-a-queue-type.md").read_text()
    rows = page.split("| Members of `struct queue_driver`")[1].split("\n\n")[0].splitlines()[2:]
    assert {name for row in rows for name in re.findall(r"`(\w+)`", row.split("|")[1])} == members
