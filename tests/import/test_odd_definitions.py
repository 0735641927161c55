# SPDX-License-Identifier: Apache-2.0
"""Definitions that RabbitMQ can have stored, and that Warren would refuse as they are."""
import json
import subprocess
from pathlib import Path

from import_program import add_queue, add_record, hashed, kinds, run_import, write_backlog
from lone_node import Node
from rabbitmq_volume import IMPORTS, NodeOnVolume, unpack
from warren import build


def add_topic_permission(volume, exchange, pattern):
    key = ("topic_permission_key", ("user_vhost", b"admin", b"/"), exchange)
    add_record(volume, "topic_permission", "topic_permission", key, ("permission", "undefined", pattern, b""))


def test_a_topic_permission_without_its_exchange_is_left_out_only_on_request(tmp_path):
    add_topic_permission(unpack("3.13.7", tmp_path), b"not-declared", b"^a")
    command = [Path(build, "warren-import"), tmp_path, "-"]
    refused = subprocess.run(command, capture_output=True)
    assert refused.returncode == 69 and b"exchange 'not-declared'" in refused.stderr
    accepted = subprocess.run([*command, "--accept", "topic-permissions"], capture_output=True)
    assert accepted.returncode == 0 and b"not-declared" in accepted.stderr
    assert b"not-declared" not in accepted.stdout


def test_patterns_of_pcre_8_and_very_long_times_are_adapted(box, tmp_path):
    patterns = {r"^z[\w-.]+$": r"^z[\w\-.]+$", r"^z[[:alpha:]-_\p{L}-.]": r"^z[[:alpha:]\-_\p{L}\-.]",
                r"^z\y\\y[\\d-f]\Q\y\w-\E": r"^zy\\y[\\d-f]\Q\y\w-\E", r"^z\d-[\w-]": r"^z\d-[\w-]"}
    add_topic_permission(unpack("3.13.7", tmp_path), b"amq.match", rb"[\d-x]")
    for component in (b"policy", b"operator_policy"):
        for pattern in map(str.encode, patterns):
            add_record(tmp_path, "runtime_parameters", "runtime_parameters", (b"/", component, pattern),
                       [(b"pattern", pattern), (b"definition", [(b"message-ttl", 2**40), (b"expires", 5)])])
    with NodeOnVolume(box, tmp_path) as node:
        assert "matches the same names" in node.start().log()
        assert r"[\d\-x]" in [row["write"] for row in node.json("list_topic_permissions")]
        for verb in ("list_policies", "list_operator_policies"):
            rows = [row for row in node.json(verb) if row["name"] in patterns]
            assert {row["name"]: row["pattern"] for row in rows} == patterns
            assert all(str(row["definition"]).count("315360000000") == 1 for row in rows)


def test_a_queue_loses_only_its_invalid_arguments_and_only_on_request(box, tmp_path):
    """RabbitMQ 3.8.19 accepts each of these for a classic queue."""
    valid = {"x-dead-letter-routing-key": "k", "x-dead-letter-exchange": "x", "own": "text"}
    arguments = [(b"x-delivery-limit", "long", 3), (b"x-message-ttl", "long", 2**40)]
    arguments += [(key.encode(), "longstr", value.encode()) for key, value in valid.items()]
    add_queue(unpack("3.13.7", tmp_path), b"/", b"old", arguments)
    write_backlog(tmp_path / "mnesia/rabbit@localhost", "old", 3, 10)
    refusals = run_import(tmp_path, "--dry-run", code=69)["refusals"]
    assert kinds(refusals) == {"queue-arguments"} and len(refusals) == 2
    with NodeOnVolume(box, tmp_path, IMPORTS + "warren.import_rabbitmq_accept = queue-arguments\n") as node:
        assert node.start().counts()["old"] == 3 and "x-delivery-limit" in node.log()
        with node.connect(user="admin", password="secret") as connection:
            connection.channel().queue_declare("old", durable=True, arguments=valid)


def test_the_arguments_of_4_4_need_no_flag_and_can_still_be_declared(box, tmp_path):
    arguments = {"x-stream-initial-offset": 1000, "x-member-placement-tag": 1}
    add_queue(unpack("3.13.7", tmp_path), b"/", b"old",
              [(key.encode(), "long", value) for key, value in arguments.items()])
    with NodeOnVolume(box, tmp_path) as node:
        assert "x-stream-initial-offset was removed" in node.start().log()
        with node.connect(user="admin", password="secret") as connection:
            connection.channel().queue_declare("old", durable=True, arguments=arguments)


