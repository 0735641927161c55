"""What a restore or an import does to objects that it does not name."""
import json

import pytest

from http_api import Api, path
from plan_model import objects_of
from tenants import Tenant, depth
from waiting import wait_until

CLASSIC = {"x-queue-type": "classic"}


@pytest.fixture
def tenant(single):
    made = Tenant(single)
    yield made
    made.close()


def fill(channel, queue, count, arguments=CLASSIC, body=b"m"):
    channel.queue_declare(queue, durable=True, arguments=arguments)
    for _ in range(count):
        channel.basic_publish("", queue, body)


def plan(tenant, *words):
    rows = json.loads(tenant.ctl("restore", *words, "--dry-run", "--formatter", "json", check=False).stdout)
    return {(row["kind"], row["name"]): (row["action"], row["messages"]) for row in rows}


@pytest.mark.parametrize("kind, key, is_in_backup", [
    ("topic", "k", True), ("topic", "k", False), ("x-consistent-hash", "3", True),
    ("x-local-random", "", True)])
def test_a_replaced_queues_auto_delete_exchange_stays(single, tenant, tmp_path, kind, key, is_in_backup):
    channel = tenant.channel()
    fill(channel, "q", 1)
    tenant.ctl("backup", tmp_path / "file")
    channel.exchange_declare("inner", kind, durable=True, auto_delete=True)
    channel.exchange_declare("outer", "fanout", durable=True, auto_delete=True)
    channel.queue_bind("q", "inner", key)
    channel.exchange_bind("inner", "outer")
    tenant.ctl("set_topic_permissions", tenant.user, "inner", "^k", "^k")
    if is_in_backup:
        tenant.ctl("backup", tmp_path / "file")
    before = objects_of(single, tenant.vhost)
    tenant.ctl("restore", "--overwrite", tmp_path / "file", "q")
    assert objects_of(single, tenant.vhost) == before
    channel.basic_publish("outer", key, b"new", mandatory=True)
    assert depth(channel, "q") == 2
    channel.queue_delete("q")
    assert objects_of(single, tenant.vhost) == {}


def test_a_second_run_removes_the_binding_that_an_interrupted_one_left(single, tenant, tmp_path):
    channel = tenant.channel()
    fill(channel, "q", 1)
    channel.exchange_declare("x", durable=True, auto_delete=True)
    channel.queue_bind("q", "x", "k")
    tenant.ctl("backup", tmp_path / "file")
    before = objects_of(single, tenant.vhost)
    channel.exchange_bind("x", "x", "k", {"x-warren-restore": True})
    channel.queue_delete("q")
    tenant.ctl("restore", "--overwrite", tmp_path / "file", "q")
    assert objects_of(single, tenant.vhost) == before


@pytest.mark.parametrize("messages", [0, 1])
def test_a_kept_queue_is_not_paused_again(tenant, tmp_path, messages):
    channel = tenant.channel()
    fill(channel, "q", messages)
    tenant.ctl("pause_queue", "q")
    tenant.ctl("backup", tmp_path / "file")
    tenant.ctl("resume_queue", "q")
    channel.queue_purge("q")
    tenant.ctl("restore", "--keep-existing", tmp_path / "file")
    assert tenant.json("list_queues", "paused", "messages") == [{"paused": False, "messages": messages}]


def test_only_overwrite_restores_a_policy_that_cuts_an_existing_queue(tenant, tmp_path):
    file, channel = tmp_path / "file", tenant.channel()
    tenant.ctl("set_policy", "short", "", '{"max-length": 2}')
    tenant.ctl("backup", file)
    tenant.ctl("clear_policy", "short")
    fill(channel, "q", 5)
    refused = tenant.ctl("restore", file, check=False)
    assert refused.returncode == 65 and "3 of its 5 messages are dropped" in refused.stderr
    tenant.ctl("restore", file, "--keep-existing")
    assert tenant.json("list_policies") == [] and depth(channel, "q") == 5
    assert plan(tenant, file, "--overwrite")["backlog", "q"] == ("cut", 3)
    assert "3 of its 5 messages are dropped" in tenant.ctl("restore", file, "--overwrite").stderr
    wait_until(lambda: depth(channel, "q") == 2)


def test_a_length_limit_does_not_hide_what_a_time_to_live_removes(tenant, tmp_path):
    file, channel = tmp_path / "file", tenant.channel()
    tenant.ctl("set_policy", "short", "", '{"max-length": 4, "message-ttl": 1}')
    tenant.ctl("backup", file)
    tenant.ctl("clear_policy", "short")
    fill(channel, "q", 5)
    assert plan(tenant, file, "--overwrite")["backlog", "q"] == ("cut", "")
    assert "up to 5 of its messages are dropped" in tenant.ctl("restore", file, "--overwrite").stderr
    wait_until(lambda: depth(channel, "q") == 0)


def test_no_queue_sees_half_of_the_imported_policies(single, tenant):
    def put(first, second):
        policies = [{"name": name, "pattern": pattern, "priority": 1, "definition": {"max-length": 100}}
                    for name, pattern in (("first", first), ("second", second))]
        policies.insert(1, {"name": "low", "pattern": "", "definition": {"max-length": 1}})
        policies[2:2] = [{"name": f"other{i}", "pattern": f"^{first}-", "definition": {"max-length": 1}}
                         for i in range(300)]
        Api(single).expect(204, "POST", path("definitions", tenant.vhost), {"policies": policies})

    channel = tenant.channel()
    put("a", "b")
    for queue in "ab":
        fill(channel, queue, 3)
    put("b", "a")
    for queue in "ab":
        fill(channel, queue, 1)
        assert depth(channel, queue) == 4


def test_the_plan_knows_of_exclusive_queues(tenant, tmp_path):
    channel = tenant.channel()
    fill(channel, "q", 1)
    channel.exchange_declare("x", "direct", durable=True)
    tenant.ctl("backup", tmp_path / "file")
    channel.queue_delete("q")
    channel.exchange_delete("x")
    channel.exchange_declare("x", "fanout", durable=True)
    channel.queue_declare("q", exclusive=True)
    channel.queue_bind("q", "x")
    rows = plan(tenant, tmp_path / "file", "--overwrite")
    assert (rows["queues", "q"][0], rows["bindings", "x -> q"][0]) == ("fail", "delete")
    assert tenant.ctl("restore", tmp_path / "file", "--overwrite", check=False).returncode == 75
    assert depth(channel, "q") == 0


def test_messages_that_a_streams_retention_takes_at_once_fail_the_restore(tenant, tmp_path):
    channel, stream = tenant.channel(), {"x-queue-type": "stream", "x-stream-max-segment-size-bytes": 2000}
    fill(channel, "log", 20, stream, bytes(1000))
    tenant.ctl("backup", tmp_path / "file")
    channel.queue_delete("log")
    tenant.ctl("set_policy", "small", "", '{"max-length-bytes": 6000}')
    fill(channel, "log", 0, stream)
    rows = plan(tenant, tmp_path / "file")
    done = tenant.ctl("restore", tmp_path / "file", check=False)
    held = tenant.json("backup", tmp_path / "after")["messages"]
    assert done.returncode == 75 and f"{20 - held} of 20 messages were removed" in done.stderr
    assert f"and {held} messages" in done.stderr and {("limit", "log"), ("settings", "log")} <= rows.keys()
