"""Shovels and upstreams in definitions, backups and migrations.

record_link_definitions.py made the sample, which is an export of RabbitMQ 4.3.6.
"""
import json
import os
import pathlib
import re
import subprocess

import pytest

from federation import EVERYTHING, Site
from http_api import Api, path
from waiting import wait_until
from warren import Cluster, build

SAMPLE = pathlib.Path(__file__).parent / "definitions" / "rabbitmq-4.3-links.json"


def links_of(definitions):
    return {
        section: sorted(definitions[section], key=lambda entry: (entry.get("component"), entry["name"]))
        for section in ("parameters", "policies")
    }


def await_running(cluster, count):
    def states():
        return [link["state"] for link in Api(cluster).get("links")]

    wait_until(
        lambda: states() == ["running"] * count, f"{count} links", details=lambda: Api(cluster).get("links")
    )


@pytest.fixture
def imported(single):
    """The sample, with its URIs pointed at the node that imports it."""
    text = re.sub(r"127\.0\.0\.1:\d+", f"127.0.0.1:{single.port('n1')}", SAMPLE.read_text())
    Api(single).expect(204, "POST", "definitions", text.encode())
    await_running(single, 4)
    yield json.loads(text)
    for vhost in ("edge", "origin"):
        Api(single).request("DELETE", path("vhosts", vhost))
    await_running(single, 0)


@pytest.fixture(scope="module")
def other():
    with Cluster(1) as running:
        yield running


def test_the_links_of_rabbitmq_run_and_are_exported_as_they_came(single, imported):
    edge, origin = Site(single, "edge"), Site(single, "origin")
    exported = edge.api.get("definitions")
    assert links_of(exported) == links_of(imported)
    assert len(origin.intermediates()) == 2
    assert "federation: " not in json.dumps([exported["exchanges"], exported["bindings"]])
    assert edge.api.get(path("queues", "edge", "outbox"))["arguments"]["x-max-length"] == 1000
    origin.publish("events", "order.1", b"plain")
    assert edge.bodies("audit", b"plain") == [b"plain"]
    origin.publish("old-events", "order.2", b"tuned")
    assert edge.bodies("audit", b"tuned") == [b"tuned"]
    origin.publish("", "jobs", b"job")
    assert edge.bodies("jobs", b"job") == [b"job"]
    edge.publish("", "outbox", b"letter")
    assert origin.bodies("inbox", b"letter") == [b"letter"]

    epochs = sorted((link["id"], link["epoch"]) for link in edge.api.get("links"))
    edge.api.expect(204, "POST", "definitions", edge.api.get("definitions"))
    assert sorted((link["id"], link["epoch"]) for link in edge.api.get("links")) == epochs


def test_a_wrong_upstream_keeps_the_whole_file_out_and_an_old_one_is_converted(single):
    upstream = {"vhost": "old", "component": "federation-upstream", "name": "u"}
    document = {
        "vhosts": [{"name": "old"}],
        "parameters": [upstream | {"value": {"uri": "amqp://", "ha-policy": "all", "hops": 1}}],
    }
    assert "'hops' is not a key" in Api(single).expect(400, "POST", "definitions", document)["reason"]
    Api(single).expect(404, "GET", "vhosts/old")
    del document["parameters"][0]["value"]["hops"]
    Api(single).expect(204, "POST", "definitions", document)
    assert Api(single).get("parameters/federation-upstream/old/u") == upstream | {"value": {"uri": "amqp://"}}
    Api(single).expect(204, "DELETE", "vhosts/old")


def test_an_import_cannot_exceed_the_limit_of_upstreams(single):
    parameters = [
        {"vhost": "/", "component": "federation-upstream", "name": str(i), "value": {"uri": "amqp://"}}
        for i in range(1001)
    ]
    assert (
        "limit of 1000"
        in Api(single).expect(400, "POST", "definitions", {"parameters": parameters})["reason"]
    )
    assert Api(single).get("parameters") == []


def test_a_restored_shovel_starts_when_the_messages_are_in_place(single, other, tmp_path):
    site = Site(single, "saved")
    site.queue("full")
    site.publish("", "full", b"1", b"2", b"3")
    target = Site(other, "target")
    shovel = {
        "src-uri": "amqp:///saved",
        "src-queue": "full",
        "src-delete-after": "queue-length",
        "dest-uri": target.uri(login="late:late"),
        "dest-queue": "moved",
        "reconnect-delay": 0,
    }
    site.put(path("parameters", "shovel", "saved", "once"), {"value": shovel})
    wait_until(
        lambda: [link["state"] for link in site.api.get("links")] == ["down"] and site.ready("full") == 3
    )
    single.ctl("n1", "backup", tmp_path / "file", "-p", "saved")
    site.delete("vhosts", "saved")

    target.put("users/late", {"password": "late", "tags": ""})
    target.put(path("permissions", "target", "late"), EVERYTHING)
    target.queue("moved")
    single.ctl("n1", "restore", tmp_path / "file", "--links")
    assert target.bodies("moved", b"3") == [b"1", b"2", b"3"]
    wait_until(lambda: site.api.get("parameters/shovel") == [], "the shovel to delete itself")
    site.delete("vhosts", "saved")


def test_migrate_imports_links_last_and_leaves_the_buffers_of_others(single, other, imported):
    def migrate(*options, exit_code=0):
        done = subprocess.run(
            [
                os.path.join(build, "warrenctl"),
                "--socket",
                f"{other.root}/n1/control.sock",
                "migrate",
                "--from",
                f"http://guest@127.0.0.1:{single.port('n1', 'http')}",
                "--keep-existing",
                "--formatter",
                "json",
                *options,
            ],
            input="guest",
            capture_output=True,
            text=True,
        )
        assert done.returncode == exit_code and "guest:guest" not in done.stdout, done.stdout + done.stderr
        return {(row["kind"], row["name"]): row["action"] for row in json.loads(done.stdout)}

    links = [(entry["component"], entry["name"]) for entry in imported["parameters"]]
    # A queue is incomplete, with exit code 75, for as long as a shovel at the source consumes it.
    for options, action, exit_code in (
        (["--definitions-only"], "later", 0),
        (["--links", "never"], "skip", 75),
        (["--dry-run"], "import", 0),
    ):
        report = migrate(*options, exit_code=exit_code)
        assert [report[link] for link in links] == [action] * 4
        assert Api(other).get("parameters") == []
    buffers = Site(single, "origin").names("queues")
    assert [report["queues", name] for name in buffers] == ["skip"] * 4  # Two came with the sample.
    assert Site(other, "origin").names("queues") == Site(other, "origin").names("exchanges") == []

    migrate("--definitions-only", "--links", "now", "-p", "edge")
    assert links_of(Api(other).get("definitions")) == links_of(imported)
    Api(other).expect(204, "DELETE", "parameters/shovel/edge/outbox")
    assert migrate(exit_code=75)["shovel", "outbox"] == "import"
    Api(single).expect(204, "DELETE", "parameters/shovel/edge/outbox")
    wait_until(lambda: Site(single, "edge").consumers("outbox") == 0, "the source's shovel to stop")
    migrate()
    await_running(other, 4)
    Api(other).expect(204, "DELETE", "vhosts/edge")
