# SPDX-License-Identifier: Apache-2.0
"""Definitions that RabbitMQ can have stored, and that Warren would refuse as they are."""
import struct
import subprocess
from pathlib import Path

from import_program import kinds, run_import, write_backlog
from rabbitmq_volume import IMPORTS, NodeOnVolume, unpack
from warren import build


def term(value):
    if isinstance(value, tuple):
        return bytes([104, len(value)]) + b"".join(map(term, value))
    if isinstance(value, list):
        return struct.pack(">BI", 108, len(value)) + b"".join(map(term, value)) + bytes([106])
    if isinstance(value, int):
        return struct.pack("<BBBQ", 110, 8, 0, value)
    if isinstance(value, str):
        return bytes([119, len(value)]) + value.encode()
    return struct.pack(">BI", 109, len(value)) + value


def add_record(volume, table, *record):
    item = bytes([131]) + term(record)
    with open(volume / f"mnesia/rabbit@localhost/rabbit_{table}.DCD", "ab") as file:
        file.write(struct.pack(">I4s", len(item), b"bWLA") + item)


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
    name = ("resource", b"/", "queue", b"old")
    add_record(unpack("3.13.7", tmp_path), "durable_queue", "amqqueue", name, "true", "false", "none",
               arguments, *["none"] * 13, "rabbit_classic_queue", "none")
    write_backlog(tmp_path / "mnesia/rabbit@localhost", "old", 3, 10)
    refusals = run_import(tmp_path, "--dry-run", code=69)["refusals"]
    assert kinds(refusals) == {"queue-arguments"} and len(refusals) == 2
    with NodeOnVolume(box, tmp_path, IMPORTS + "warren.import_rabbitmq_accept = queue-arguments\n") as node:
        assert node.start().counts()["old"] == 3 and "x-delivery-limit" in node.log()
        with node.connect(user="admin", password="secret") as connection:
            connection.channel().queue_declare("old", durable=True, arguments=valid)
