"""While the cluster's level is held, every node can run this version and then return to its release."""
import itertools
import json
import urllib.request
from pathlib import Path

import pika
import pytest
from pika.exceptions import ConnectionClosedByBroker

from amqp10_client import Client as Amqp10
from every_type import Queues
from http_api import Api
from mqtt_raw import Mqtt
from shovels import ShovelSite
from stomp_raw import Client as Stomp
from waiting import wait_until
from warren import (LEVEL, PREVIOUS_RELEASE, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6, RELEASE_0_7,
                    RELEASE_LEVELS, Cluster, build, release_build)

pytestmark = pytest.mark.long
OLD = "d8922e82"  # The first release whose level can be held.
HOLD = ("set_global_parameter", "warren_hold_level")


def previous():
    return release_build(OLD)


def old_cluster(nodes, release=OLD):
    return Cluster(nodes, env={"WARREN_BUILD": release_build(release), "WARREN_PROTOCOLS": "mqtt stomp"})


def run(cluster, node, programs, how="stop"):
    cluster.do(how, node)
    cluster.do("start", node, env={"WARREN_BUILD": programs})
    cluster.do("await", node)


def level(cluster, node="n1"):
    return cluster.json(node, "cluster_status")["cluster_level"]


def hold_and_upgrade(cluster, nodes, release=OLD):
    wait_until(lambda: level(cluster) == RELEASE_LEVELS[release], "the level of the release")
    cluster.ctl("n1", *HOLD, "true")
    for node in nodes:
        run(cluster, node, build)
    cluster.env["WARREN_BUILD"] = build


def definitions(cluster):
    exported = json.loads(cluster.ctl("n1", "-q", "export_definitions", "-").stdout)
    sections = ("users", "queues", "bindings", "policies")
    return {key: sorted(map(json.dumps, exported[key])) for key in sections}


def use_other_protocols(cluster, node):
    with Mqtt(cluster.port(node, "mqtt"), "device", clean=False, session_expiry=3600) as device:
        device.subscribe("plant/#", 2)
        device.disconnect()
    with Mqtt(cluster.port(node, "mqtt"), "sensor") as sensor:
        sensor.publish("plant/1", b"once", qos=2, retain=True)
    with Stomp(cluster.port(node, "stomp")).connect() as stomp:
        stomp.call("SEND", b"stomp", destination="/queue/mixed", persistent="true")
    with Amqp10(cluster.port(node)).open().begin() as client:
        client.publish(client.sender("/queues/mixed"), b"\x00\x53\x75\xa0\x04amqp")


def check_other_protocols(cluster):
    with Mqtt(cluster.port("n1", "mqtt"), "device", clean=False, session_expiry=3600) as device:
        assert device.receive().payload == b"once"
    with Mqtt(cluster.port("n1", "mqtt"), "newcomer") as newcomer:
        newcomer.subscribe("plant/1")
        assert newcomer.receive().payload == b"once"
    with cluster.connect("n1") as connection:
        channel = connection.channel()
        assert [channel.basic_get("mixed", auto_ack=True)[2] for _ in range(3)] == [b"stomp", b"amqp", None]


@pytest.mark.parametrize("release, founders, joined", [
    pytest.param(PREVIOUS_RELEASE, 1, 0, marks=pytest.mark.smoke),
    pytest.param(PREVIOUS_RELEASE, 2, 1, marks=pytest.mark.smoke),
    (PREVIOUS_RELEASE, 3, 0), (RELEASE_0_6, 1, 0), (RELEASE_0_6, 2, 1), (RELEASE_0_6, 3, 0),
    (RELEASE_0_5, 1, 0), (RELEASE_0_5, 2, 1), (RELEASE_0_5, 3, 0),
    (RELEASE_0_4, 1, 0), (RELEASE_0_4, 2, 1), (RELEASE_0_4, 3, 0),
    (OLD, 1, 0), (OLD, 2, 1), (OLD, 3, 0)])
