"""A restore starts links to other brokers only when it is told to (docs/reference/backup.md)."""
import json

import pytest

from federation import EVERYTHING, Site
from http_api import Api, path
from warren import Cluster

PASSWORD = "s3cret-word"
OUTSIDE = {("shovel", "pull"), ("shovel", "push"), ("federation-upstream", "central")}
INSIDE = {("shovel", "inside"), ("shovel", "direct"), ("federation-upstream", "near"),
          ("federation-upstream-set", "both")}


@pytest.fixture(scope="module")
def live():
    with Cluster(1) as broker:
        site = Site(broker, "live")
        site.put("users/mover", {"password": PASSWORD, "tags": ""})
        site.put(path("permissions", "live", "mover"), EVERYTHING)
        yield site


@pytest.fixture(scope="module")
def backup(live, tmp_path_factory):
    """The vhost `edge` has links of every kind, and `plain` has only one within the cluster."""
    file, uri = tmp_path_factory.mktemp("links") / "backup", live.uri(login=f"mover:{PASSWORD}")
    live.queue("jobs")

    def shovel(site, name, source, destination, **keys):
        value = {"src-uri": source, "src-queue": "jobs" if name == "pull" else name, "dest-uri": destination,
                 "dest-queue": f"{name}-out"}
        site.put(path("parameters", "shovel", site.vhost, name), {"value": value | keys})

    with Cluster(1) as original:
        edge, plain = Site(original, "edge"), Site(original, "plain")
        edge.queue("orders")
        edge.publish("", "orders", b"saved")
        shovel(edge, "pull", uri + "?heartbeat=7", "amqp:///edge")
        shovel(edge, "push", "amqp:///edge", ["amqp:///edge", uri])
        shovel(edge, "inside", "amqp:///edge", "amqp:///edge")
        shovel(edge, "direct", edge.uri(), "amqp:///edge", **{"src-protocol": "local"})
        shovel(plain, "inside", "amqp:///plain", "amqp:///plain")
        edge.upstream("central", uri)
        edge.upstream("near", "amqp:///plain")
        edge.put("parameters/federation-upstream-set/edge/both",
                 {"value": [{"upstream": "central"}, {"upstream": "near"}]})
        original.ctl("n1", "backup", file)
    return file


@pytest.fixture
def restore(single, backup):
    def run(*words, exit_code=0):
        done = single.ctl("n1", "restore", backup, *words, check=False)
        assert done.returncode == exit_code, done.stdout + done.stderr
        assert PASSWORD not in done.stdout + done.stderr
        return done

    yield run
    for vhost in ("edge", "plain"):
        Api(single).request("DELETE", path("vhosts", vhost))


def links_in(cluster, vhost="edge"):
    return {(p["component"], p["name"]) for p in Api(cluster).get("parameters") if p["vhost"] == vhost}


def named_in(text):
    return {link for link in OUTSIDE | INSIDE if "{} '{}' in vhost 'edge'".format(*link) in text}


@pytest.mark.parametrize("words", [[], ["-p", "edge"], ["--overwrite"], ["--keep-existing"]], ids=str)
def test_a_restore_that_is_not_told_changes_nothing_and_names_the_links(single, live, restore, words):
    before = Api(single).get("definitions")
    error = restore(*words, exit_code=65).stderr
    assert named_in(error) == OUTSIDE and "--links" in error and "--no-links" in error
    assert f"from amqp://127.0.0.1:{live.broker.port('n1', 'amqp')}/live\n" in error
    assert Api(single).get("definitions") == before


def test_only_the_option_links_takes_the_messages_of_the_other_broker(single, live, restore):
    live.publish("", "jobs", b"live")
    assert named_in(restore("-p", "edge", "--no-links").stderr) == OUTSIDE
    assert links_in(single) == INSIDE and live.ready("jobs") == 1
    edge = Site(single, "edge")
    assert edge.ready("orders") == 1

    restore("-p", "edge", "--links", "--keep-existing")
    assert links_in(single) == INSIDE | OUTSIDE
    assert edge.bodies("pull-out", b"live") == [b"live"]
    restore("-p", "edge", "--no-links", "--overwrite")
    assert links_in(single) == INSIDE | OUTSIDE


def test_a_part_without_such_links_needs_no_option(single, restore):
    restore("-p", "plain")
    assert links_in(single, "plain") == {("shovel", "inside")}
    restore("-p", "edge", "orders")
    assert links_in(single) == set()


@pytest.mark.parametrize("option, action, exit_code",
                         [([], "connect", 65), (["--links"], "connect", 0), (["--no-links"], "skip", 0)])
def test_the_dry_run_has_a_row_for_each_link_and_the_real_exit_code(restore, option, action, exit_code):
    done = restore("-p", "edge", "--dry-run", "--formatter", "json", *option, exit_code=exit_code)
    rows = json.loads(done.stdout)
    assert {(row["kind"], row["name"]) for row in rows if row["action"] == action} == OUTSIDE
    created = {(row["detail"], row["name"]) for row in rows if row["kind"] == "parameters" and row["name"]}
    assert created == (INSIDE if action == "skip" else INSIDE | OUTSIDE)


def test_a_check_succeeds_and_names_the_links(restore):
    assert named_in(restore("--check").stderr) == OUTSIDE
    assert restore("--check", "-p", "plain").stderr == ""


@pytest.mark.parametrize("words", [["--links", "--no-links"], ["--links", "-p", "edge", "orders"]], ids=str)
def test_an_option_that_cannot_be_followed_is_refused(restore, words):
    assert "--links" in restore(*words, exit_code=64).stderr
