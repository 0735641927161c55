"""A primary that has lost data never empties its standby."""
import shutil
from pathlib import Path

import pytest

from every_type import start
from reshaping import forget, give_up_disk, replace
from standby_sites import KINDS, StandbySite, bodies, damage_log, nodes_of, own_pair
from stream_files import content_of, file_with, files, lose_journal, reboot
from waiting import wait_until

SIZES = pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.long)])


def assert_keeps_all(pair, count=10):
    pair.promote("--force")
    assert [pair.standby.contents(kind) for kind in KINDS] == [bodies(count)] * 3


def on_all(cluster, action):
    for node in nodes_of(cluster):
        cluster.do(action, node)


def declare_through(site, node, queue, kind, **arguments):
    with site.connect(node) as connection:
        connection.channel().queue_declare(queue, durable=True, arguments={"x-queue-type": kind, **arguments})
    site.publish("", queue, *bodies(10))


@pytest.mark.long
def test_a_vhost_that_is_deleted_and_created_again(pair):
    pair.fill()
    pair.follow()
    pair.primary.delete("vhosts", pair.primary.vhost)
    pair.standby.await_state("diverged", "not found")
    StandbySite(pair.primary.broker, pair.primary.vhost)
    pair.fill(2)
    pair.standby.await_state("diverged", "does not know this standby")
    assert pair.standby.counts() == dict.fromkeys(KINDS, 10)
    pair.standby.ctl("recopy_standby")
    pair.standby.catch_up()
    assert_keeps_all(pair, 2)


@SIZES
def test_a_wiped_cluster(nodes):
    with own_pair(nodes) as pair:
        pair.fill()
        pair.follow()
        on_all(pair.primary.broker, "wipe")
        start(pair.primary.broker, *nodes_of(pair.primary.broker))
        StandbySite(pair.primary.broker, pair.primary.vhost)
        pair.standby.await_state("diverged", "another cluster")
        assert_keeps_all(pair)


@SIZES
def test_an_old_copy_of_the_disks(nodes):
    with own_pair(nodes) as pair:
        first = pair.primary.broker
        pair.fill(5)
        pair.follow()
        on_all(first, "stop")
        for node in nodes_of(first):
            shutil.copytree(Path(first.root, node), Path(first.root, f"old-{node}"),
                            ignore=shutil.ignore_patterns("control.sock", "reserve*", "free-*"))
        start(first, *nodes_of(first))
        for kind in KINDS:
            pair.primary.publish("", kind, *bodies(5, 10))
        pair.standby.catch_up()
        on_all(first, "kill")
        for node in nodes_of(first):
            shutil.rmtree(Path(first.root, node))
            Path(first.root, f"old-{node}").rename(Path(first.root, node))
        start(first, *nodes_of(first))
        pair.standby.await_state("diverged", "back in time")
        assert_keeps_all(pair)
        pair.primary.await_state("handed_over")


@pytest.mark.long
def test_a_forced_boot():
    with own_pair(3) as pair:
        first = pair.primary.broker
        pair.fill()
        pair.follow()
        first.do("kill", "n2")
        first.do("kill", "n3")
        first.do("stop", "n1")
        first.ctl("n1", "force_boot")
        start(first, "n1")
        pair.standby.await_state("diverged", "another cluster")
        assert_keeps_all(pair)


def damage_settings(pair, kind):
    """Stops a lone primary. Its queue "q" has ten messages, and a damaged command after the fifth."""
    limit = 0x123456789A
    pair.primary.queue("q", kind=kind)
    pair.primary.publish("", "q", *bodies(5))
    pair.primary.ctl("set_policy", "p", "q", f'{{"max-length": {limit}}}')
    pair.primary.publish("", "q", *bodies(5, 10))
    pair.follow()
    pair.line.cut()
    pair.primary.broker.do("stop", "n1")
    damage_log(pair.primary.broker, "n1", limit.to_bytes(8, "little"))


@pytest.mark.long
@pytest.mark.parametrize("kind", ["quorum", "classic"])
def test_a_forced_boot_of_a_damaged_lone_node(kind):
    with own_pair(1) as pair:
        damage_settings(pair, kind)
        pair.primary.broker.ctl("n1", "force_boot")
        start(pair.primary.broker, "n1")
        pair.primary.publish("", "q", *bodies(100, 130))  # These get the ids of the lost ones.
        assert pair.primary.counts() == {"q": 35}
        pair.line.heal()
        pair.standby.await_state("diverged", "another cluster")
        pair.promote("--force")
        assert pair.standby.contents("q") == bodies(10)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["quorum", "classic"])
