"""warrenctl against one node: parsing, help, output formats, permissions and closing connections."""
import base64
import csv
import hashlib
import io
import json
import os
import socket
import subprocess

import pika
import pytest

from waiting import wait_until
from warren import build, top

CTL = os.path.join(build, "warrenctl")
NASTY = ["tab\there", "line\nbreak", "esc\x1b[31m", "nul\0after", "=1+1", 'quo"te,comma']


def offline(*args, program=CTL, **more):
    """Runs a verb that needs no node."""
    return subprocess.run([program, *args], capture_output=True, text=True, timeout=60, **more)


def raw(node, *args, **more):
    """Takes bytes as arguments, and gives bytes."""
    command = [CTL, "--socket", f"{node.root}/n1/control.sock", *args]
    return subprocess.run(command, capture_output=True, timeout=30, **more)


def ask(node, request):
    with socket.socket(socket.AF_UNIX) as s:
        s.settimeout(30)
        s.connect(f"{node.root}/n1/control.sock")
        s.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(s.makefile("rb").readline())


def names(node, *args):
    return [row["name"] for row in node.json("n1", "list_queues", "name", *args)]


def fill(node, queue, count, arguments=None):
    node.declare("n1", queue, arguments)
    with node.connect("n1") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for _ in range(count):
            channel.basic_publish("", queue, b"body")


def public_verbs():
    return offline("autocomplete", "--", "").stdout.split()


# ---- Without a node ----

def test_the_manual_has_the_current_reference():
    with open(os.path.join(top, "docs/reference/cli.md")) as f:
        written = f.read().split("-->\n", 1)[1]
    assert written == offline("help", "--markdown").stdout, "cli.md is stale: run `make cli-reference`"


def test_every_verb_has_help():
    verbs = public_verbs()
    assert len(verbs) == len(set(verbs)) and "list_queues" in verbs and "local_rows" not in verbs
    for verb in verbs:
        lines = offline(verb, "-h").stdout.splitlines()
        assert lines[0].startswith(f"Usage: warrenctl {verb}") and lines[2], verb


@pytest.mark.parametrize("words, wanted", [
    ("list_que", ["list_queues"]),
    ("list_queues messages_un", ["messages_unacknowledged", "messages_unacknowledged_details",
                                 "messages_unacknowledged_ram"]),
    ("delete_queue --if-e", ["--if-empty"]),
    ("status --formatter js", ["json", "json_stream"]),
])
def test_bash_completes(words, wanted):
    script = (f'source <("$0" completion bash); COMP_WORDS=(x {words}); COMP_CWORD={len(words.split())}; '
              '_warrenctl "$0"; echo "${COMPREPLY[@]}"')
    assert offline("-c", script, CTL, program="bash").stdout.split() == wanted


def test_hash_password_has_the_format_of_rabbitmq():
    hashed = base64.b64decode(offline("hash_password", input="secret\n").stdout)
    assert hashed[4:] == hashlib.sha256(hashed[:4] + b"secret").digest()


@pytest.mark.parametrize("words", [["status"], ["stop", "--idempotent"]])
def test_a_dead_socket_is_not_blamed_on_the_default_node(tmp_path, words):
    path = str(tmp_path / "absent")
    result = offline("--socket", path, *words)
    first_line = (result.stderr or result.stdout).splitlines()[0]
    assert path in first_line and "warren@" not in first_line


def test_the_version_names_warren():
    assert "Warren 0." in offline("--version").stdout
    assert offline("version").stdout == "4.4.0\n"


# ---- Bad input ----

@pytest.mark.parametrize("verb", ["list_queues", "list_exchanges", "list_connections", "list_vhosts"])
def test_an_empty_column_is_a_usage_error(single, verb):
    assert raw(single, verb, "").returncode == 64
    assert ask(single, {"verb": verb, "args": [""]})["exit"] == 64


def test_a_costly_pattern_is_refused(single):
    single.declare("n1", "a" * 60 + "!")
    done = raw(single, "check_for_quorum_queues_without_an_elected_leader", "^(a|aa)+$")
    assert done.returncode == 65 and b"takes too long" in done.stderr


