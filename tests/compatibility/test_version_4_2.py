# SPDX-License-Identifier: Apache-2.0
"""Compatibility 4.2, and the version that the handshake announces."""
import json
import re
from pathlib import Path

import pytest
from pika.exceptions import ChannelClosedByBroker
from proton import Message
from proton.utils import BlockingConnection

from http_api import Api
from lone_node import Node
from protocol import run_all, with_old_places
from real_rabbitmq import RabbitMQ
from version3_scenarios import SCENARIOS_OF_3
from waiting import LIMIT_S
from warren import Cluster

# Those of 4.2.5 that differ from 4.3, or show where 4.2 differs from 3.
RECORDED = {path.stem: path.read_text() for path in Path(__file__).parent.glob("recorded_4_2/*.txt")}
SCENARIOS = [scenario for scenario in SCENARIOS_OF_3 if scenario.__name__ in RECORDED]


def announced(node):
    with node.connect() as connection:
        return connection._impl.server_properties["version"]


def run_import(node, tmp_path, version, vhost, *options):
    document = {"rabbit_version": version, "vhosts": [{"name": vhost}],
                "queues": [{"vhost": vhost, "name": "q", "durable": True}]}
    (tmp_path / "export.json").write_text(json.dumps(document))
    done = node.ctl("import_definitions", tmp_path / "export.json", *options)
    return done.stdout + done.stderr


def check_scenarios(port, ctl, adapt=lambda name, lines: lines):
    def codes(text):
        return re.sub(r" reply_text=.* class_id=", " class_id=", text).splitlines()

    answers = run_all(port, ctl, scenarios=SCENARIOS)
    assert answers.keys() == RECORDED.keys()
    for name, lines in answers.items():
        wanted = adapt(name, RECORDED[name].splitlines())
        assert codes("\n".join(lines)) == codes("\n".join(wanted)), name


@pytest.fixture(scope="module")
def old():
    with Cluster(1, conf="default_queue_type = classic\n") as cluster:
        yield cluster


@pytest.mark.long
def test_warren_answers_as_rabbitmq_4_2_did(old):
    Api(old).expect(204, "PUT", "vhosts/%2F", {"compatibility": 4.2})
    check_scenarios(old.port("n1"), lambda *words: old.ctl("n1", "-q", *words), with_old_places)


@pytest.mark.alone
def test_the_recordings_are_those_of_rabbitmq():
    broker = RabbitMQ("4.2.5", plugins=())
    broker.env["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += " -rabbit channel_tick_interval 500"
    with broker:
        check_scenarios(broker.port("n1"), broker.rabbitmqctl)


def test_old_addresses_and_passive_declarations_work_until_the_vhost_has_4(old):
    old.ctl("n1", "add_vhost", "v", "--compatibility", "4.2")
    old.ctl("n1", "set_permissions", "-p", "v", "guest", "^$", "^amq.default$", "^$")
    Api(old).expect(204, "POST", "definitions/v", {"queues": [{"name": "q", "durable": True}]})
    assert "v\t4.2\n" in old.ctl("n1", "list_vhosts", "name", "compatibility").stdout
    client = BlockingConnection(f"127.0.0.1:{old.port('n1')}", timeout=LIMIT_S, virtual_host="vhost:v")
    client.create_sender("/amq/queue/q").send(Message("body"))
    client.close()
    with old.connect("n1", virtual_host="v") as connection:
        assert connection.channel().queue_declare("q", passive=True).method.message_count == 1
        old.ctl("n1", "update_vhost_metadata", "v", "--compatibility", "4")
        with pytest.raises(ChannelClosedByBroker, match="403"):
            connection.channel().queue_declare("q", passive=True)


@pytest.mark.parametrize("profile, version", [("3", "3.13.7"), ("4.2", "4.2.5")])
def test_the_announced_version_follows_the_key_unless_it_is_set(box, profile, version):
    node = Node(box)
    node.configure(f"warren.compatibility = {profile}\n")
    with node.start(), node.connect() as connection:
        connection.channel().queue_declare("transient")
        for bad in ('"4.1"', '"5.0.0"', '"3.13.7\\u0000"', '"4..1"', '""', "3"):
            assert node.ctl("set_global_parameter", "announced_version", bad, check=False).returncode != 0
        assert announced(node) == version
        node.ctl("set_global_parameter", "announced_version", '"4.1.3"')
        assert announced(node) == "4.1.3"
        node.ctl("clear_global_parameter", "announced_version")
        assert announced(node) == version


def test_an_exported_file_has_the_profile_as_it_is_written(single, tmp_path):
    single.ctl("n1", "add_vhost", "exported", "--compatibility", "4.2")
    single.ctl("n1", "export_definitions", tmp_path / "export")
    assert re.findall(r'"compatibility": ([\d.]+)', (tmp_path / "export").read_text()) == ["4.2"]


def test_only_an_import_into_a_cluster_without_queues_sets_the_version(box, tmp_path):
    with Node(box).start() as node:
        assert "announced_version" in run_import(node, tmp_path, "4.1.3", "first", "--dry-run")
        newest = announced(node)
        assert "gets compatibility 4.2" in run_import(node, tmp_path, "4.1.3", "first")
        assert announced(node) == "4.2.5" != newest
        assert "a setting of its own" in run_import(node, tmp_path, "3.13.7", "second")
        assert re.findall(r"Vhost '(.+)' has compatibility", node.ctl("doctor").stdout) == ["second"]
        node.ctl("clear_global_parameter", "announced_version")
        assert "it has queues already" in run_import(node, tmp_path, "3.13.7", "third")
        assert announced(node) == newest
        node.ctl("backup", tmp_path / "backup", "-p", "first")
        node.ctl("delete_vhost", "first")
        node.ctl("restore", tmp_path / "backup")
        assert "first\t4.2\n" in node.ctl("list_vhosts", "name", "compatibility").stdout