def test_patterns_are_adapted_only_in_the_export_of_an_older_release(box, tmp_path):
    old, new, file = r"[\w-.]", r"[\w\-.]", tmp_path / "definitions.json"
    document = {"permissions": [{"vhost": "/", "user": "guest", "configure": old, "write": "", "read": ""}],
                "policies": [{"vhost": "/", "name": "p", "pattern": old,
                              "definition": {"federation-upstream-pattern": old}}]}
    with Node(box).start() as node:
        for version, code in (("", 65), ("4.4.0", 65), ("4.10.0", 65), ("4.1.3", 0), ("3.13.7", 0)):
            file.write_text(json.dumps({"rabbit_version": version, **document}))
            done = node.ctl("import_definitions", file, check=False)
            assert done.returncode == code and ("matches the same names" in done.stderr) == (code == 0)
        node.ctl("import_definitions", file, "--dry-run")
        saved = json.loads(node.ctl("export_definitions", "-").stdout)
        assert saved["permissions"][0]["configure"] == saved["policies"][0]["pattern"] == new
        assert saved["policies"][0]["definition"] == {"federation-upstream-pattern": new}


def test_a_dry_run_names_what_every_node_would_refuse(box, tmp_path):
    long, ring = b"n" * 256, ("resource", b"/", "exchange", b"ring")
    add_record(unpack("3.13.7", tmp_path), "vhost", "vhost", long, [])
    add_record(tmp_path, "user", "internal_user", long, b"", [], "undefined")
    add_record(tmp_path, "runtime_parameters", "runtime_parameters", (b"/", b"policy", b"shards"),
               [(b"pattern", b"^s"), (b"definition", [(b"shards-per-node", 2)])])
    add_topic_permission(tmp_path, b"amq.match", b"(")
    add_queue(tmp_path, long, b"inside", [])
    (tmp_path / "mnesia/rabbit@localhost/msg_stores/vhosts" / hashed(long.decode())).mkdir()
    add_record(tmp_path, "durable_exchange", "exchange", ring, "x-consistent-hash", "true", "false", "false",
               [], *["undefined"] * 5)
    for weight in (b"10000", b"10001"):
        binding = ("binding", ring, weight, ("resource", b"/", "queue", b"unused"), [])
        add_record(tmp_path, "durable_route", "route", binding, "const")
    refusals = run_import(tmp_path, "--dry-run", code=69)["refusals"]
    assert kinds(refusals) == {"invalid-definitions"}
    assert [refusal["text"].split("[")[0] for refusal in refusals] == [
        "users", "vhosts", "topic_permissions", "permissions", "policies", "queues", "bindings"]
    conf = IMPORTS + "warren.import_rabbitmq_accept = invalid-definitions\n"
    with NodeOnVolume(box, tmp_path, conf) as node:
        bindings = node.start().json("list_bindings")
        assert [row["routing_key"] for row in bindings if row["source_name"] == "ring"] == ["10000"]
        assert "admin" not in [row["user"] for row in node.json("list_permissions")]


def test_delayed_messages_are_left_behind_only_on_request(tmp_path):
    node = unpack("3.13.7", tmp_path) / "mnesia/rabbit@localhost"
    log = (node / "rabbit_vhost.DCD").read_bytes()
    header = log[:16 + int.from_bytes(log[8:12], "big")]
    table = "delayed_messagerabbit@localhost"
    for name in (table, f"{table}_index"):
        (node / f"rabbit_{name}.DCD").write_bytes(header)
    assert run_import(node, "--dry-run")["refusals"] == []
    key = ("delay_key", 2**41, b"later")
    add_record(tmp_path, f"{table}_index", "delay_index", key, "true")
    for body in (b"a", b"b"):
        add_record(tmp_path, table, "delay_entry", key, body, 1)
    refusals = run_import(node, "--dry-run", code=69)["refusals"]
    assert refusals == [{"kind": "delayed-messages", "text": "messages wait in delayed exchanges: 2"}]
    assert run_import(node, "--dry-run", "--accept", "delayed-messages")["left"] == refusals
