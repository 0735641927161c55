"""doctor and rolling_restart --dry-run compare settings between nodes, and with a node's files."""
import json
import os
import subprocess
from pathlib import Path
from urllib.request import urlopen

import pytest

from doctor import findings
from http_api import Api
from installation import Installation
from waiting import wait_until
from warren import Cluster, build

SECRETS = ("first-password", "second-password")


def of_settings(found):
    return [f for f in found if f["check"].startswith("settings") or f["check"] == "would_not_start"]


def await_checks(cluster, *checks, node="n1"):
    def look():
        found[:] = of_settings(findings(cluster, node))
        return sorted(f["check"] for f in found) == sorted(checks)
    found = []
    wait_until(look, f"the findings {checks}", details=lambda: found)
    return found


def append(cluster, node, lines):
    with open(f"{cluster.root}/{node}.conf", "a") as file:
        print(lines, file=file)


def restart(cluster, node):
    for step in "stop", "start", "await":
        cluster.do(step, node)


def test_a_change_shows_first_as_pending_and_then_as_a_difference_until_all_have_it():
    with Cluster(conf=f"stomp.default_pass = {SECRETS[0]}\n") as cluster:
        await_checks(cluster)
        lines = f"heartbeat = 31\nstomp.default_pass = {SECRETS[1]}"
        append(cluster, "n2", lines + "\nwarren.zone = b")
        pending, = await_checks(cluster, "settings_pending")
        plan = cluster.ctl("n1", "rolling_restart", "--dry-run").stdout
        assert pending["node"] == "n2@localhost" and plan.count("will change") == 3
        for key, change in (("heartbeat", "from '60' (the default) to '31'"),
                            ("stomp.default_pass", "from a secret to another secret"),
                            ("warren.zone", "from not set to 'b'")):
            assert f"{key} {change}" in pending["problem"] and f"  {key} will change {change}.\n" in plan

        restart(cluster, "n2")
        found = await_checks(cluster, "settings_differ", "settings_differ")
        assert [f["problem"] for f in found] == [
            "heartbeat differs between nodes: '60' (the default) on n1@localhost, n3@localhost; "
            "'31' on n2@localhost.",
            "stomp.default_pass differs between nodes: a secret on n1@localhost, n3@localhost; "
            "another secret on n2@localhost."]
        assert await_checks(cluster, "settings_differ", "settings_differ", node="n2") == found

        for node in "n1", "n3":
            append(cluster, node, lines)
            restart(cluster, node)
        await_checks(cluster)
        cluster.ctl("n3", "enable", "rabbitmq_event_exchange")
        assert "plugins.rabbitmq_event_exchange" in await_checks(cluster, "settings_differ")[0]["problem"]


def test_other_spellings_and_what_describes_a_host_are_no_difference():
    shovel = "warren.shovels.s.{0}-uri = amqp://\nwarren.shovels.s.{0}-queue = {0}\n"
    with Cluster(env={"WARREN_ZONES": "a b c"}) as cluster:
        append(cluster, "n2", "max_message_size = 16777216\nheartbeat = 60\nauth_mechanisms.a = PLAIN\n"
                              "auth_mechanisms.b = AMQPLAIN\nauth_mechanisms.c = ANONYMOUS")
        await_checks(cluster)
        append(cluster, "n2", "warren.workers = 1\nvm_memory_high_watermark.absolute = 700MB\n"
                              "disk_free_limit.absolute = 60MB\nmax_connections = 500\nnode_tags.rack = 7\n"
                              "stream.advertised_host = n2.example\nlog.console.level = notice\n"
                              + shovel.format("src") + shovel.format("dest"))
        restart(cluster, "n2")
        await_checks(cluster)


def test_secrets_are_compared_while_the_cluster_secret_changes():
    with Cluster(conf=f"stomp.default_pass = {SECRETS[0]}\n") as cluster:
        append(cluster, "n1", "warren.cluster_secret = new\nwarren.cluster_secret_accepted = local-cluster")
        restart(cluster, "n1")
        found = await_checks(cluster, "settings_differ", "settings_differ")
        assert sorted(f["object"]["name"] for f in found) == ["warren.cluster_secret",
                                                              "warren.cluster_secret_accepted"]


def test_a_change_of_the_services_variables_counts_although_the_process_has_the_old_ones():
    with Cluster(env={"RABBITMQ_DEFAULT_VHOST": "/"}) as cluster:
        variables = Path(cluster.root, "warren.env")
        variables.write_text("RABBITMQ_DEFAULT_VHOST=/\n")
        restart(cluster, "n1")
        variables.write_text("RABBITMQ_DEFAULT_VHOST=shop\n")
        pending, = await_checks(cluster, "settings_pending")  # The others had the variable before the file.
        assert pending["node"] == "n1@localhost" and "default_vhost from '/' to 'shop'" in pending["problem"]
        cluster.ctl("n1", "stop_app")
        cluster.ctl("n1", "start_app")
        assert "'shop' on n1@localhost" in await_checks(cluster, "settings_differ")[0]["problem"]


