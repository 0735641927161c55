"""Finding the open site, closing a former primary, commands for all vhosts, and the previous release."""
import json

import pytest

from every_type import start
from http_api import Api, path
from standby_sites import KINDS, Pair, StandbySite, bodies, own_pair
from stream_files import file_with, lose_journal, reboot
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, release_build


def is_healthy(site, vhost=None):
    return site.broker.ctl("n1", "check_vhost_open", vhost or site.vhost, check=False).returncode == 0


def finding(site):
    findings = site.api.get("health/findings")["findings"]
    return [f for f in findings if f["check"] == "standby_promoted" and site.vhost in json.dumps(f)][0]


def test_the_health_route_follows_the_open_site_without_a_login(pair):
    def expect(status, site, vhost=None):
        route = path("health", "checks", "vhost-open", vhost or site.vhost)
        Api(site.broker, login=None).expect(status, "GET", route)

    pair.follow()
    expect(200, pair.primary)
    expect(503, pair.standby)
    expect(503, pair.primary, "absent")
    pair.promote()
    expect(503, pair.primary)
    expect(200, pair.standby)


def test_close_vhost_keeps_the_messages_and_is_undone_by_force(pair):
    site = pair.primary
    pair.fill()
    for _ in range(2):
        site.broker.ctl("n1", "close_vhost", site.vhost)
    assert not site.is_open() and not is_healthy(site)
    site.broker.ctl("n1", "reopen_vhost", site.vhost, "--force")
    assert site.contents("quorum") == bodies(10)


def test_a_rebuilt_primary_is_closed_at_its_corrected_address(pair):
    pair.fill()
    pair.follow()
    pair.line.cut()
    pair.standby.await_state("down")
    pair.promote("--force")
    assert "set_standby_uri" in str(finding(pair.standby))
    pair.primary.delete("vhosts", pair.primary.vhost)
    rebuilt = StandbySite(pair.primary.broker, pair.primary.vhost)
    rebuilt.queue("quorum")
    rebuilt.publish("", "quorum", b"strayed")
    pair.standby.ctl("set_standby_uri", "--uri", rebuilt.uri())
    wait_until(lambda: not rebuilt.is_open())
    pair.standby.await_status(lambda row: row["last_error"] == "", "the end of the calls")
    assert "recover_standby" in str(finding(pair.standby))
    assert "may be duplicates" in pair.standby.ctl("recover_standby").stdout
    assert pair.standby.contents("quorum") == [*bodies(10), b"strayed"]
    rebuilt.ctl("start_standby", "--uri", pair.standby.uri(), "--overwrite")


def test_a_primary_that_gave_its_standby_up_stays_open_and_is_reported(pair):
    pair.follow()
    pair.primary.ctl("stop_standby")
    pair.promote("--force")
    pair.standby.await_state("promoted", "stays open")
    assert pair.primary.is_open() and finding(pair.standby)["severity"] == "critical"


def test_excluded_queues_go_when_the_primary_deletes_them(pair):
    pair.follow("--exclude", "^reply")
    for name in "reply-1", "reply-2":
        pair.primary.queue(name, kind="classic")
    pair.standby.catch_up()
    assert set(pair.standby.counts()) == {"reply-1", "reply-2"}
    pair.line.cut()
    for name in "reply-1", "reply-2":
        pair.primary.delete("queues", pair.primary.vhost, name)
    pair.primary.queue("reply-2", kind="quorum")
    pair.line.heal()
    assert not pair.standby.catch_up()["incomplete"]
    assert set(pair.standby.counts()) == {"reply-2"}
    assert pair.standby.api.get(path("queues", pair.standby.vhost, "reply-2"))["type"] == "quorum"


@pytest.mark.long
def test_a_forced_promotion_finds_that_an_only_replica_has_lost_its_tail():
    with own_pair(1, 1) as pair:
        second = pair.standby.broker
        pair.primary.queue("stream", kind="stream")
        for body in b"first", b"second", b"third":
            pair.primary.publish("", "stream", body)
        pair.follow()
        pair.line.cut()
        second.do("kill", "n1")
        segment = file_with(second, "n1", b"second")
        segment.write_bytes(segment.read_bytes().partition(b"second")[0])
        lose_journal(second, "n1")
        reboot(second, "n1")
        start(second, "n1")
        refusal = pair.standby.refusal("promote_standby", "--force")
        assert "2 messages (the copy of stream 'stream'" in refusal and "--accept-incomplete" in refusal
        pair.promote("--force", "--accept-incomplete")
        pair.line.heal()
        pair.primary.await_state("handed_over")
        pair.standby.ctl("recover_standby")
        assert pair.standby.contents("stream") == [b"first", b"second", b"third"]