def test_all_nodes_return_to_the_previous_release(tmp_path, release, founders, joined):
    nodes = [f"n{i + 1}" for i in range(founders + joined)]
    with old_cluster(founders, release) as cluster:
        hold_and_upgrade(cluster, nodes[:founders], release)
        for node in nodes[founders:]:
            cluster.do("add", node)
            cluster.nodes += 1
        queues = Queues(cluster)
        use_other_protocols(cluster, nodes[-1])
        run(cluster, nodes[-1], build, "kill")
        queues.publish(nodes[-1])
        cluster.ctl("n1", "force_checkpoint")
        cluster.ctl("n1", "backup", tmp_path / "backup")
        before = definitions(cluster)
        assert [level(cluster, node) for node in nodes] == [RELEASE_LEVELS[release]] * len(nodes)
        for node in nodes:
            run(cluster, node, release_build(release))
        cluster.env["WARREN_BUILD"] = release_build(release)
        assert definitions(cluster) == before
        queues.check("n1")
        check_other_protocols(cluster)
    with old_cluster(1, release) as blank:
        wait_until(lambda: level(blank) == RELEASE_LEVELS[release], "the level of the release")
        blank.ctl("n1", "restore", tmp_path / "backup")
        assert "warren_hold_level" not in blank.ctl("n1", "list_global_parameters").stdout
        queues.cluster = blank
        queues.check("n1")
        check_other_protocols(blank)


@pytest.mark.smoke
def test_doctor_lists_what_waits_for_the_level():
    def waiting(*options):
        done = cluster.ctl("n1", "doctor", "--formatter", "json", *options, check=False)
        findings = json.loads(done.stdout)["findings"]
        return [finding["problem"] for finding in findings if finding["check"] == "level_waits"]

    with old_cluster(1, PREVIOUS_RELEASE) as cluster:
        hold_and_upgrade(cluster, ["n1"], PREVIOUS_RELEASE)
        assert waiting() == []
        assert {text.partition(",")[0] for text in waiting("--level")} == {f"Below level {LEVEL}"}
        cluster.ctl("n1", "enable_feature_flag", f"warren_level_{LEVEL}")
        assert waiting("--level") == []


def test_conditional_deletions_leave_nothing_that_0_6_cannot_read():
    with old_cluster(3, RELEASE_0_6) as cluster:
        nodes = ["n1", "n2", "n3"]
        hold_and_upgrade(cluster, nodes, RELEASE_0_6)
        for name in ("empty", "unused", "kept"):
            cluster.declare("n1", name, {"x-queue-type": "classic"})
        with cluster.connect("n2") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for name in ("unused", "kept"):
                channel.basic_publish("", name, b"m", pika.BasicProperties(delivery_mode=2))
            channel.queue_delete("empty", if_empty=True)
            assert channel.queue_delete("unused", if_unused=True).method.message_count == 1
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406.*not empty"):
                channel.queue_delete("kept", if_empty=True)
        for node in nodes:
            run(cluster, node, release_build(RELEASE_0_6), "kill")
        assert cluster.json("n3", "list_queues", "name", "messages") == [{"name": "kept", "messages": 1}]