@pytest.mark.parametrize("args", [
    (b"delete_queue", b"-p", b"\xff", b"kept"),
    (b"purge_queue", b"--vhost=\xc3", b"kept"),
    (b"delete_queue", b"\xff", b"kept"),
    (b"delete_queue", b"kept", b"-n", b"\xff@host"),
    (b"delete_queue", b"kept", b"-t", b"soon"),
    (b"\xff",),
])
def test_a_value_that_is_not_text_changes_nothing(single, args):
    single.declare("n1", "kept")
    assert raw(single, *args).returncode == 64
    assert "kept" in names(single)


@pytest.mark.parametrize("vhost", [7, None, ["x"], "/\0other"])
def test_the_node_does_not_replace_a_bad_vhost_by_the_default(single, vhost):
    single.declare("n1", "kept")
    assert ask(single, {"verb": "delete_queue", "args": ["kept"], "options": {"vhost": vhost}})["exit"] == 64
    assert "kept" in names(single)


def test_a_password_from_standard_input_is_taken_whole(single):
    password = "p" * 3000
    assert raw(single, "add_user", "long", input=password.encode() + b"\n").returncode == 0
    assert raw(single, "authenticate_user", "long", password).returncode == 0
    assert raw(single, "add_user", "bad", input=b"\xff\n").returncode == 64
    assert raw(single, "add_user", "none", input=b"").returncode == 65


# ---- Output ----

@pytest.fixture
def nasty(single):
    """Routing keys may hold any character; queue names lose their line breaks."""
    single.declare("n1", "a" * 60 + "!")
    with single.connect("n1") as connection:
        channel = connection.channel()
        channel.exchange_declare("nasty", "direct")
        for key in NASTY:
            channel.exchange_bind("amq.fanout", "nasty", key)
    return single


def test_names_are_escaped_in_a_table(nasty):
    out = raw(nasty, "-s", "list_bindings", "source_name", "routing_key").stdout.decode()
    keys = {line.split("\t")[1] for line in out.splitlines() if line.startswith("nasty\t")}
    assert keys == {"tab\\there", "line\\nbreak", "esc\\x1b[31m", "nul\\x00after", "=1+1", 'quo"te,comma'}


def test_names_are_escaped_in_csv(nasty):
    out = raw(nasty, "list_bindings", "source_name", "routing_key", "--formatter", "csv").stdout.decode()
    keys = {key for source, key in csv.reader(io.StringIO(out)) if source == "nasty"}
    assert keys == {"tab\there", "line\nbreak", "esc\\x1b[31m", "nul\\x00after", "'=1+1", 'quo"te,comma'}


def test_csv_quotes_every_field_as_rabbitmq_does(single):
    """RabbitMQ 4.3 prints these lines."""
    single.declare("n1", 'q"x', {"x-queue-type": "classic"})
    lines = single.ctl("n1", "list_queues", "name", "messages", "durable", "policy", "--formatter",
                       "csv").stdout.splitlines()
    assert lines[0] == '"name","messages","durable","policy"' and '"q""x","0","true",""' in lines
    lines = single.ctl("n1", "list_bindings", "source_name", "destination_name", "arguments", "--formatter",
                       "csv").stdout.splitlines()
    single.ctl("n1", "delete_queue", 'q"x')
    assert '"","q""x",""' in lines


def test_names_are_exact_in_json(nasty):
    rows = nasty.json("n1", "list_bindings", "source_name", "routing_key")
    assert {row["routing_key"] for row in rows if row["source_name"] == "nasty"} == set(NASTY)
    done = nasty.ctl("n1", "list_bindings", "source_name", "routing_key", "--formatter", "json_stream")
    assert [json.loads(line) for line in done.stdout.splitlines()] == rows


def test_a_pretty_table_lines_up(nasty):
    lines = nasty.ctl("n1", "-q", "list_bindings", "--formatter", "pretty_table").stdout.splitlines()
    assert len(lines) > len(NASTY) and len({len(line) for line in lines}) == 1


