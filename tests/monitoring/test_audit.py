"""Whom the audit log names for warrenctl, and which commands it has (docs/reference/logging.md)."""
import json
import os
import pwd
import re
import socket

import pytest

from commands import run
from lone_node import Node
from warren import ROLLING_RESTART, Cluster, build

SECRET = "a1" * 16
ENCRYPTED = f"warren.cluster_secret = {SECRET}\nwarren.cluster.tls.auth = secret\n"
ACCOUNT = pwd.getpwuid(os.geteuid()).pw_name


def lines(node):
    return [e for e in map(json.loads, node.log().splitlines()) if e.get("domain") == "audit"]


@pytest.fixture
def node(box):
    with Node(box, ENCRYPTED + "log.console.formatter = json\n").start() as started:
        yield started


def test_commands_that_hand_out_secrets_or_replace_definitions_have_a_line(node):
    file = os.path.join(node.directory, "backup")
    token = node.ctl("join_token", "other@localhost:1").stdout.strip()
    node.ctl("export_definitions", "-")
    node.ctl("add_vhost", "gone")
    node.ctl("backup", file)
    node.ctl("delete_vhost", "gone")
    node.ctl("restore", file)
    node.ctl("list_queues")
    assert list(dict.fromkeys(e["action"] for e in lines(node))) == [
        'join_token "other@localhost:1"', 'export_definitions "-"', 'add_vhost "gone"', "backup",
        'set_global_parameter "internal_last_backup" (hidden)', 'delete_vhost "gone"', "restore_definitions"]
    assert {(e["account"], e["uid"], e["result"]) for e in lines(node)} == {
        (ACCOUNT, str(os.geteuid()), "ok")}
    assert token not in node.log()


def test_the_account_is_the_callers_whatever_the_environment_or_the_request_says(node):
    claims = {"USER": "eve", "LOGNAME": "eve", "SUDO_USER": "eve", "WARREN_CLUSTER_SECRET": SECRET}
    run(f"{build}/warrenctl", "--config", node.conf, "add_vhost", "local", env=claims)
    elsewhere = os.path.join(node.directory, "elsewhere.conf")
    with open(elsewhere, "w") as f:
        f.write(f"warren.peer_address.{node.name} = 127.0.0.1:{node.cluster_port}\n"
                f"warren.data_dir = {node.directory}/none\n")
    run(f"{build}/warrenctl", "--config", elsewhere, "-n", node.name, "add_vhost", "remote", env=claims)
    folder = os.open(node.data, os.O_PATH)  # Its path may be too long for a socket's address.
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(f"/proc/self/fd/{folder}/control.sock")
        os.close(folder)
        control.sendall(b'{"verb": "add_vhost", "args": ["raw"], "uid": 4711}\n')
        assert json.loads(control.makefile().readline())["exit"] == 0
    uid = str(os.geteuid())
    assert [(e["account"], e["uid"], e["address"]) for e in lines(node)] == [
        (ACCOUNT, uid, ""), (ACCOUNT, "", "127.0.0.1"), ("", uid, "")]
    assert "eve" not in {e["login"] for e in lines(node)}


def test_each_node_of_a_rolling_restart_says_once_who_has_stopped_it():
    with Cluster(3) as cluster:
        cluster.ctl("n1", *ROLLING_RESTART)
        for name in ("n1", "n2", "n3"):
            found = re.findall(r"audit: (.*?)[ ,].*: rolling_restart: (.*)", cluster.do("logs", name).stdout)
            assert found == [("account", "ok")]
        assert f'audit: account "{ACCOUNT}" (uid {os.geteuid()})' in cluster.do("logs", "n3").stdout
