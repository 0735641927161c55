"""What probes, test libraries and start scripts for RabbitMQ ask of a node. tests/deploy runs the image."""
import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from http_api import Api
from lone_node import Node
from rabbitmq_tools import Tools
from waiting import wait_until
from warren import Cluster, build

SIZE_IS_REACHED = "rabbit_nodes:reached_target_cluster_size()."


def test_a_member_that_is_down_counts_towards_the_target_cluster_size():
    with Cluster(3, "cluster_formation.target_cluster_size_hint = 3\n") as cluster:
        cluster.do("kill", "n3")
        wait_until(lambda: len(cluster.json("n1", "cluster_status")["running_nodes"]) == 2, "n3 to be down")
        Api(cluster).expect(200, "GET", "health/checks/reached-target-cluster-size")
        assert cluster.ctl("n1", "eval", SIZE_IS_REACHED).stdout == "true\n"


def test_a_cluster_with_too_few_members_has_not_reached_its_target_size(box):
    with Node(box).start() as node:
        node.stop()
        node.configure("cluster_formation.target_cluster_size_hint = 2\n")
        node.start()
        assert node.ctl("eval", SIZE_IS_REACHED).stdout == "false\n"
        assert "1 of 2 nodes" in node.ctl("has_reached_target_cluster_size", check=False).stderr


@pytest.mark.parametrize("resource, reason", [("memory", "low on memory"), ("disk", "low on disk")])
def test_eval_sets_and_clears_an_alarm(single, resource, reason):
    """The expressions are those of the Java clients' test suites."""
    alarm = f"{{resource_limit, {resource}, node()}}"
    heard = []
    with single.connect("n1") as connection:
        connection.add_on_connection_blocked_callback(lambda _, frame: heard.append(frame.method.reason))
        connection.add_on_connection_unblocked_callback(lambda *_: heard.append("unblocked"))
        channel = connection.channel()
        assert single.ctl("n1", "eval", f"rabbit_alarm:set_alarm({{{alarm}, []}}).").stdout == "ok\n"
        single.ctl("n1", "set_vm_memory_high_watermark", "0.6")  # A new limit does not end it.
        assert [a["resource"] for a in single.json("n1", "status")["alarms"]] == [resource]
        channel.basic_publish("", "nowhere", b"")
        wait_until(lambda: connection.process_data_events(0.05) or heard, "connection.blocked")
        assert single.ctl("n1", "eval", f"rabbit_alarm:clear_alarm({alarm}).").stdout == "ok\n"
        wait_until(lambda: connection.process_data_events(0.05) or len(heard) == 2, "connection.unblocked")
    assert heard == [reason, "unblocked"]


def test_eval_does_not_clear_an_alarm_that_has_a_cause(single):
    single.ctl("n1", "set_disk_free_limit", "1000PB")
    try:
        single.ctl("n1", "eval", "rabbit_alarm:clear_alarm({resource_limit, disk, node()}).")
        assert single.ctl("n1", "check_alarms", check=False).returncode == 69
    finally:
        single.ctl("n1", "set_disk_free_limit", "50MB")


def test_eval_prints_as_rabbitmq_does(single):
    spaced = " rabbit_nodes : reached_target_cluster_size ( )\n"
    assert single.ctl("n1", "-s", "eval", spaced).stdout == "true\n"
    assert single.json("n1", "eval", spaced) == {"node": "n1@localhost", "value": True, "result": "ok"}


@pytest.mark.parametrize("code", [
    "", 'login("hunter2").', "rabbit_nodes:reached_target _cluster_size().", SIZE_IS_REACHED + " halt().",
    "rabbit_alarm:set_alarm({{resource_limit, memory, other@host}, []})."])
def test_eval_refuses_other_code_and_names_what_it_knows(single, code):
    done = single.ctl("n1", "eval", code, check=False)
    assert (done.returncode, done.stdout) == (69, "")
    assert "cannot run Erlang code" in done.stderr and SIZE_IS_REACHED in done.stderr
    assert "hunter2" not in single.do("logs", "n1").stdout


def test_the_variables_of_bitnamis_image_get_a_warning_without_their_values(box):
    names = ["RABBITMQ_USERNAME", "RABBITMQ_PASSWORD", "RABBITMQ_PASSWORD_FILE", "RABBITMQ_ERL_COOKIE",
             "RABBITMQ_NODE_NAME", "RABBITMQ_PLUGINS", "RABBITMQ_LDAP_SERVERS"]
    env = {**dict.fromkeys(names, "hunter2"), "RABBITMQ_PORT": "tcp://127.0.0.1:5672",
           "RABBITMQ_FORCE_BOOT": ""}
    done = Node(box, env=env).run("--check-config")
    assert done.returncode == 0 and "hunter2" not in done.stdout + done.stderr
    assert sorted(re.findall(r"(RABBITMQ_\w+).*Bitnami", done.stderr)) == sorted(names)


