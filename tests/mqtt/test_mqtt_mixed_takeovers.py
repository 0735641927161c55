"""Take-overs and wills keep their order beside the previous release, with any numbers of workers."""
from mqtt_raw import DISCONNECT, Mqtt
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

TAKEN_OVER = 0x8E
# Each pair of nodes follows each other in both directions, and each node follows itself.
HOPS = ["n1", "n1", "n2", "n2", "n3", "n3", "n1", "n3", "n2"]


def upgrade(cluster, node, workers, folder):
    conf = folder / f"{node}.conf"
    with open(cluster.env["WARREN_CONF"]) as shared:
        conf.write_text(shared.read().replace("warren.workers = 4", f"warren.workers = {workers}"))
    cluster.do("stop", node)
    cluster.do("start", node, env={"WARREN_BUILD": build, "WARREN_CONF": str(conf)})
    cluster.do("await", node)
    cluster.ctl(node, "await_online_nodes", cluster.nodes)


def hop(cluster, name, watcher, **login):
    old = None
    for number, node in enumerate(HOPS * 2):
        will = {"topic": name, "payload": b"off %d" % number, "qos": 1}
        new = Mqtt(cluster.port(node, "mqtt"), name, will=will, **login)
        assert new.connack.reason == 0
        new.publish(name, b"on %d" % number)
        if old:
            with old:
                assert old.expect(DISCONNECT).reason == TAKEN_OVER
            assert watcher.receive().payload == b"off %d" % (number - 1)
        assert watcher.receive().payload == b"on %d" % number
        old = new
    old.disconnect()


def test_a_client_moves_between_nodes_of_both_releases(tmp_path):
    env = {"WARREN_BUILD": release_build(PREVIOUS_RELEASE), "WARREN_PROTOCOLS": "mqtt"}
    with Cluster(3, "warren.workers = 4\n", env) as cluster:
        upgrade(cluster, "n1", 16, tmp_path)
        upgrade(cluster, "n2", 2, tmp_path)
        for name, login in ("clean", {}), ("lasting", {"clean": False, "session_expiry": 60}):
            with Mqtt(cluster.port("n2", "mqtt"), "") as watcher:
                watcher.subscribe(name, 1)
                hop(cluster, name, watcher, **login)
