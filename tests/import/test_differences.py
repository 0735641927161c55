# SPDX-License-Identifier: Apache-2.0
"""After an import, applications find what a restart of RabbitMQ would give them, or the report says so."""
import os
import shutil
import struct
import subprocess
import sys
import time
from pathlib import Path

import pytest

from import_program import add_queue, add_record, kinds, run_import, term, write_backlog
from rabbitmq_volume import IMPORTS, NodeOnVolume, unpack
from waiting import wait_until
from warren import build

NODE = "mnesia/rabbit@localhost"
ADMIN = {"user": "admin", "password": "secret"}


@pytest.fixture
def volume(tmp_path):
    """The sample, without the name that its cluster was given."""
    for path in (unpack("3.13.7", tmp_path / "volume") / NODE).glob("*.[DL][CO][DLG]"):
        path.write_bytes(path.read_bytes().replace(b"cluster_name", b"unused_value"))
    return tmp_path / "volume"


def add_parameter(volume, component, name, value):
    add_record(volume, "runtime_parameters", "runtime_parameters", (b"/", component, name), [*value.items()])


def add_policy(volume, name, pattern, key, value):
    policy = {b"pattern": pattern, b"priority": 99, b"definition": [(key, value)]}
    add_parameter(volume, b"policy", name, policy)


def handshake(node):
    with node.connect(**ADMIN) as connection:
        return connection._impl.server_properties


@pytest.mark.parametrize("seconds_left", [None, 3600])
def test_messages_that_are_older_than_a_ttl_policy_keep_their_deadline(box, volume, seconds_left):
    add_queue(volume, b"/", b"old", [])
    write_backlog(volume / NODE, "old", 3, 10, time.time() + seconds_left if seconds_left else 0)
    add_policy(volume, b"brief", b"^old$", b"message-ttl", 1)
    with NodeOnVolume(box, volume) as node, node.start().connect(**ADMIN) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        assert node.counts()["old"] == 3
        channel.basic_reject(channel.basic_get("old")[0].delivery_tag)
        channel.basic_publish("", "old", b"new")
        assert [channel.basic_get("old", auto_ack=True)[2] for _ in range(3)] == [bytes(10)] * 3
        wait_until(lambda: node.counts()["old"] == 0, "the new message to expire")


@pytest.mark.long
def test_celery_runs_a_task_behind_six_countdowns(box, volume, tmp_path):
    """It chooses its QoS by the announced version."""
    python = [sys.executable, "-m"]
    with NodeOnVolume(box, volume) as node:
        node.start()
        env = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "compatibility"),
               "BROKER_URL": f"amqp://admin:secret@127.0.0.1:{node.port}", "MARKS": str(tmp_path)}
        subprocess.run([*python, "old_celery_app", *["later:3600"] * 6, "now:0"], env=env, check=True)
        with subprocess.Popen([*python, "celery", "-A", "old_celery_app", "worker", "-c", "1"],
                              env=env) as worker:
            try:
                wait_until((tmp_path / "now").exists, "the task without a countdown")
            finally:
                worker.terminate()


def test_the_default_cluster_name_is_kept_unless_one_is_configured(box, volume):
    with NodeOnVolume(box, volume) as node:
        assert handshake(node.start())["cluster_name"].startswith("rabbit@")
    shutil.rmtree(node.data)
    with NodeOnVolume(box, volume, IMPORTS + "cluster_name = chosen\n") as node:
        assert handshake(node.start())["cluster_name"] == "chosen"


def test_a_cluster_with_queues_keeps_its_name_and_version(box, volume, tmp_path):
    run_import(volume, tmp_path / "backup")
    with NodeOnVolume(box, tmp_path / "own") as node:
        with node.start().connect() as connection:
            connection.channel().queue_declare("in use", durable=True)
            before = connection._impl.server_properties
        warnings = node.ctl("restore", tmp_path / "backup", "--overwrite").stderr
        assert handshake(node) == before
        assert "as its announced_version" in warnings and "as its cluster_name" in warnings


def test_a_dry_run_and_a_start_agree_on_shovels_and_upstreams(box, volume):
    for name, uri in ((b"good", b"amqp://"), (b"bad", b"amqp://u:hidden@127.0.0.1?connection_attempts=3")):
        add_parameter(volume, b"federation-upstream", name, {b"uri": uri})
        add_parameter(volume, b"shovel", name,
                      {b"src-uri": uri, b"src-queue": b"a", b"dest-uri": b"amqp://", b"dest-queue": b"b"})
    refusals = run_import(volume, "--dry-run", code=69)["refusals"]
    assert kinds(refusals) == {"invalid-definitions"} and "hidden" not in str(refusals)
    assert ["connection_attempts" in refusal["text"] for refusal in refusals] == [True, True]
    with NodeOnVolume(box, volume, IMPORTS + "warren.import_rabbitmq_accept = invalid-definitions\n") as node:
        names = [row["name"] for row in node.start().json("list_parameters")]
        assert names.count("good") == 2 and "bad" not in names