def test_an_exact_list_of_plugins_is_the_same_after_set_as_on_a_new_node(box):
    listed = ["rabbitmq_management", "rabbitmq_shovel", "rabbitmq_top"]
    with Node(box, "warren.exact_plugins = true\n") as node:
        tools, file = Tools(node.directory, node.conf), Path(node.directory, "enabled_plugins")

        def running():
            answer = json.loads(tools.run("rabbitmq-plugins", "list", "--formatter", "json").stdout)
            return {plugin["name"] for plugin in answer["plugins"] if plugin["running"]}

        file.write_text(f"[{','.join(listed)}].")
        node.start()
        as_new = running()
        assert as_new == {*listed[:2], "rabbitmq_management_agent", "rabbitmq_web_dispatch"}
        tools.run("rabbitmq-plugins", "set", "rabbitmq_stream")
        assert running() == {"rabbitmq_stream"} and file.read_text() == "[rabbitmq_stream].\n"
        assert "rabbitmq_top" in tools.run("rabbitmq-plugins", "set", *listed).stderr
        assert running() == as_new
        node.stop()
        file.write_text("[rabbitmq_stream].")
        node.start()
        assert running() == {"rabbitmq_stream"}


# ---- rabbitmqadmin ----

@pytest.fixture
def admin(single, tmp_path):
    def run(*words, exit_code=0, given=b""):
        command = [os.path.join(build, "warren-admin"), "-H", "127.0.0.1", "-P", str(Api(single).port)]
        done = subprocess.run([*command, *map(str, words)], capture_output=True, input=given, timeout=180,
                              env={**os.environ, "HOME": str(tmp_path)})
        assert done.returncode == exit_code, done.stderr
        return (done.stdout + done.stderr).decode()
    return run


def test_rabbitmqadmin_declares_what_testcontainers_for_java_does(single, admin):
    api, ttl = Api(single), '{"x-message-ttl":1000}'
    assert admin("declare", "vhost", "name=a/b", "tracing=true") == "vhost declared\n"
    admin("declare", "vhost_limit", "vhost=a/b", "name=max-queues", "value=7")
    admin("declare", "user", "name=app", "password=p=w", "tags=")
    admin("declare", "user", "name=boss", "password=pw", "tags=management,policymaker")
    admin("declare", "permission", "vhost=a/b", "user=guest", "configure=.*", "write=.*", "read=^q")
    admin("--vhost=a/b", "declare", "exchange", "name=x", "type=topic", "auto_delete=false", "internal=true",
          "durable=false", "arguments={}")
    admin("declare", "exchange", "name=x", "type=direct")
    admin("declare", "queue", "name=q 1", "auto_delete=false", "durable=true", f"arguments={ttl}")
    admin("declare", "queue", "name=q2", "queue_type=stream")
    admin("declare", "binding", "source=x", "destination=q2")
    admin("declare", "binding", "source=x", "destination=amq.topic", "routing_key=k",
          "destination_type=exchange", 'arguments={"a":1}')
    admin("declare", "policy", "--vhost=a/b", "name=p", "pattern=^q", "priority=3", "apply-to=queues",
          'definition={"max-length":5}')
    admin("declare", "operator_policy", "name=o", "pattern=^z", 'definition={"max-length":9}')
    admin("declare", "parameter", "component=federation-upstream", "name=up", 'value={"uri":"amqp://"}')

    assert api.get("vhosts/a%2Fb")["tracing"] is True
    assert api.get("vhost-limits/a%2Fb")[0]["value"] == {"max-queues": 7}
    single.ctl("n1", "authenticate_user", "app", "p=w")
    assert api.get("users/app")["tags"] == []
    assert api.get("users/boss")["tags"] == ["management", "policymaker"]
    assert api.get("permissions/a%2Fb/guest")["read"] == "^q"
    exchanges = [api.get(f"exchanges/{vhost}/x") for vhost in ("a%2Fb", "%2F")]
    assert [(x["type"], x["internal"], x["durable"]) for x in exchanges] == [("topic", True, False),
                                                                             ("direct", False, True)]
    assert api.get("queues/%2F/q%201")["arguments"]["x-message-ttl"] == 1000
    assert api.get("queues/%2F/q2")["type"] == "stream"
    assert sorted((b["destination"], b["routing_key"], b["arguments"])
                  for b in api.get("exchanges/%2F/x/bindings/source")) == [("amq.topic", "k", {"a": 1}),
                                                                           ("q2", "", {})]
    policy = api.get("policies/a%2Fb/p")
    assert (policy["priority"], policy["apply-to"], policy["definition"]) == (3, "queues", {"max-length": 5})
    assert api.get("operator-policies/%2F/o")["definition"] == {"max-length": 9}
    assert api.get("parameters/federation-upstream/%2F/up")["value"]["uri"] == "amqp://"


