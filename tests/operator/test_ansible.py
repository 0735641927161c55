"""Ansible's community.rabbitmq modules set a node up with their default options, and then change nothing."""
import json
import subprocess

import pytest
import yaml

from lone_node import Node
from rabbitmq_tools import Tools
from waiting import wait_until

pytestmark = pytest.mark.long
DEBIAN_PYTHON = "/usr/bin/python3"  # Ansible is installed for this one.
PLUGINS = ["rabbitmq_management", "rabbitmq_prometheus", "rabbitmq_shovel_management"]
SHOVEL = {"src-uri": "amqp://guest:guest@/%2f", "src-queue": "a", "dest-uri": ["amqp://guest:guest@/%2f"],
          "dest-queue": "b"}
TASKS = [
    ("plugin", {"names": ",".join(PLUGINS)}),
    ("feature_flag", {"name": "khepri_db"}),
    ("vhost", {"name": "shop"}),
    ("user", {"user": "ann", "password": "first secret", "vhost": "shop", "tags": "monitoring,ops",
              "configure_priv": r"^ann\.",
              "topic_permissions": [{"vhost": "shop", "read": ".*", "write": "^a"}]}),
    ("user", {"user": "nobody"}),
    ("policy", {"name": "ttl", "vhost": "shop", "pattern": r"^(?!amq\.).*",
                "tags": {"message-ttl": 60000, "dead-letter-exchange": "d\u00e9ad"}}),
    ("vhost_limits", {"vhost": "shop", "max_queues": 100}),
    # With one limit left out, this module reports a change every time, whatever the broker.
    ("user_limits", {"user": "ann", "max_connections": 5, "max_channels": 50}),
    ("parameter", {"component": "shovel", "name": "mover", "value": json.dumps(SHOVEL)}),
    ("global_parameter", {"name": "owner", "value": '{"team": "shop"}'}),
]
CHANGES = [module != "feature_flag" for module, _ in TASKS]  # Every flag is enabled from the start.


@pytest.fixture
def tools(box):
    with Node(box).start() as node:
        yield Tools(node.directory, node.conf)


def run_module(tools, module, arguments):
    """Runs a module as Ansible does on the managed host, which is much cheaper than a whole playbook."""
    done = subprocess.run(
        [DEBIAN_PYTHON, "-m", f"ansible_collections.community.rabbitmq.plugins.modules.rabbitmq_{module}"],
        input=json.dumps({"ANSIBLE_MODULE_ARGS": arguments}), env=tools.env, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout)["changed"]


def check_result(tools):
    def ctl(*args):
        return json.loads(tools.run("rabbitmqctl", "-q", *args).stdout)
    saved = ctl("export_definitions", "-")
    assert {user["name"]: sorted(user["tags"]) for user in saved["users"]}["ann"] == ["monitoring", "ops"]
    assert [(p["vhost"], p["pattern"]) for p in saved["policies"]] == [("shop", r"^(?!amq\.).*")]
    assert ctl("list_vhost_limits", "-p", "shop")["max-queues"] == 100
    assert ctl("list_user_limits", "--user", "ann") == {"max-connections": 5, "max-channels": 50}
    tools.run("rabbitmqctl", "authenticate_user", "ann", "first secret")
    assert tools.run("rabbitmq-plugins", "-q", "list", "-E", "-m").stdout.split() == PLUGINS
    tools.run("rabbitmq-diagnostics", "check_protocol_listener", "stream", exit_code=69)
    wait_until(lambda: "running" in tools.run("rabbitmqctl", "shovel_status").stdout, "the shovel")


def test_a_second_run_of_the_modules_changes_nothing(tools):
    assert [run_module(tools, *task) for task in TASKS] == CHANGES
    assert [task for task in TASKS if run_module(tools, *task)] == []
    check_result(tools)


def test_a_default_plugin_is_disabled_and_the_others_stay(tools):
    task = {"names": "rabbitmq_stream,rabbitmq_shovel", "state": "disabled"}
    assert [run_module(tools, "plugin", task) for _ in range(2)] == [True, False]
    tools.run("rabbitmq-diagnostics", "check_protocol_listener", "stream", exit_code=69)
    tools.run("rabbitmq-plugins", "is_enabled", "rabbitmq_shovel", exit_code=69)
    tools.run("rabbitmq-plugins", "is_enabled", "rabbitmq_prometheus", "rabbitmq_federation_management")


def test_the_upgrade_module_drains_revives_and_rebalances(tools):
    actions = ("drain", "drain", "revive", "post_upgrade")
    changes = [run_module(tools, "upgrade", {"action": action}) for action in actions]
    assert changes == [True, False, True, True]


@pytest.mark.alone
def test_a_second_run_of_a_playbook_changes_nothing(tools, tmp_path):
    tasks = [{f"community.rabbitmq.rabbitmq_{module}": arguments} for module, arguments in TASKS]
    playbook = tmp_path / "play.yml"
    playbook.write_text(yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    env = {**tools.env, "HOME": str(tmp_path), "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "true"}
    for changed in (sum(CHANGES), 0):
        done = subprocess.run(["ansible-playbook", "-i", "localhost,", "-c", "local", playbook, "-e",
                               f"ansible_python_interpreter={DEBIAN_PYTHON}"],
                              env=env, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        assert done.returncode == 0 and f" changed={changed} " in done.stdout, done.stdout + done.stderr
    check_result(tools)
