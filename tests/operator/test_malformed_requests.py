"""No malformed request ends a node, whether a user sends it or, as with the internal verbs, a peer."""
import itertools
import json
import re
import socket
from pathlib import Path

import pytest

import sandbox
from warren import Cluster

LONG, LONGER = "x" * 256, "x" * 66000
WORDS = ["", "0", "1", "-1", "9" * 20, "q", LONG, LONGER]
VALUES = [None, -1, 2**63 - 1, "", LONG, LONGER, [], [None], [[]], [LONGER], [[LONGER, 1]], {}, {LONG: LONG}]
FIELDS = ["columns", "where", "query", "context", "queue", "type", "format", "document", "body", "realm",
          "header_user"]
SLOW_VERBS = {"local_reclaim", "restart_inspect"}  # Each request waits for a timer, or starts a program.
OPERATION = re.compile(r'\{\s*\.name = "(\w+)",((?:"[^"]*"|[^{}"])*)\}')


def internal_verbs():
    """Yields the name and the usage of each."""
    for source in sorted(Path(sandbox.TOP, "node").rglob("*.c")):
        for name, rest in OPERATION.findall(source.read_text()):
            if "MGMT_INTERNAL" in rest:
                usage = re.search(r'\.usage =\s*"([^"]*)"', rest)
                marks = [pytest.mark.long] if name in SLOW_VERBS else []
                yield pytest.param(name, usage[1] if usage else "", id=name, marks=marks)


@pytest.fixture(scope="module")
def running():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def node(running):
    running.declare("n1", "q")
    with running.connect("n1") as connection:
        channel = connection.channel()
        channel.tx_select()
        for _ in range(100):  # Some requests take messages away.
            channel.basic_publish("", "q", b"m")
        channel.tx_commit()
    yield running
    if running.ctl("n1", "ping", check=False).returncode != 0:  # One failure must not hide the others.
        running.do("start", "n1")
        running.do("await", "n1")


def ask(node, request):
    with socket.socket(socket.AF_UNIX) as s:
        s.settimeout(60)
        s.connect(f"{node.root}/n1/control.sock")
        s.sendall(json.dumps({"options": {"timeout": "5"}, **request}).encode() + b"\n")
        answer = s.makefile("rb").readline()
    assert answer, f"no answer to {str(request)[:300]}: {node.do('logs', 'n1').stdout[-300:]}"
    return json.loads(answer)


def plausible(word):
    known = {"VERB": "list_connections", "SUBJECT": "queues", "QUEUE": "q", "ACTION": "browse", "NODE": "1"}
    return known.get(word, word.split("|")[0] if "|" in word else "1")


@pytest.mark.parametrize(("verb", "usage"), list(internal_verbs()))
def test_an_internal_verb_answers_any_arguments_and_fields(node, verb, usage):
    usual = [plausible(word) for word in re.sub(r"\[.*?\]|--\S+ \S+", "", usage).split()]
    for at, word in itertools.product(range(len(usual) + 1), WORDS):
        assert "exit" in ask(node, {"verb": verb, "args": [*usual[:at], word, *usual[at + 1:]]})
    for field, value in itertools.product(FIELDS, VALUES):
        assert "exit" in ask(node, {"verb": verb, "args": usual, field: value})


@pytest.mark.parametrize("verb", ["publish_message", "publish_messages", "get_messages", "put_queue"])
def test_a_document_that_is_no_object_is_refused(node, verb):
    for document in None, -1, "", []:
        answer = ask(node, {"verb": verb, "args": [], "document": document})
        assert answer["exit"] == 65 and "must be a JSON object" in answer["error"]


def test_every_column_of_the_queues_can_be_shown_and_sorted_by(node):
    columns = ask(node, {"verb": "list_queues", "args": [], "columns": "*"})["columns"]
    assert len(columns) > 20
    for column in columns:
        assert ask(node, {"verb": "list_queues", "args": [column], "query": {"sort": column}})["exit"] == 0
    for column in ("", " ", "name type", " name", "name "):
        assert ask(node, {"verb": "list_queues", "args": [], "columns": [column]})["exit"] == 64
        assert ask(node, {"verb": "list_queues", "args": [], "query": {"sort": column}})["exit"] == 64


ENTRIES = {
    "put_exchange": {"name": "x", "type": "topic", "arguments": {"alternate-exchange": "a"}},
    "put_queue": {"name": "n", "arguments": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "k"}},
    "put_binding": {"source": "amq.topic", "destination": "q", "destination_type": "queue",
                    "routing_key": "k", "arguments": {}},
    "put_policy": {"name": "p", "pattern": "^q$", "definition": {"dead-letter-exchange": "amq.topic"}},
    "put_topic_permission": {"user": "guest", "exchange": "amq.topic", "write": ".*", "read": ".*"},
    "put_user": {"name": "u", "password": "p", "tags": []},
    "put_vhost": {"name": "v", "description": "d", "tags": []},
    "get_messages": {"queue": "q", "count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"},
    "publish_message": {"exchange": "amq.topic", "routing_key": "k", "payload": "",
                        "payload_encoding": "string",
                        "properties": {"reply_to": "r", "headers": {"CC": ["k"]}}},
}


def variants_of(entry):
    for key, old in entry.items():
        yield from ({**entry, key: value} for value in VALUES)
        if isinstance(old, dict):
            yield from ({**entry, key: value} for value in variants_of(old))


@pytest.mark.parametrize("verb", ENTRIES)
def test_a_users_entry_may_have_any_value_in_any_field(node, verb):
    request = {"verb": verb, "args": [], "caller": {"user": "guest", "via": "HTTP", "address": "127.0.0.1"}}
    # Published and rejected messages get a route. An earlier test may have narrowed the permission.
    for step in ("put_topic_permission", "put_binding", "put_policy", verb):
        assert ask(node, {**request, "verb": step, "body": json.dumps(ENTRIES[step])})["exit"] == 0
    for entry in variants_of(ENTRIES[verb]):
        assert "exit" in ask(node, {**request, "body": json.dumps(entry)})
