# SPDX-License-Identifier: Apache-2.0
"""What the import reads from Mnesia and Khepri equals RabbitMQ's own export, after rounds of random changes.

IMPORT_SEED chooses the changes.
"""
import contextlib
import json
import os
import shutil
import struct
import subprocess
from pathlib import Path

import pytest

from http_api import Api
from rabbitmq_definitions_work import PLUGINS, DefinitionsWork
from real_rabbitmq import RabbitMQ
from waiting import wait_until
from warren import build

pytestmark = [pytest.mark.alone, pytest.mark.timeout(3600)]
SEED = os.environ.get("IMPORT_SEED", "1")
SECTIONS = ("users", "vhosts", "permissions", "topic_permissions", "parameters", "global_parameters",
            "policies", "exchanges", "queues", "bindings")
# Each version continues on the data of the one before. A node from before 4.2 starts with Mnesia.
HISTORIES = ["3.13.7", "4.0+4.1.3", "4.1.3+4.2.5+4.3", "4.2.4", "4.3"]


def copy_if_present(source, target):
    with contextlib.suppress(FileNotFoundError):
        shutil.copy(source, target)


def run_import(rabbitmq, folder):
    """A copy of an idle broker's files is what a kill would leave."""
    shutil.rmtree(folder / "mnesia", ignore_errors=True)
    shutil.copytree(rabbitmq.data, folder / "mnesia", copy_function=copy_if_present,
                    ignore=shutil.ignore_patterns("*-plugins-expand", "*.pid", "queues"))
    return subprocess.run([Path(build, "warren-import"), "--accept", "topic-permissions", folder, "-"],
                          capture_output=True)


def lines_of(definitions):
    """Leaves out what depends on the version that exports it."""
    lines = set()
    for section in SECTIONS:
        for row in definitions.get(section, []):
            if row.get("is_implied"):
                continue
            row = {key: value for key, value in row.items() if key not in ("arguments_base64", "internal")}
            if section == "queues":
                row.pop("default_engine", None)  # The import's own field.
                row |= {"type": None, "arguments": {"x-queue-type": "classic"} | row["arguments"]}
            elif section == "vhosts":
                row = {"name": row["name"]} | {key: row["metadata"].get(key) or None
                                               for key in ("description", "tags")}
            if row.get("name") not in ("internal_cluster_id", "amq.rabbitmq.log"):
                lines.add(f"{section} {json.dumps(row, sort_keys=True)}")
    return lines


def imported(rabbitmq, folder):
    done = run_import(rabbitmq, folder)
    assert done.returncode == 0, done.stderr.decode()
    head = struct.Struct("<8sIIII")  # The backup's, and that of its first record.
    _, _, _, length, _ = head.unpack_from(done.stdout)
    return lines_of(json.loads(done.stdout[head.size:head.size + length]))


def exported(rabbitmq):
    definitions = Api(rabbitmq).get("definitions")
    exchanges = {(row["vhost"], row["name"]) for row in definitions["exchanges"]}
    kept = [row for row in definitions["topic_permissions"] if (row["vhost"], row["exchange"]) in exchanges]
    return lines_of(definitions | {"topic_permissions": kept})


def enable_feature_flags(rabbitmq):
    api = Api(rabbitmq)
    for flag in api.get("feature-flags"):
        if flag["state"] == "disabled":
            api.expect(204, "PUT", f"feature-flags/{flag['name']}/enable", {})


@pytest.mark.parametrize("history", HISTORIES)
def test_the_definitions_equal_the_export(tmp_path, history):
    def compare_rounds(count):
        for _ in range(count):
            work.run(60)
            assert imported(rabbitmq, tmp_path) == exported(rabbitmq)

    print(f"IMPORT_SEED={SEED}")
    versions = history.split("+")
    rabbitmq = RabbitMQ(versions[0], "deprecated_features.permit.transient_nonexcl_queues = true", PLUGINS,
                        hides_paths=True)
    rabbitmq.env["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += " +S 1 -rabbit khepri_snapshot_interval 100"
    with rabbitmq:
        work = DefinitionsWork(rabbitmq, SEED + history)
        for version, following in zip(versions, versions[1:] + versions[-1:]):
            compare_rounds(2)
            enable_feature_flags(rabbitmq)
            work.rare_steps()
            compare_rounds(2)
            # With Khepri, 3.13 cannot start again if that deletes an auto-delete exchange.
            with contextlib.nullcontext() if version == "3.13.7" else work.temporary_queues():
                rabbitmq.kill()
            after_kill = imported(rabbitmq, tmp_path)
            rabbitmq.use(following)
            rabbitmq.start()
            assert after_kill == exported(rabbitmq)
            if version == versions[0]:
                work.until_snapshot()
                wait_until(lambda: any(rabbitmq.data.glob("*/coordination/*/*/snapshots/*/snapshot.dat")),
                           "a snapshot")
                compare_rounds(2)
        before_stop = exported(rabbitmq)
        rabbitmq.stop()
        assert imported(rabbitmq, tmp_path) == before_stop


def test_khepri_knows_when_another_member_joins_and_leaves(tmp_path):
    with RabbitMQ("4.2.5") as first, contextlib.ExitStack() as stack:
        second = stack.push(RabbitMQ("4.2.5", plugins=()))
        second.env |= {"RABBITMQ_NODENAME": "second@localhost", "HOME": first.env["HOME"],
                       "ERL_EPMD_PORT": first.env["ERL_EPMD_PORT"]}
        second.start()
        second.rabbitmqctl("join_cluster", first.name)
        for member, other in ((first, b"second@localhost"), (second, b"rabbit@localhost")):
            done = run_import(member, tmp_path)
            assert done.returncode == 69 and b"cluster-member" in done.stderr and other in done.stderr
        second.rabbitmqctl("stop_app")
        first.rabbitmqctl("forget_cluster_node", "second@localhost")
        assert imported(first, tmp_path) == exported(first)