def test_a_start_takes_over_a_link_to_another_broker(box, volume):
    """No policy uses the upstream, so nothing connects."""
    add_parameter(volume, b"federation-upstream", b"far", {b"uri": b"amqp://broker.invalid"})
    with NodeOnVolume(box, volume, IMPORTS) as node:
        assert "far" in [row["name"] for row in node.start().json("list_parameters")]


def test_a_volume_with_two_nodes_says_what_each_holds_and_which_was_used_last(box, volume):
    add_queue(volume, b"/", b"old", [])
    before = run_import(volume, "--estimate")["messages"]
    shutil.copytree(volume / NODE, volume / "mnesia/rabbit@a1")
    write_backlog((volume / NODE).rename(volume / "mnesia/rabbit@b2"), "old", 7, 10)
    os.utime(volume / "mnesia/rabbit@a1/rabbit_serial", (2**32, 2**32))
    first, second = (node["text"] for node in run_import(volume, "--dry-run", code=69)["nodes"])
    assert first.endswith(f"queues: {before}; changed at 2106-02-07 06:28:16 UTC (used last)")
    assert f"queues: {before + 7};" in second and "used last" not in second
    done = NodeOnVolume(box, volume).run()
    assert done.returncode == 78 and first in done.stderr and second in done.stderr


def test_the_import_and_doctor_name_policies_of_equal_priority(box, volume):
    add_policy(volume, b"all", b"^tied", b"message-ttl", 1000)
    add_policy(volume, b"orders", b"^tied-", b"dead-letter-exchange", b"dead")
    for name, applied in ((b"tied-1", b"orders"), (b"tied-2", b"all")):
        add_queue(volume, b"/", name, [], [("name", applied)])
    tie, change = [line for line in run_import(volume, "--dry-run")["warnings"] if "tied" in line]
    assert "'all' and 'orders' in vhost '/' have equal priority" in tie
    assert "'tied-1' in vhost '/' gets the policy 'all' in place of 'orders'" in change
    with NodeOnVolume(box, volume) as node:
        def ties():
            return str([row for row in node.json("doctor")["findings"] if row["check"] == "policy_tie"])

        node.start()
        assert "tied-1" in ties()
        node.ctl("set_policy", "orders", "^tied-", '{"max-length": 5}', "--priority", "100")
        assert "tied-1" not in ties()


@pytest.mark.parametrize("last, shown", [
    (("settle", ("tag", "pid"), list(range(10))), None),
    (("settle", ("tag", "pid"), list(range(4))), "at most 6"),
    (("down", "pid", "normal"), "at most 10"),
    (("novelty",), "unknown")])
def test_a_quorum_queue_passes_only_if_its_log_proves_it_empty(volume, last, shown):
    commands = [("enqueue", "pid", number, b"body") for number in range(10)]
    commands += [("checkout", ("tag", "pid"), ("auto", 10, "simple_prefetch"), []), last]
    (system,) = (volume / NODE).glob("quorum/*")
    for path in [*system.glob("*.wal"), *system.glob("*/*.segment")]:
        path.unlink()
    uid = min(system.glob("*/config")).parent.name.encode()
    wal = b"RAWA\1"
    for index, command in enumerate(commands, 1):
        entry = bytes([131]) + term(("$usr", [], command, "noreply"))
        wal += struct.pack(f">3xH{len(uid)}sIIQQ", len(uid), uid, 0, len(entry), index, 1) + entry
    (system / "1.wal").write_bytes(wal)
    done = subprocess.run([f"{build}/warren-import", "--dry-run", volume], capture_output=True, text=True)
    assert done.returncode == (69 if shown else 0), done.stderr
    assert not shown or (f" {shown} " in done.stdout and f"their number is {shown}\n" in done.stderr)


def test_the_table_of_queues_lines_up_with_wide_characters(volume):
    names = "注文一覧", "12345678"  # They are equally wide.
    for name in names:
        add_queue(volume, b"/", name.encode(), [])
    shown = subprocess.check_output([f"{build}/warren-import", "--dry-run", volume], text=True).splitlines()
    wide, plain = (next(line for line in shown if name in line) for name in names)
    assert wide.replace(*names) == plain and plain.endswith(" classic          0             0")