def test_only_enabling_its_flag_by_name_raises_a_held_level(tmp_path):
    with old_cluster(3) as cluster:
        hold_and_upgrade(cluster, ["n1", "n2"])
        with pytest.raises(ConnectionClosedByBroker, match="540.*JMS topic exchanges are not available"):
            cluster.connect("n1").channel().exchange_declare("selectors", "x-jms-topic")
        refused = cluster.ctl("n1", "enable_feature_flag", "warren_level_5", check=False)
        assert refused.returncode != 0 and "n3@localhost" in refused.stderr and "older" in refused.stderr
        cluster.do("stop", "n3")
        wait_until(lambda: len(cluster.json("n1", "cluster_status")["running_nodes"]) == 2)
        refused = cluster.ctl("n1", "enable_feature_flag", "warren_level_5", check=False)
        assert refused.returncode != 0 and "n3@localhost" in refused.stderr and "down" in refused.stderr
        run(cluster, "n3", build)
        cluster.ctl("n1", "await_online_nodes", "3")

        assert "is held" in cluster.ctl("n1", "enable_feature_flag", "all").stdout
        cluster.ctl("n2", "await_online_nodes", "3")
        status = cluster.json("n2", "cluster_status")
        assert [status[f"cluster_level{key}"] for key in ("", "_possible", "_is_held")] == [4, LEVEL, True]
        assert {"name": "warren_level_5", "state": "disabled"} in cluster.json("n2", "list_feature_flags")
        assert "level_held" in cluster.ctl("n2", "doctor", "--formatter", "json", check=False).stdout
        url = f"http://127.0.0.1:{cluster.port('n2', 'prometheus')}/metrics"
        metrics = urllib.request.urlopen(url).read()
        assert b"\nwarren_cluster_level 4\n" in metrics
        assert b"\nwarren_cluster_level_possible %d\n" % LEVEL in metrics

        cluster.ctl("n2", "enable_feature_flag", "warren_level_5")
        assert level(cluster, "n2") == 5
        assert "warren_hold_level" in cluster.ctl("n1", "list_global_parameters").stdout
        cluster.await_log("n3", "the cluster is at level 5")
        cluster.do("stop", "n3")
        files = {p: p.read_bytes() for p in Path(cluster.root, "n3").rglob("*") if p.is_file()}
        cluster.do("start", "n3", env={"WARREN_BUILD": previous()})
        assert cluster.do("await", "n3", check=False).returncode == 69
        assert [p for p, content in files.items() if p.name != "LOCK" and p.read_bytes() != content] == []


@pytest.mark.parametrize("release", [(*HOLD, "false"), ("clear_global_parameter", "warren_hold_level")])
def test_the_level_rises_when_the_hold_ends(release):
    with old_cluster(1) as node:
        hold_and_upgrade(node, ["n1"])
        assert level(node) == 4
        node.ctl("n1", *release)
        wait_until(lambda: level(node) == LEVEL, "the new level")


def test_a_backlog_is_written_once_only_after_the_level_has_risen():
    bodies = [bytes([n]) * 100_000 for n in range(80)]

    def publish(some):
        with node.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for body in some:
                channel.basic_publish("", "backlog", body)
        wait_until(lambda: len(list(data.glob("wal/wal-*"))) == 1, "the full WAL files to be flushed")

    with Cluster(1, "warren.wal_file_bytes = 1MiB\n", env={"WARREN_BUILD": previous()}) as node:
        data = Path(node.root, "n1")
        hold_and_upgrade(node, ["n1"])
        node.declare("n1", "backlog", {"x-queue-type": "quorum"})
        publish(bodies[:40])
        assert not list(data.glob("seg/*.wal"))
        run(node, "n1", previous())
        run(node, "n1", build)
        node.ctl("n1", "enable_feature_flag", "warren_level_5")
        wait_until(lambda: (data / "identity").read_bytes()[4] == 5, "the level in the identity file")
        publish(bodies[40:])
        assert list(data.glob("seg/*.wal"))
        run(node, "n1", build, "kill")
        with node.connect("n1") as connection:
            deliveries = connection.channel().consume("backlog", auto_ack=True, inactivity_timeout=30)
            assert [body for _, _, body in itertools.islice(deliveries, len(bodies))] == bodies


def test_checkpoints_list_terms_only_after_the_level_has_risen():
    def version_after_a_flush():
        before = list(data.glob("seg/groups-*"))
        with node.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for _ in range(30):
                channel.basic_publish("", "backlog", bytes(100_000))
        wait_until(lambda: len(list(data.glob("wal/wal-*"))) == 1, "the full WAL files to be flushed")
        newest = max(data.glob("seg/groups-????????????????"))
        assert newest not in before
        return newest.read_bytes()[16]

    release = release_build(RELEASE_0_7)
    with Cluster(1, "warren.wal_file_bytes = 1MiB\n", env={"WARREN_BUILD": release}) as node:
        data = Path(node.root, "n1")
        hold_and_upgrade(node, ["n1"], RELEASE_0_7)
        node.declare("n1", "backlog", {"x-queue-type": "quorum"})
        assert version_after_a_flush() == 2
        run(node, "n1", release)
        run(node, "n1", build)
        node.ctl("n1", "enable_feature_flag", "warren_level_9")
        wait_until(lambda: (data / "identity").read_bytes()[4] == 9, "the level in the identity file")
        assert version_after_a_flush() == 3
        run(node, "n1", build, "kill")
        assert version_after_a_flush() == 3
        run(node, "n1", build)
        with node.connect("n1") as connection:
            deliveries = connection.channel().consume("backlog", auto_ack=True, inactivity_timeout=30)
            assert [body for _, _, body in itertools.islice(deliveries, 90)] == [bytes(100_000)] * 90


