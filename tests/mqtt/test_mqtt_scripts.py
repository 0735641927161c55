"""Random scripts give each MQTT client the same on three Warren nodes as on Mosquitto (tests/mqtt_script).

MQTT_SCRIPT_SEED=N chooses the first seed.
"""
import os
import subprocess

import pytest

from fleet import mosquitto
from warren import Cluster, build

pytestmark = pytest.mark.long
FIRST = int(os.environ.get("MQTT_SCRIPT_SEED", "1"))
SEEDS = range(FIRST, FIRST + 24)


@pytest.fixture(scope="module")
def mosquitto_port():
    with mosquitto() as (port, _):
        yield port


@pytest.fixture(scope="module", params=["classic", "quorum"])
def warren_ports(request):
    conf = f"mqtt.durable_queue_type = {request.param}\n"
    with Cluster(3, conf, env={"WARREN_PROTOCOLS": "mqtt"}) as cluster:
        yield [cluster.port(node, "mqtt") for node in ("n1", "n2", "n3")]


def transcript(broker, seed, ports):
    """The player checks the order of deliveries itself, since only some of it is specified."""
    command = [f"{build}/warren-mqtt-script", broker, str(seed), *map(str, ports)]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, f"seed {seed} on {broker}:\n{done.stderr}"
    return sorted(done.stdout.splitlines())


@pytest.mark.parametrize("seed", SEEDS)
def test_clients_receive_the_same_as_from_mosquitto(warren_ports, mosquitto_port, seed):
    expected = transcript("mosquitto", seed, [mosquitto_port])
    assert sum(" gets " in line for line in expected) > 10
    assert transcript("warren", seed, warren_ports) == expected