@pytest.mark.parametrize("locale", ["C", "C.UTF-8"])
def test_a_pretty_table_lines_up_with_wide_characters_and_accents(single, locale):
    for name in "注文一覧", "cafe\u0301":
        single.declare("n1", name)

    def lines(formatter):
        words = "-q", "list_queues", "name", "type", "--formatter", formatter
        return single.do("ctl", "n1", *words, env={"LC_ALL": locale}).stdout.splitlines()

    table = lines("pretty_table")
    assert table[:3] + sorted(table[3:-1]) + table[-1:] == [
        "┌──────────┬────────┐",
        "│ name     │ type   │",
        "├──────────┼────────┤",
        "│ cafe\u0301     │ quorum │",
        "│ 注文一覧 │ quorum │",
        "└──────────┴────────┘"]
    assert "注文一覧\tquorum" in lines("table")


def test_json_output_is_one_document_for_every_verb_that_only_reads(nasty):
    prefixes = ("list_", "check_", "is_", "has_", "status", "cluster_status", "ping", "doctor", "memory_",
                "listeners", "alarms", "metadata_", "server_version", "log_", "version")
    for verb in (v for v in public_verbs() if v.startswith(prefixes)):
        json.loads(nasty.ctl("n1", verb, "--formatter", "json", check=False).stdout)


def test_the_names_of_rabbitmq_tools_print_its_banners(single, box):
    link = os.path.join(box.directory, "rabbitmq-diagnostics")
    os.symlink(CTL, link)
    env = {**os.environ, "WARREN_CONTROL_SOCKET": f"{single.root}/n1/control.sock"}
    assert single.ctl("n1", "ping").stdout == "Ping succeeded\n"
    assert offline("ping", program=link, env=env).stdout.startswith("Will ping n1@localhost.")
    assert offline("-q", "ping", program=link, env=env).stdout == "Ping succeeded\n"
    lines = offline("list_queues", program=link, env=env).stdout.splitlines()
    assert lines[:2] == ["Timeout: 60.0 seconds ...", "Listing queues for vhost / ..."]


def test_status_keeps_its_released_lines_beside_the_sections(single):
    lines = single.ctl("n1", "status").stdout.splitlines()
    assert f"OS PID: {single.pid('n1')}" in lines and f"pid: {single.pid('n1')}" in lines


def test_listener_checks(single):
    def code(*args):
        return single.ctl("n1", *args, check=False).returncode
    assert code("check_port_listener", single.port("n1")) == 0
    assert code("check_port_listener", 1) == 69
    assert code("check_protocol_listener", "amqp091") == 0
    assert code("check_protocol_listener", "amqps") == 69
    assert code("check_port_connectivity") == 0


# ---- Queues ----

def test_queues_are_filtered_sorted_and_paged(single):
    single.declare("n1", "unmatched")
    for i, count in enumerate([2, 0, 3, 1]):
        fill(single, f"page-{i}", count)
    assert names(single, "--filter", "^PAGE-", "--sort", "messages") == [f"page-{i}" for i in (1, 3, 0, 2)]
    assert names(single, "--filter", "^page-", "--reverse", "--page", 2, "--page-size", 3) == ["page-0"]
    assert single.ctl("n1", "list_queues", "--page", 99, check=False).returncode == 65


def test_drops_and_traffic_are_counted_by_queue(single):
    single.declare("n1", "unmatched")
    fill(single, "short", 5, {"x-queue-type": "classic", "x-max-length": 2})
    single.ctl("n1", "purge_queue", "short")
    query = {"name": "short", "exact": True}
    request = {"verb": "list_queues", "columns": ["dropped", "message_stats"], "query": query}
    (row,) = ask(single, request)["rows"]
    assert (row[0]["maxlen"], row[0]["purged"], row[1]["publish"]) == (3, 2, 5)


def test_rates_follow_the_traffic(single):
    single.declare("n1", "unmatched")
    single.declare("n1", "busy")
    with single.connect("n1") as connection:
        channel = connection.channel()

        def rate():
            channel.basic_publish("", "busy", b"x")
            (row,) = single.json("n1", "list_queues", "message_stats", "--filter", "^busy$")
            return row["message_stats"].get("publish_details", {}).get("rate")
        wait_until(rate, step_s=0.1)