def test_a_damaged_queue_of_a_lone_node_that_is_declared_again(kind):
    with own_pair(1) as pair:
        damage_settings(pair, kind)
        start(pair.primary.broker, "n1")
        pair.line.heal()
        assert pair.standby.await_state("stalled", "no leader")["queue"] == "q"
        pair.primary.ctl("delete_queue", "q")
        pair.primary.queue("q", kind=kind)
        assert pair.standby.await_state("stalled", "lost data")["queue"] == "q"
        pair.promote("--force")
        assert pair.standby.contents("q") == bodies(10)


@pytest.mark.long
def test_a_stream_whose_replicas_all_lose_their_last_chunk():
    with own_pair(3) as pair:
        first, lost = pair.primary.broker, b"never synced"
        pair.primary.queue("stream", kind="stream")
        pair.primary.publish("", "stream", b"first", lost)
        pair.follow()
        wait_until(lambda: all(lost in b"".join(map(content_of, files(first, n))) for n in nodes_of(first)))
        pair.line.cut()
        on_all(first, "kill")
        for node in nodes_of(first):
            segment = file_with(first, node, lost)
            segment.write_bytes(segment.read_bytes().partition(lost)[0])
            lose_journal(first, node)
            reboot(first, node)
        start(first, *nodes_of(first))
        wait_until(lambda: pair.primary.confirms("stream", b"another"))
        pair.line.heal()
        assert pair.standby.await_state("stalled", "lost offsets")["queue"] == "stream"
        pair.promote("--force")
        assert pair.standby.contents("stream") == [b"first", lost]


@pytest.mark.long
@pytest.mark.parametrize("fate", ["wiped", "forgotten"])
def test_a_classic_queue_that_goes_with_its_node(fate):
    with own_pair(3) as pair:
        first = pair.primary.broker
        pair.primary.queue("other")
        declare_through(pair.primary, "n3", "lone", "classic")
        pair.follow()
        first.do("wipe", "n3")
        assert pair.standby.await_state("stalled", "no leader")["queue"] == "lone"
        if fate == "wiped":
            give_up_disk(first, "n3")
        else:
            forget(first, "n1", "n3", "--force")
        assert pair.standby.await_state("stalled", "lost data")["queue"] == "lone"
        pair.primary.publish("", "other", b"goes on")
        wait_until(lambda: pair.standby.counts() == {"lone": 10, "other": 1})
        pair.follow("--exclude", "^lone$")
        assert pair.standby.counts()["lone"] == 10
        pair.start()
        pair.standby.await_state("stalled", "lost data")
        pair.standby.ctl("recopy_standby", "lone")
        pair.standby.catch_up()
        assert pair.standby.counts().get("lone") == (0 if fate == "wiped" else None)


@pytest.mark.long
@pytest.mark.parametrize("verb", ["recover_queue", "delete_queue"])
def test_a_queue_whose_majority_is_lost(verb):
    with own_pair(3) as pair:
        first = pair.primary.broker
        declare_through(pair.primary, "n1", "pair", "quorum", **{"x-quorum-initial-group-size": 1})
        pair.primary.ctl("add_member", "pair", "n3@localhost", "--membership", "voter")
        pair.follow()
        first.do("kill", "n3")
        replace(first, "n3")
        pair.primary.ctl(verb, "pair")
        assert pair.standby.await_state("stalled", "lost data")["queue"] == "pair"
        assert pair.standby.counts() == {"pair": 10}


@pytest.mark.long
def test_a_standby_fills_the_copies_that_it_has_lost_itself():
    with own_pair(1, 3) as pair:
        second, queues = pair.standby.broker, [f"q{i}" for i in range(6)]
        for queue in queues:
            declare_through(pair.primary, "n1", queue, "classic")
        pair.follow()
        pair.line.cut()
        home = second.json("n1", "list_queues", "-p", pair.standby.vhost, "node")[0]["node"].split("@")[0]
        second.do("wipe", home)
        give_up_disk(second, home)
        pair.standby.await_status(lambda row: row["incomplete"], "an incomplete standby")
        assert "--accept-incomplete" in pair.standby.refusal("promote_standby", "--force")
        pair.line.heal()
        pair.standby.catch_up()
        pair.promote()
        assert [pair.standby.contents(queue) for queue in queues] == [bodies(10)] * 6