@pytest.fixture(scope="module")
def drifted():
    with Cluster(conf=f"stomp.default_pass = {SECRETS[0]}\n") as cluster:
        append(cluster, "n2", f"stomp.default_pass = {SECRETS[1]}\ncluster_tags.tenant = acme")
        restart(cluster, "n2")
        append(cluster, "n1", f"mqtt.default_pass = {SECRETS[1]}\nmqtt.vhost = acme")
        append(cluster, "n3", "heartbeat = acme")
        await_checks(cluster, "settings_differ", "settings_differ", "settings_pending", "would_not_start")
        yield cluster


@pytest.mark.parametrize("tag, checks", [
    ("administrator", ["settings_differ", "settings_differ", "settings_pending", "would_not_start"]),
    ("monitoring", ["settings_differ", "settings_pending", "would_not_start"]), ("management", [])])
def test_only_an_administrator_sees_keys_and_values(drifted, tag, checks):
    drifted.ctl("n1", "add_user", tag, "password")
    drifted.ctl("n1", "set_user_tags", tag, tag)
    url = f"http://{tag}@127.0.0.1:{drifted.port('n1', 'http')}"
    said = subprocess.run([f"{build}/warrenctl", "--url", url, "doctor", "--formatter", "json"], text=True,
                          capture_output=True, env={**os.environ, "WARREN_PASSWORD": "password"}).stdout
    assert sorted(f["check"] for f in of_settings(json.loads(said)["findings"])) == checks
    for detail in "acme", "stomp.default_pass", "n3.conf":
        assert (detail in said) == (tag == "administrator")
    assert not any(secret in said for secret in SECRETS)


def test_no_command_gives_a_secret_or_a_digest_of_one(drifted):
    said = "".join(drifted.ctl("n1", verb, "--formatter", "json", check=False).stdout
                   for verb in ("doctor", "local_settings", "restart_inspect"))
    assert "mqtt.default_pass" in said and "heartbeat" in said and "digests" not in said
    assert not any(secret in said for secret in (*SECRETS, "local-cluster"))


def wrap_check(installation, before):
    """Installs a server that runs the shell command `before` ahead of each check."""
    installation.replace_server(f"""#!/bin/sh
case "$*" in *--check-config) {before};; esac
exec '{build}/warren' "$@"
""".encode())


def test_the_console_and_the_metrics_share_a_check_and_the_command_makes_its_own(tmp_path):
    installation, runs = Installation(tmp_path), tmp_path / "runs"
    with Cluster(1, conf="warren.doctor.interval = 1\n", env={"WARREN_BUILD": str(tmp_path)}) as cluster:
        def scrape():
            return urlopen(f"http://127.0.0.1:{cluster.port('n1', 'prometheus')}/metrics").read()

        wrap_check(installation, f"echo >> '{runs}'")
        for _ in range(3):
            assert of_settings(Api(cluster).get("health/findings")["findings"]) == []
            wait_until(lambda: b"warren_doctor_findings" in scrape(), "doctor's metrics")
        assert runs.read_text() == "\n"
        append(cluster, "n1", "heartbeat = soon")
        for found in findings(cluster), Api(cluster).get("health/findings")["findings"]:
            assert [f["check"] for f in of_settings(found)] == ["would_not_start"]
        assert runs.read_text() == "\n\n"


def test_a_check_that_hangs_is_not_taken_for_passed_and_holds_up_no_stop(tmp_path):
    installation, pid, release = Installation(tmp_path), tmp_path / "pid", tmp_path / "release"
    with Cluster(1, env={"WARREN_BUILD": str(tmp_path)}) as cluster:
        await_checks(cluster)
        os.mkfifo(release)
        wrap_check(installation, f"echo $$ > '{pid}'; read line < '{release}'")
        note, = of_settings(findings(cluster, "n1", "--timeout", "4"))
        assert note["check"] == "settings_unchecked" and "has not ended" in note["problem"]
        cluster.ctl("n1", "stop_app")
        cluster.await_log("n1", "ended a check of the configuration, because the node stops")
        assert not Path("/proc", pid.read_text().strip()).exists()


def test_a_check_that_is_killed_says_nothing_about_the_files(tmp_path):
    installation = Installation(tmp_path)
    with Cluster(1, env={"WARREN_BUILD": str(tmp_path)}) as cluster:
        wrap_check(installation, "kill -KILL $$")  # As for lack of memory.
        assert [f["check"] for f in of_settings(findings(cluster))] == ["settings_unchecked"]