def test_rabbitmqadmin_lists_purges_deletes_exports_and_imports(single, admin, tmp_path):
    api = Api(single)
    api.put("vhosts/lists")
    single.declare("n1", "in another vhost")
    assert admin("-V", "lists", "list", "queues") == "No items\n"
    admin("-V", "lists", "declare", "queue", "name=jobs")
    admin("-V", "lists", "declare", "binding", "source=amq.direct", "destination=jobs")
    assert "| jobs | True    |\n" in admin("-V", "lists", "list", "queues", "name", "durable")
    assert "lists\tjobs\n" in admin("-q", "-f", "tsv", "list", "queues", "vhost", "name")
    api.publish("jobs", "one", "lists")
    admin("-V", "lists", "purge", "queue", "name=jobs")
    assert api.take("jobs", "lists") == []
    admin("-V", "lists", "export", tmp_path / "saved.json")
    admin("-V", "lists", "delete", "binding", "source=amq.direct", "destination_type=queue",
          "destination=jobs")
    assert api.get("exchanges/lists/amq.direct/bindings/source") == []
    assert admin("-V", "lists", "delete", "queue", "name=jobs") == "queue deleted\n"
    admin("-V", "lists", "import", tmp_path / "saved.json")
    assert [b["destination"] for b in api.get("exchanges/lists/amq.direct/bindings/source")] == ["jobs"]


def test_the_table_of_rabbitmqadmin_lines_up_with_wide_characters(single, admin):
    Api(single).put("vhosts/wide")
    admin("-V", "wide", "declare", "queue", "name=注文一覧")
    assert admin("-V", "wide", "list", "queues", "name", "durable").splitlines() == [
        "+----------+---------+",
        "| name     | durable |",
        "+----------+---------+",
        "| 注文一覧 | True    |",
        "+----------+---------+"]


def test_rabbitmqadmin_publishes_and_gets(admin, tmp_path):
    admin("declare", "queue", "name=mail")
    assert admin("get", "queue=mail") == "No items\n"
    assert admin("publish", "routing_key=nosuch", "payload=a") == "Message published but NOT routed\n"
    assert admin("publish", "exchange=", "routing_key=mail", given=b"\xff\0\n") == "Message published\n"
    admin("publish", "routing_key=mail", "payload=a=\x1b[2J\x9b", 'properties={"message_id": "m"}')
    for form in "table", "tsv", "raw_json", "pretty_json":
        shown = admin("-f", form, "get", "queue=mail", "count=2")
        assert "/wAK" in shown and "message_id" in shown and "\x1b" not in shown and "\x9b" not in shown
    take = ["get", "queue=mail", "ackmode=ack_requeue_false"]
    for refused in ["-f", "nosuch"], [f"payload_file={tmp_path}/no/such"], ["count=2", "payload_file=x"]:
        admin(*take, *refused, exit_code=1)
    for body in b"\xff\0\n", "a=\x1b[2J\x9b".encode():
        assert "payload_bytes" in admin(*take, f"payload_file={tmp_path}/body")
        assert (tmp_path / "body").read_bytes() == body
    assert "no message" in admin(*take, f"payload_file={tmp_path}/body", exit_code=1)
    assert (tmp_path / "body").read_bytes() == body


def test_rabbitmqadmin_takes_its_login_from_the_file_in_the_home_directory(admin, tmp_path):
    (tmp_path / ".rabbitmqadmin.conf").write_text("[default]\nusername = guest\npassword = wrong\n")
    assert "401" in admin("list", "vhosts", exit_code=1)
    admin("-p", "guest", "list", "vhosts")


@pytest.mark.parametrize("words, complaint", [
    ("publish payload=a", "routing_key= is missing"), ("get messages --queue bad", "NAME=VALUE"),
    ("declare queue", "name= is missing"), ("declare queue name=", "must not be empty"),
    ("declare queue name=bad colour=red", "no argument 'colour'"),
    ("declare queue name=bad durable=1", "true or false"),
    ("declare queue name=bad arguments={", "must be JSON"), ("declare queue --name bad", "NAME=VALUE"),
    ("declare user name=guest tags=", "password"), ("declare exchange name=bad type=nosuch", "nosuch"),
    ("declare binding source=a destination=b destination_type=c", "queue or exchange"),
    ("import /nonexistent", "/nonexistent"), ("show", "no such command"),
    ("-N other list users", "cannot read")])
def test_rabbitmqadmin_says_what_is_wrong(admin, words, complaint):
    assert complaint in admin(*words.split(), exit_code=1)
