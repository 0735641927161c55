"""The link between the sites: its login, its options, and what a bad line or a full standby does."""
import contextlib
import subprocess
import threading
from pathlib import Path

import pika
import pytest

from auth_service import AuthService
from certificates import Identity
from http_api import Api, path
from standby_sites import KINDS, Pair, StandbySite, add_user, bodies, nodes_of, own_pair
from waiting import wait_until
from warren import Cluster, build


def logs_of(cluster):
    return "".join(cluster.do("logs", node).stdout for node in nodes_of(cluster))


def test_a_wrong_password_deletes_nothing_and_is_shown_nowhere(pair):
    pair.fill()
    pair.standby.queue("old")
    pair.standby.publish("", "old", b"kept")
    wrong = ["--uri", pair.uris(login="guest:mistyped")[0]]
    assert "ACCESS_REFUSED" in pair.standby.refusal("start_standby", "--overwrite", *wrong)
    assert pair.standby.is_open() and pair.standby.counts() == {"old": 1}
    pair.standby.delete("queues", pair.standby.vhost, "old")
    pair.standby.ctl("start_standby", *wrong)
    row = pair.standby.await_state("down", "ACCESS_REFUSED")
    assert "mistyped" not in str([row, logs_of(pair.standby.broker), pair.standby.api.get("definitions")])
    assert "incomplete" in pair.standby.refusal("promote_standby", "--force")
    pair.follow()
    assert pair.standby.counts() == dict.fromkeys(KINDS, 10)


def test_a_password_that_becomes_wrong_removes_nothing(pair):
    pair.fill()
    pair.follow()
    pair.start(login="guest:mistyped")
    point = pair.standby.await_state("down", "ACCESS_REFUSED")["recovery_point"]
    pair.primary.ctl("purge_queue", "quorum")
    pair.primary.ctl("delete_queue", "classic")
    assert f"Recovery point: {point}" in pair.promote("--force")
    assert [pair.standby.contents(kind) for kind in KINDS] == [bodies(10)] * 3
    pair.standby.await_state("promoted", "ACCESS_REFUSED")


def test_a_user_whose_permissions_come_from_a_service_is_refused(single):
    with AuthService() as service:
        service.add("outside", tags="administrator")
        conf = f"auth_backends.1 = internal\nauth_backends.2 = http\n{service.conf()}"
        with Cluster(1, conf) as first, Pair(first, single) as pair:
            pair.fill()
            pair.start(login="outside:secret")
            pair.standby.await_state("stalled", "LDAP or an HTTP service")
            assert pair.standby.counts() == {} and first.json("n1", "standby_status") == []


def test_the_user_must_be_an_administrator_who_may_read_every_queue(pair):
    pair.fill()
    pair.start(login=add_user(pair.primary, "dr", "monitoring"))
    pair.standby.await_state("down", "administrator")
    add_user(pair.primary, "dr", "administrator", read="^(quorum|stream)$")
    pair.standby.await_state("stalled", "may not read queue 'classic'")
    assert pair.standby.counts() == {}
    add_user(pair.primary, "dr", "administrator", configure="^$", write="^$")
    pair.standby.catch_up()
    add_user(pair.primary, "dr", "")
    pair.standby.await_state("down", "administrator")


def test_a_client_that_poses_as_a_standby_gets_no_channel_in_a_closed_vhost(pair):
    pair.follow()
    connection = pair.standby.broker.connect("n1", virtual_host=pair.standby.vhost,
                                             client_properties={"capabilities": {"warren.standby": True}})
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="no channels"):
        connection.channel()