def test_0_4_0_reads_its_backlog_after_that_was_sorted():
    queues, bodies = [f"q{n}" for n in range(20)], [bytes([n]) * 1000 for n in range(150)]
    small = [bytes([n]) for n in range(30)]
    old = release_build(RELEASE_0_4)
    with Cluster(1, "warren.wal_file_bytes = 1MiB\nwarren.workers = 1\n", env={"WARREN_BUILD": old}) as node:
        data = Path(node.root, "n1")
        wait_until(lambda: (data / "identity").read_bytes()[4] == 5, "the level in the identity file")
        with node.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for queue in queues:
                channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
                channel.queue_bind(queue, "amq.fanout")
            for body in bodies:
                channel.basic_publish("amq.fanout", "", body)
        wait_until(lambda: len(list(data.glob("wal/wal-*"))) == 1, "the full WAL files to be flushed")
        assert list(data.glob("seg/*.wal"))
        hold_and_upgrade(node, ["n1"], RELEASE_0_4)
        wait_until(lambda: not list(data.glob("seg/*.wal")), "the idle node to sort the files")
        with node.connect("n1") as connection:  # A quiet queue is copied out of a file that is kept.
            channel = connection.channel()
            channel.confirm_delivery()
            for queue in ("flood", "quiet"):
                channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
            for body in small:
                channel.basic_publish("", "flood", bytes(100_000))
                channel.basic_publish("", "quiet", body)
        wait_until(lambda: len(list(data.glob("wal/wal-*"))) == 1, "the full WAL files to be flushed")
        assert list(data.glob("seg/*.wal"))
        run(node, "n1", old, "kill")
        with node.connect("n1") as connection:
            channel = connection.channel()
            assert [channel.basic_get("quiet", auto_ack=True)[2] for _ in small] == small
            for queue in queues:
                deliveries = connection.channel().consume(queue, auto_ack=True, inactivity_timeout=60)
                assert [body for _, _, body in itertools.islice(deliveries, len(bodies))] == bodies


def test_shovels_drop_no_unroutable_message_while_that_cannot_be_turned_off():
    protocols = ["local", "amqp091", "amqp10"]
    with old_cluster(1) as node:
        hold_and_upgrade(node, ["n1"])
        site = ShovelSite(node, "/")
        for protocol in protocols:
            site.queue(protocol)
            site.fill(protocol, [b"m"])
            target = {"dest_uri": site.uri(), "dest_exchange": "amq.direct"}
            if protocol == "amqp10":
                target = {"dest_uri": site.uri10(), "dest_address": "/exchanges/amq.direct/amqp10"}
            site.shovel(protocol, **site.side("src", "local", protocol), dest_protocol=protocol, **target)
        for protocol in protocols:
            row = site.await_shovel(protocol, lambda row: row.get("is_stalled") or row.get("forwarded"))
            assert row["is_stalled"] and not row.get("unrouted")
        site.queue("out", "amq.direct", "amqp10")
        site.await_ready("out", 1)
        node.ctl("n1", "enable_feature_flag", "warren_level_5")
        for protocol in protocols[:2]:
            site.await_shovel(protocol, lambda row: row.get("unrouted") == 1)


def test_a_backup_beside_the_previous_release_is_whole_and_says_that_it_is_not_of_one_moment(tmp_path):
    with old_cluster(3) as cluster:
        hold_and_upgrade(cluster, ["n1"])
        site = ShovelSite(cluster, "/")
        for node, kind in itertools.product(["n1", "n2"], ["classic", "quorum", "stream"]):
            cluster.declare(node, f"{node}-{kind}", {"x-queue-type": kind})
            site.publish("", f"{node}-{kind}", b"m", node=node)
        for node in ["n1", "n2"]:
            done = cluster.ctl(node, "backup", tmp_path / node, "--formatter", "json")
            saved = json.loads(done.stdout)
            assert (saved["messages"], saved["is_consistent"]) == (6, False)
            assert "before 0.4.0" in done.stdout + done.stderr


