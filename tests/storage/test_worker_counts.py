"""A node starts with any number of workers on the data of any other, as it does when its host changes."""
import re
from pathlib import Path

import pytest

from every_type import Queues
from mqtt_raw import Mqtt
from stream_client import StreamClient
from warren import PREVIOUS_RELEASE, Cluster, build, release_build

SETS = 3  # Of one queue of each type, so that they lie on several workers.
SESSIONS = 6


def restart(cluster, workers, how):
    """`workers` has a number for each node."""
    nodes = [f"n{i + 1}" for i in range(cluster.nodes)]
    for node in nodes:
        cluster.do(how, node)
    for node, count in zip(nodes, workers):
        conf = Path(cluster.root, f"{node}.conf")
        conf.write_text(re.sub(r"warren\.workers = \d+", f"warren.workers = {count}", conf.read_text()))
        cluster.do("start", node)
    for node, count in zip(nodes, workers):
        cluster.do("await", node)
        assert cluster.json(node, "status")["warren"]["workers"] == count


def resume(cluster, node, number):
    return Mqtt(cluster.port(node, "mqtt"), f"device-{number}", clean=False, session_expiry=3600)


@pytest.mark.parametrize("durable_type, first, later", [
    pytest.param("classic", (16,), [(2,), (7,), (1,), (16,)], id="one node"),
    pytest.param("quorum", (4, 4, 4), [(1, 16, 3), (5, 1, 2)], id="three nodes"),
])
def test_queues_streams_and_sessions_outlast_a_change_of_the_workers(durable_type, first, later):
    """The first data is that of the previous release."""
    conf = f"warren.workers = {first[0]}\nmqtt.durable_queue_type = {durable_type}\n"
    env = {"WARREN_PROTOCOLS": "mqtt", "WARREN_BUILD": release_build(PREVIOUS_RELEASE)}
    with Cluster(len(first), conf, env) as cluster:
        last = f"n{cluster.nodes}"
        sets = [Queues(cluster) for _ in range(SETS)]
        for number in range(SESSIONS):
            with resume(cluster, "n1", number) as device:
                assert device.subscribe("news", 1) == 1
                device.disconnect()
        cluster.env["WARREN_BUILD"] = build
        for turn, workers in enumerate(later):
            news = b"news %d" % turn
            with Mqtt(cluster.port("n1", "mqtt")) as publisher:
                assert publisher.publish("news", news, retain=True) == 0
            with StreamClient(cluster.port("n1", "stream")) as client:
                client.declare_publisher(1, sets[0]["stream"], "writer")
                client.write(1, turn + 1, [news])

            restart(cluster, workers, "kill" if turn % 2 else "stop")

            for queues in sets:
                queues.publish(last)
                queues.check(last)
                queues.publish("n1")  # It waits for the next restart.
            with StreamClient(cluster.port(last, "stream")) as client:
                assert client.query_sequence("writer", sets[0]["stream"])[1] == turn + 1
            for number in range(SESSIONS):
                with resume(cluster, last, number) as device:
                    assert device.connack.present
                    earlier = device.receive_until(news)  # A kill may undo the last acknowledgement.
                    assert [m.payload for m in earlier] in ([], [b"news %d" % (turn - 1)])
                    device.disconnect()
            with Mqtt(cluster.port(last, "mqtt")) as newcomer:
                newcomer.subscribe("news", 1)
                assert newcomer.receive().payload == news
