"""A cluster of the previous release changes from `default_queue_type = quorum` to warren.default_engine."""
import json
from pathlib import Path

import pytest

from mqtt_raw import Mqtt
from waiting import wait_until
from warren import LEVEL, PREVIOUS_RELEASE, Cluster, build, release_build

pytestmark = pytest.mark.long
OLD_LINE, NEW_LINE = "default_queue_type = quorum", "warren.default_engine = raft"
LIMIT = {"x-delivery-limit": 5}


def restart(cluster, node, programs, old, new):
    cluster.do("stop", node)
    conf = Path(cluster.root, f"{node}.conf")
    conf.write_text(conf.read_text().replace(old, new))
    cluster.do("start", node, env={"WARREN_BUILD": programs})
    cluster.do("await", node)


def shapes(cluster):
    rows = cluster.json("n1", "list_queues", "name", "type", "members")
    return {row["name"]: (row["type"], len(row["members"])) for row in rows}


def subscribe(cluster, name):
    with Mqtt(cluster.port("n1", "mqtt"), name, clean=False, session_expiry=3600) as device:
        device.subscribe("plant", 1)


def await_level(cluster, level):
    wait_until(lambda: cluster.json("n1", "cluster_status")["cluster_level"] == level, f"level {level}")


def test_the_key_stands_for_quorum_queues_until_the_level_rises(tmp_path):
    previous = release_build(PREVIOUS_RELEASE)
    with Cluster(1, env={"WARREN_BUILD": previous, "WARREN_PROTOCOLS": "mqtt"}) as cluster:
        await_level(cluster, LEVEL - 1)
        cluster.declare("n1", "old", LIMIT)
        cluster.ctl("n1", "set_global_parameter", "warren_hold_level", "true")
        restart(cluster, "n1", build, OLD_LINE, NEW_LINE)
        cluster.declare("n1", "held", LIMIT)
        subscribe(cluster, "held")
        file = tmp_path / "definitions.json"
        file.write_text(json.dumps({"queues": [{"vhost": "/", "name": "q", "type": "classic",
                                                "default_engine": "raft"}]}))
        assert "warren_hold_level" in cluster.ctl("n1", "import_definitions", file, check=False).stderr
        early = dict.fromkeys(("old", "held", "mqtt-subscription-heldqos1"), ("quorum", 1))

        restart(cluster, "n1", previous, NEW_LINE, OLD_LINE)
        cluster.declare("n1", "held", LIMIT)
        assert shapes(cluster) == early

        restart(cluster, "n1", build, OLD_LINE, NEW_LINE)
        cluster.env.update(WARREN_BUILD=build, WARREN_QUEUE_DEFAULT="")
        cluster.ctl("n1", "clear_global_parameter", "warren_hold_level")
        await_level(cluster, LEVEL)
        for queue in "old", "held":
            cluster.declare("n1", queue, LIMIT)
        subscribe(cluster, "held")
        cluster.declare("n1", "new", {})
        for node in "n2", "n3":
            cluster.do("add", node)
        wait_until(lambda: shapes(cluster)["new"] == ("classic", 3), "three replicas")
        cluster.ctl("n1", "await_settled")
        assert shapes(cluster) == early | {"new": ("classic", 3)}