def test_an_import_does_not_hold_the_level(single, tmp_path):
    document = {"global_parameters": [{"name": "warren_hold_level", "value": True}]}
    (tmp_path / "definitions.json").write_text(json.dumps(document))
    single.ctl("n1", "import_definitions", tmp_path / "definitions.json")
    assert not single.json("n1", "cluster_status")["cluster_level_is_held"]


def test_a_pause_and_a_rate_wait_for_the_level():
    rate = {"x-queue-type": "quorum", "x-delivery-rate": 1, "x-delivery-rate-period": 86400000}

    def takes(queue):
        with cluster.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_purge(queue)
            for _ in range(3):
                channel.basic_publish("", queue, b"m")
            return sum(channel.basic_get(queue, auto_ack=True)[0] is not None for _ in range(3))

    with old_cluster(1) as cluster:
        cluster.declare("n1", "early", rate)  # 0.3.0 stores the arguments, and ignores them.
        hold_and_upgrade(cluster, ["n1"])
        for command in (["pause_queue", "early"], ["set_policy", "p", "", '{"delivery-rate": 1}'],
                        ["set_operator_policy", "p", "", '{"delivery-rate": 1}']):
            refused = cluster.ctl("n1", *command, check=False)
            assert refused.returncode != 0 and "warren_hold_level" in refused.stderr
        with pytest.raises(ConnectionClosedByBroker, match="540.*x-delivery-rate.*warren_hold_level"):
            cluster.declare("n1", "refused", rate)
        cluster.ctl("n1", "set_policy", "p", "", '{"max-length": 2}')
        wait_until(lambda: takes("early") == 2, "the length limit without the rate")
        assert not cluster.queue_row("n1", "early", "delivery_rate")["delivery_rate"]
        cluster.ctl("n1", "force_checkpoint")
        run(cluster, "n1", previous())
        assert takes("early") == 2
        run(cluster, "n1", build)
        cluster.ctl("n1", "enable_feature_flag", "warren_level_5")
        wait_until(lambda: takes("early") == 0, "the rate")
        cluster.ctl("n1", "pause_queue", "early")


def test_message_groups_wait_for_the_level():
    groups = {"x-queue-type": "quorum", "x-message-group-by": "routing-key"}

    def takes():
        with cluster.connect("n1") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_purge("early")
            for _ in range(3):
                channel.basic_publish("", "early", b"m")
            return sum(channel.basic_get("early")[0] is not None for _ in range(3))

    with old_cluster(1) as cluster:
        cluster.declare("n1", "early", groups)  # 0.3.0 stores the argument, and ignores it.
        hold_and_upgrade(cluster, ["n1"])
        with pytest.raises(ConnectionClosedByBroker, match="540.*x-message-group-by.*warren_hold_level"):
            cluster.declare("n1", "refused", groups)
        for command in (["set_policy", "p", "", '{"message-group-by": "group-id"}'],
                        ["list_message_groups", "early"], ["delete_messages", "early", "--group", "early"]):
            refused = cluster.ctl("n1", *command, check=False)
            assert refused.returncode != 0 and "warren_hold_level" in refused.stderr
        assert takes() == 3
        cluster.ctl("n1", "force_checkpoint")
        run(cluster, "n1", previous())
        assert takes() == 3
        run(cluster, "n1", build)
        cluster.ctl("n1", "enable_feature_flag", "warren_level_5")
        wait_until(lambda: takes() == 1, "the groups")