def test_all_vhosts_are_not_overwritten_with_messages_unasked():
    """The standby never had this vhost, so somebody has created it there after the disaster."""
    with Cluster(1) as first, Cluster(1) as second:
        old, new = StandbySite(first, "late"), StandbySite(second, "late")
        old.queue("q")
        old.publish("", "q", b"the only copy")
        words = ["start_standby", "--all-vhosts", "--uri", new.uri(), "--overwrite"]
        done = first.ctl("n1", *words, check=False)
        assert done.returncode == 65 and "--accept-loss" in done.stderr
        assert 'vhost "/"' not in done.stdout and old.is_open()
        first.ctl("n1", *words, "--accept-loss")


@pytest.mark.long
def test_all_vhosts_are_started_promoted_and_brought_back():
    with Cluster(1) as first, Cluster(1) as second:
        sites = [StandbySite(first, name) for name in ("a", "b/ c", "d")]
        for site in sites:
            site.queue("q")
            site.publish("", "q", *bodies(2))

        def run(cluster, *words, check=True):
            return cluster.ctl("n1", *words, "--all-vhosts", check=check)

        def await_all(cluster, state):
            wait_until(lambda: [row["state"] for row in Api(cluster).get("standby")] == [state] * 4, state)

        taken = StandbySite(second, "d")
        taken.queue("own")
        start_all = ["start_standby", "--uri", sites[0].uri(), "--interval", "0.1"]
        assert "nothing was changed in any" in run(second, *start_all, check=False).stderr
        assert Api(second).get("standby") == []
        run(second, *start_all, "--overwrite", "--exclude", "^skipped")
        await_all(second, "following")
        assert run(first, "promote_standby", check=False).returncode != 0
        assert run(second, "promote_standby", "-p", "a", check=False).returncode == 64

        sites[2].queue("skipped")
        sites[2].publish("", "skipped", b"left")
        assert "Vhost 'd'" in run(second, "promote_standby", check=False).stderr
        assert all(site.is_open() for site in sites)
        run(second, "promote_standby", "--accept-incomplete")
        assert not any(site.is_open() for site in sites)

        back = ["start_standby", "--uri", taken.uri(), "--overwrite", "--interval", "0.1"]
        assert "lose 1 message " in run(first, *back, check=False).stderr
        run(second, "recover_standby")
        run(first, *back)
        await_all(first, "following")
        run(first, "promote_standby")
        assert [site.counts() for site in sites] == [{"q": 2}, {"q": 2}, {"q": 2, "skipped": 1}]


@pytest.mark.long
@pytest.mark.parametrize("old_is_first", [True, False])
def test_a_site_of_the_previous_release_works_in_both_roles(old_is_first):
    with Cluster(1, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as old, Cluster(1) as new:
        with Pair(*((old, new) if old_is_first else (new, old))) as pair:
            first, second = pair.primary, pair.standby
            pair.fill()
            pair.follow()
            pair.promote()
            second.publish("", "classic", b"new")
            first.ctl("start_standby", "--uri", second.uri(), "--interval", "0.1", "--overwrite")
            first.catch_up()
            first.ctl("promote_standby", "--force")
            second.await_state("handed_over")
            assert [first.contents(kind) for kind in KINDS] == [bodies(10), [*bodies(10), b"new"], bodies(10)]


@pytest.mark.long
def test_a_primary_of_the_previous_release_is_understood_when_its_vhost_is_gone():
    with Cluster(1, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as old, Cluster(1) as new:
        with Pair(old, new) as pair:
            pair.fill()
            pair.follow()
            pair.primary.delete("vhosts", pair.primary.vhost)
            pair.standby.await_state("diverged", "not found")
            StandbySite(old, pair.primary.vhost)
