"""For the tests of what is copied besides queues: two lone nodes whose defaults differ."""
import pytest

from standby_packets import PacketPair
from warren import Cluster

WITH_MQTT = {"WARREN_PROTOCOLS": "mqtt"}


@pytest.fixture(scope="module")
def first_site():
    with Cluster(1, env=WITH_MQTT) as running:
        yield running


@pytest.fixture(scope="module")
def second_site():
    with Cluster(1, "default_queue_type = classic\nwarren.compatibility = 3\n", env=WITH_MQTT) as running:
        yield running


@pytest.fixture
def pair(first_site, second_site):
    with PacketPair(first_site, second_site) as made:
        yield made