def test_quotas_wait_for_the_level(tmp_path):
    quotas = tmp_path / "quotas.json"
    quotas.write_text(json.dumps({"quotas": [{"vhost": "/", "value": {"max-bytes": 1}}]}))
    commands = [["set_quota", '{"max-bytes": 1}'], ["import_definitions", quotas],
                ["set_quota", "--user", "guest", '{"publish-rate-per-node": 1}']]
    with old_cluster(1) as cluster:
        hold_and_upgrade(cluster, ["n1"])
        for command in commands:
            refused = cluster.ctl("n1", *command, check=False)
            assert refused.returncode != 0
            assert "quotas are not available while the parameter warren_hold_level" in refused.stderr
            assert "again completes" not in refused.stderr
        assert "quotas" not in json.loads(cluster.ctl("n1", "export_definitions", "-").stdout)
        cluster.ctl("n1", "enable_feature_flag", "warren_level_5")
        for command in commands:
            cluster.ctl("n1", *command)
        assert len(cluster.json("n1", "list_quotas")) == 2


def test_a_uri_that_the_release_refuses_is_not_stored():
    uri = "amqps://localhost?customize_hostname_check=https"
    values = {"federation-upstream": {"uri": uri},
              "shovel": {"src-uri": "amqp://", "src-queue": "q", "dest-uri": ["amqp://", uri]}}
    with old_cluster(1, RELEASE_0_4) as cluster:
        hold_and_upgrade(cluster, ["n1"], RELEASE_0_4)
        for component, value in values.items():
            refused = cluster.ctl("n1", "set_parameter", component, "far", json.dumps(value), check=False)
            assert "'customize_hostname_check' cannot be used until" in refused.stderr


def test_rabbitmq_4_4_is_announced_only_when_the_level_allows_its_features():
    stream = {"durable": True, "arguments": {"x-queue-type": "stream", "x-stream-initial-offset": 5}}
    user = {"password_hash": "A" * 64, "tags": ""}  # The length of a PBKDF2 hash.
    with old_cluster(1, RELEASE_0_4) as cluster:
        hold_and_upgrade(cluster, ["n1"], RELEASE_0_4)
        api = Api(cluster)
        cluster.declare("n1", "timed", {"x-queue-type": "quorum"})
        with Amqp10(cluster.port("n1")).open().begin() as client:
            client.receiver("/queues/timed")
            assert client.opened.fields[9][b"version"] == b"4.3.6" and not client.attached.fields[11:]
        assert api.get("version") == "4.3.6"
        assert "initial-offset" in api.expect(400, "PUT", "queues/%2F/s", stream)["reason"]
        assert "PBKDF2" in api.expect(400, "PUT", "users/u", user)["reason"]
        api.publish("timed", "later", properties={"headers": {"x-opt-delivery-time": 2**42}})
        run(cluster, "n1", release_build(RELEASE_0_4))
        wait_until(lambda: api.get("queues/%2F/timed").get("messages_delayed") == 1, "the delayed message")
        run(cluster, "n1", build)
        cluster.ctl("n1", "clear_global_parameter", HOLD[1])
        wait_until(lambda: api.get("version") == "4.4.0", "the new version")
        api.put("queues/%2F/s", stream)
        api.put("users/u", user)


def test_the_previous_release_opens_wal_files_that_are_growing():
    """A node that joins at the held level starts with files of 1 MiB, and later ones are larger."""
    bodies = [bytes([n]) * 100_000 for n in range(50)]
    with old_cluster(1, PREVIOUS_RELEASE) as cluster:
        hold_and_upgrade(cluster, ["n1"], PREVIOUS_RELEASE)
        cluster.do("add", "n2")
        cluster.do("await", "n2")
        arguments = {"x-queue-type": "classic", "x-queue-leader-locator": "client-local"}
        cluster.declare("n2", "backlog", arguments)
        with cluster.connect("n2") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for body in bodies:
                channel.basic_publish("", "backlog", body, pika.BasicProperties(delivery_mode=2))
        cluster.do("kill", "n2")
        assert max(path.stat().st_size for path in Path(cluster.root, "n2").glob("wal/wal-*")) < 64 << 20
        cluster.do("start", "n2", env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)})
        cluster.do("await", "n2")
        with cluster.connect("n2") as connection:
            deliveries = connection.channel().consume("backlog", auto_ack=True, inactivity_timeout=30)
            assert [body for _, _, body in itertools.islice(deliveries, len(bodies))] == bodies