@pytest.mark.smoke
def test_a_primary_of_another_size_is_followed_over_tls(box, second_site, tmp_path):
    Identity(tmp_path, "stranger")
    ca, port = Identity(tmp_path, "ca"), box.spare_port()
    conf = f"listeners.ssl.1 = 127.0.0.1:{port}\n{ca.issue('server').options('ssl_options')}"
    with Cluster(1, conf) as first, Pair(first, second_site) as pair:
        pair.fill()
        uri = f"amqps://guest:guest@localhost:{port}/{pair.primary.vhost}?cacertfile="
        pair.standby.ctl("start_standby", "--uri", f"{uri}{tmp_path}/stranger.pem")
        pair.standby.await_state("down", "certificate")
        pair.standby.ctl("start_standby", "--uri", f"{uri}{tmp_path}/ca.pem")
        pair.standby.await_state("following")
        pair.promote()
        assert [pair.standby.contents(kind) for kind in KINDS] == [bodies(10)] * 3


def test_a_damaged_batch_changes_nothing(pair):
    pair.fill()
    pair.follow()
    pair.line.answers = lambda data: data.replace(b"precious", b"precarie")
    pair.primary.publish("", "quorum", b"precious" * 100)
    pair.standby.await_state("down", "damaged")
    pair.primary.ctl("purge_queue", "classic")
    assert pair.standby.counts() == dict.fromkeys(KINDS, 10)
    pair.line.heal()
    pair.standby.catch_up()
    pair.promote()
    assert pair.standby.contents("quorum") == [*bodies(10), b"precious" * 100]
    assert pair.standby.contents("classic") == []


def test_large_messages_arrive_whole(pair):
    pair.fill(0)
    pair.follow()
    large = [bytes([n]) * length for n, length in enumerate([100 << 10, 1 << 20, 15 << 20, 1])]
    for kind in KINDS:
        pair.primary.publish("", kind, *large)
    pair.promote()
    assert all(pair.standby.contents(kind) == large for kind in KINDS)


def test_a_queue_that_is_declared_again_or_deleted_is_followed(pair):
    pair.fill()
    pair.follow()
    pair.line.cut()
    for kind in KINDS:
        pair.primary.ctl("delete_queue", kind)
    pair.fill(2)
    pair.line.heal()
    pair.standby.catch_up()
    assert pair.standby.counts() == dict.fromkeys(KINDS, 2)
    pair.primary.ctl("delete_queue", "quorum")
    pair.standby.catch_up()
    assert pair.standby.counts() == {"classic": 2, "stream": 2}


def test_a_second_standby_needs_replace_and_the_first_keeps_its_copy(pair):
    pair.fill()
    pair.follow()
    other = StandbySite(pair.standby.broker, f"other-{pair.standby.vhost}")
    other.ctl("start_standby", "--uri", pair.primary.uri())
    other.await_state("down", "--replace")
    other.ctl("start_standby", "--uri", pair.primary.uri(), "--replace")
    other.await_state("following")
    pair.standby.await_state("diverged", "another standby")
    assert other.counts() == pair.standby.counts() == dict.fromkeys(KINDS, 10)
    assert "stop_standby" in pair.primary.refusal("start_standby", "--uri", other.uri(), "--overwrite")
    pair.primary.ctl("stop_standby")
    other.await_state("diverged")
    pair.primary.api.expect(404, "GET", path("standby", pair.primary.vhost))
    other.delete("vhosts", other.vhost)


