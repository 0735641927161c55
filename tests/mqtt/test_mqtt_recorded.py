"""MQTT sessions are answered as RabbitMQ 4.3 answers them, or as docs/reference/mqtt.md says.

To record again, run this file with the MQTT and HTTP ports of a RabbitMQ node and an empty virtual host. It
needs tests/lib in PYTHONPATH.
"""
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from http_api import Api
from mqtt_raw import Mqtt
from mqtt_sessions import SESSIONS
from warren import Cluster, top

RECORDED = Path(__file__).with_name("mqtt_recorded.txt")
# Warren's other answers, each under the case by which the manual lists the difference.
DIFFERENT = Path(__file__).with_name("mqtt_different.txt")


class Site:
    def __init__(self, port, http_port, vhost):
        self.port, self.vhost, self.user, self.clients = port, vhost, f"{vhost}:guest", []
        self.api = Api(SimpleNamespace(port=lambda *_: http_port))

    def connect(self, client_id="", login="guest", **more):
        self.clients.append(Mqtt(self.port, client_id, user=f"{self.vhost}:{login}", **more))
        return self.clients[-1]

    def play(self, session):
        try:
            return {f"{session.__name__}: {case}": str(answer) for case, answer in session(self)}
        finally:
            while self.clients:
                self.clients.pop().socket.close()


def read_answers(path):
    return dict(line.split(" -> ") for line in path.read_text().splitlines() if " -> " in line)


@pytest.fixture(scope="module")
def site():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt"}) as node:
        yield Site(node.port("n1", "mqtt"), node.port("n1", "http"), "/")


@pytest.mark.parametrize("session", SESSIONS, ids=lambda session: session.__name__)
def test_session(site, session):
    expected = read_answers(RECORDED) | read_answers(DIFFERENT)
    assert site.play(session) == {case: answer for case, answer in expected.items()
                                  if case.startswith(f"{session.__name__}: ")}


def test_every_other_answer_is_a_difference_that_the_manual_lists():
    manual = Path(top, "docs/reference/mqtt.md").read_text()
    manual = manual.partition("\n## Differences from RabbitMQ\n")[2].partition("\n## ")[0]
    lines = DIFFERENT.read_text().splitlines()
    assert lines[0].startswith("# ")
    assert [line for line in lines if line.startswith("# ") and f"\n| {line[2:]} |" not in manual] == []
    recorded = read_answers(RECORDED)
    assert [case for case, answer in read_answers(DIFFERENT).items() if recorded[case] == answer] == []


if __name__ == "__main__":
    rabbitmq = Site(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
    RECORDED.write_text("".join(f"{case} -> {answer}\n"
                                for session in SESSIONS for case, answer in rabbitmq.play(session).items()))