def test_delete_queue_honours_its_conditions(single):
    fill(single, "full", 1, {"x-queue-type": "classic"})
    before = ask(single, {"verb": "local_metrics"})["object"]["churn"]["queue_deleted"]
    assert single.ctl("n1", "delete_queue", "full", "--if-empty", check=False).returncode == 69
    assert "with 1 ready messages" in single.ctl("n1", "delete_queue", "full").stdout
    assert single.ctl("n1", "delete_queue", "full", check=False).returncode == 64
    churn = ask(single, {"verb": "local_metrics"})["object"]["churn"]
    assert churn["queue_declared"] >= churn["queue_created"] >= churn["queue_deleted"] > before


def test_only_one_of_two_consumers_with_the_same_tag_is_active(single):
    single.declare("n1", "one-at-a-time", {"x-queue-type": "quorum", "x-single-active-consumer": True})
    with single.connect("n1") as first, single.connect("n1") as second:
        for connection in (first, second):
            connection.channel().basic_consume("one-at-a-time", print, consumer_tag="same")
        rows = single.json("n1", "list_consumers", "activity_status")
        assert sorted(row["activity_status"] for row in rows) == ["single_active", "waiting"]


# ---- Users ----

@pytest.fixture(scope="module")
def users(single):
    for tag in ("untagged", "management", "policymaker", "monitoring", "administrator"):
        single.ctl("n1", "add_user", tag, "secret")
        single.ctl("n1", "set_user_tags", tag, tag)
        single.ctl("n1", "set_permissions", tag, "^mine", "^mine", "^mine")
    return single


@pytest.fixture
def private_vhost(single):
    single.ctl("n1", "add_vhost", "private")
    yield
    single.ctl("n1", "delete_vhost", "private")


@pytest.mark.parametrize("command, allowed", [
    ("list_queues", "management policymaker monitoring administrator"),
    ("list_queues -p private", "monitoring administrator"),
    ("cluster_status", "monitoring administrator"),
    ("list_users", "administrator"),
    ("close_all_connections -p private why", "administrator"),
    ("local_leaders 0", "administrator"),
    ("check_ready", "nobody untagged management policymaker monitoring administrator"),
])
def test_tags_and_vhosts_decide_who_may_run_a_verb(users, private_vhost, command, allowed):
    users.declare("n1", "theirs")
    for user in ("nobody", "untagged", "management", "policymaker", "monitoring", "administrator"):
        done = users.ctl("n1", "--as", user, *command.split(), check=False)
        assert done.returncode == (0 if user in allowed.split() else 69), user


def test_a_user_needs_permissions_on_the_queue(users):
    for queue in ("mine", "theirs"):
        users.declare("n1", queue)
    for verb in ("purge_queue", "delete_queue"):
        assert users.ctl("n1", "--as", "management", verb, "theirs", check=False).returncode != 0
        users.ctl("n1", "--as", "management", verb, "mine")
    assert "theirs" in names(users) and "mine" not in names(users)


def closed_with(connection):
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker) as caught:
        connection.sleep(30)
    return caught.value.reply_code, caught.value.reply_text


def test_a_user_sees_and_closes_only_their_own_connections(users):
    def listed(*more):
        return {row["user"]: row["pid"] for row in users.json("n1", "list_connections", "user", "pid", *more)}
    other = users.connect("n1")
    own = pika.BlockingConnection(pika.ConnectionParameters(
        "127.0.0.1", users.port("n1"), credentials=pika.PlainCredentials("management", "secret")))
    assert list(listed("--as", "management")) == ["management"]
    pids = listed()
    refused = users.ctl("n1", "--as", "management", "close_connection", pids["guest"], "x", check=False)
    assert refused.returncode == 65
    users.ctl("n1", "--as", "management", "close_connection", pids["management"], "mine")
    assert closed_with(own) == (320, "CONNECTION_FORCED - mine")
    users.ctl("n1", "close_all_user_connections", "guest", "all of them")
    assert closed_with(other) == (320, "CONNECTION_FORCED - all of them")
