"""A session with every kind of waiting message passes whole between release 0.5.0 and this one."""
import pytest

from mqtt_raw import PUBLISH, Mqtt
from waiting import wait_until
from warren import LEVEL, Cluster, build, release_build

pytestmark = pytest.mark.long

PREVIOUS = "bacab0d3"
RETAINED = [b"r%03d" % i for i in range(140)]  # More than one page.


def connect(cluster, node, name, **more):
    return Mqtt(cluster.port(node, "mqtt"), name, clean=False, session_expiry=3600, **more)


def store(cluster, node, name):
    """Returns the deliveries that are left unacknowledged: one from the queue, and two retained ones."""
    with connect(cluster, node, name, receive_max=3) as hub, Mqtt(cluster.port(node, "mqtt"), "") as sender:
        for payload in RETAINED:
            sender.publish(f"{name}/kept/{payload.decode()}", payload, retain=True)
        hub.subscribe(f"{name}/live/#", 0)
        hub.subscribe(f"{name}/live/both", 1)
        sender.publish(f"{name}/live/both", b"first")
        held = [hub.expect(PUBLISH)]
        hub.subscribe(f"{name}/kept/#", 1)
        held += [hub.expect(PUBLISH) for _ in range(2)]
        sender.publish(f"{name}/live/both", b"second")
        hub.unsubscribe(f"{name}/live/both")
        hub.subscribe(f"{name}/live/both", 1)
        hub.disconnect()
        wait_until(lambda: not any(q["consumers"] for q in cluster.json(node, "list_queues", "consumers")))
        sender.publish(f"{name}/live/both", b"third")
        sender.publish(f"{name}/live/low", b"low")
    return [(m.payload, m.id) for m in held]


def check(cluster, node, name, held):
    with connect(cluster, node, name) as hub:
        assert hub.connack.present
        got = [hub.receive() for _ in range(len(RETAINED) + 4)]
        acknowledged = [m for m in got if m.qos == 1]
        assert [m.payload for m in acknowledged] == [b"first", *RETAINED, b"second", b"third"]
        assert [(m.payload, m.id) for m in acknowledged[:3] if m.dup] == held
        assert [m.payload for m in got if m.qos == 0] == [b"low"]
        for topic in ("both", "low"):
            hub.publish(f"{name}/live/{topic}", b"end")
            assert hub.receive_until(b"end") == []
        hub.disconnect()


def cluster_of(programs, nodes):
    env = {"WARREN_BUILD": programs, "WARREN_PROTOCOLS": "mqtt"}
    return Cluster(nodes, "mqtt.durable_queue_type = quorum\n", env)


def await_level(cluster, level):
    wait_until(lambda: cluster.json("n1", "cluster_status")["cluster_level"] == level, f"level {level}")


def upgrade(cluster, node):
    cluster.do("stop", node)
    cluster.do("start", node, env={"WARREN_BUILD": build})
    cluster.do("await", node)
    cluster.ctl(node, "await_online_nodes", cluster.nodes)


def test_it_resumes_at_every_step_of_an_upgrade_and_from_each_backup(tmp_path):
    previous = release_build(PREVIOUS)
    with cluster_of(previous, 3) as cluster:
        await_level(cluster, 6)
        cluster.ctl("n1", "set_global_parameter", "warren_hold_level", "true")
        held = {name: store(cluster, "n2", name) for name in ("mixed", "held", "raised")}
        cluster.ctl("n1", "backup", tmp_path / "raised")
        upgrade(cluster, "n1")
        check(cluster, "n1", "mixed", held["mixed"])
        check(cluster, "n3", "back", store(cluster, "n1", "back"))
        for node in ("n2", "n3"):
            upgrade(cluster, node)
        cluster.env["WARREN_BUILD"] = build
        check(cluster, "n3", "held", held["held"])
        held["tried"] = store(cluster, "n1", "tried")
        cluster.ctl("n1", "backup", tmp_path / "tried")
        cluster.ctl("n1", "set_global_parameter", "warren_hold_level", "false")
        await_level(cluster, LEVEL)
        for name in ("raised", "tried"):
            check(cluster, "n1", name, held[name])
        held["new"] = store(cluster, "n1", "new")
        cluster.ctl("n1", "backup", tmp_path / "new")
    for name, programs, level in ("raised", build, LEVEL), ("tried", previous, 6), ("new", build, LEVEL):
        with cluster_of(programs, 1) as blank:
            await_level(blank, level)
            blank.ctl("n1", "restore", tmp_path / name)
            check(blank, "n1", name, held[name])