def test_the_routes_start_and_promote_a_standby_and_refuse_bad_input(pair):
    api, target, uris = pair.standby.api, path("standby", pair.standby.vhost), pair.uris()
    monitor = Api(pair.standby.broker, login=add_user(pair.standby, "watcher", "monitoring"))
    pair.fill()
    api.expect(400, "POST", f"{target}/promote", {})
    pair.standby.delete("vhosts", pair.standby.vhost)
    for bad in ({"uri": []}, {"uri": "amqp://"}, {"uri": "http://localhost"}, {"uri": [1]}, {"interval": 0},
                {"exclude": "("}, {"replace": "yes"}, {"dry-run": True}, {"uri": [*uris, f"{uris[0]}x"]}):
        api.expect(400, "PUT", target, {"uri": uris} | bad)
    monitor.expect(401, "PUT", target, {"uri": uris})
    assert api.expect(200, "PUT", target, {"uri": uris, "dry_run": True})["messages"] == 0
    api.expect(404, "GET", path("vhosts", pair.standby.vhost))
    api.expect(204, "PUT", target, {"uri": uris, "interval": 0.1})
    pair.standby.catch_up()
    api.expect(204, "POST", f"{target}/recopy", {"queue": "quorum"})
    assert pair.standby.catch_up()["messages_copied"] == 40
    assert pair.standby.vhost in [row["vhost"] for row in monitor.get("standby")]
    monitor.expect(401, "POST", f"{target}/promote", {})
    for bad in {"dry-run": True}, {"skip_offsets": 5}, {"force": True, "skip_offsets": -1}:
        api.expect(400, "POST", f"{target}/promote", bad)
    assert api.expect(200, "POST", f"{target}/promote", {"dry_run": True})["state"] == "following"
    assert api.expect(200, "POST", f"{target}/promote", {})["state"] == "promoted"
    api.expect(204, "DELETE", target)


@contextlib.contextmanager
def disk_alarm(cluster):
    cluster.ctl("n1", "set_disk_free_limit", "1000000GB")
    try:
        wait_until(lambda: all(cluster.json(node, "cluster_status")["alarms"] for node in nodes_of(cluster)))
        yield
    finally:
        cluster.ctl("n1", "set_disk_free_limit", "50MB")


def test_a_full_standby_stalls_and_still_follows_a_primary_that_drains(pair):
    pair.fill()
    pair.follow()
    with disk_alarm(pair.standby.broker):
        pair.primary.publish("", "quorum", bytes(1 << 20))
        pair.standby.await_state("stalled", "disk alarm")
        assert pair.standby.counts()["quorum"] == 10
        assert len(pair.primary.contents("quorum")) == 11
        pair.standby.catch_up()
        assert pair.standby.counts()["quorum"] == 0


def test_a_primary_with_an_alarm_hands_over(pair):
    pair.fill()
    with disk_alarm(pair.primary.broker):
        pair.follow()
        pair.promote()
    assert [pair.standby.contents(kind) for kind in KINDS] == [bodies(10)] * 3


def disk_bytes(cluster):
    total = 0
    for file in Path(cluster.root, "n1").rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_blocks * 512
    return total


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("trouble", ["cut", "stuck"])
def test_a_gigabyte_that_passes_during_an_outage_is_neither_kept_nor_sent(nodes, trouble):
    is_over = threading.Event()
    with own_pair(nodes) as pair:
        pair.fill(0)
        pair.follow()
        if trouble == "cut":
            pair.line.cut()
        else:
            pair.line.answers = lambda data: data if b"next_group" not in data or is_over.wait() else b""
        used, sent = disk_bytes(pair.primary.broker), pair.line.answer_bytes
        load = "-u quorum -p -f persistent -s 100000 -c 20 -C 10000 -D 10000".split()
        subprocess.run([f"{build}/warren-perf", "-h", pair.primary.uri(), *load], check=True)
        wait_until(lambda: disk_bytes(pair.primary.broker) < used + (80 << 20), "the disk to be freed", 120)
        is_over.set()
        pair.line.heal()
        pair.standby.catch_up()
        assert pair.line.answer_bytes - sent < 20 << 20


@pytest.mark.long
def test_eight_standbys_and_a_backup_of_each_site_all_proceed(first_site, second_site, tmp_path):
    with contextlib.ExitStack() as stack:
        pairs = [stack.enter_context(Pair(first_site, second_site)) for _ in range(8)]
        for count, pair in enumerate(pairs):
            pair.fill(count)
            pair.start()
        first_site.ctl("n1", "backup", tmp_path / "first")
        for count, pair in enumerate(pairs):
            pair.standby.catch_up()
            assert pair.standby.counts() == dict.fromkeys(KINDS, count)
        second_site.ctl("n1", "backup", tmp_path / "second")
