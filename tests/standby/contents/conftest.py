"""For the tests of what is copied besides queues: two sites whose defaults differ."""
import pytest

from standby_packets import PacketPair
from warren import Cluster

WITH_MQTT = {"WARREN_PROTOCOLS": "mqtt"}


@pytest.fixture(scope="module")
def nodes(request):
    """On each site. A module chooses with ON_ONE_AND_THREE_NODES."""
    return getattr(request, "param", 1)


@pytest.fixture(scope="module")
def first_site(nodes):
    with Cluster(nodes, env=WITH_MQTT) as running:
        yield running


@pytest.fixture(scope="module")
def second_site(nodes):
    conf = "default_queue_type = classic\nwarren.compatibility = 3\n"
    with Cluster(nodes, conf, env=WITH_MQTT) as running:
        yield running


@pytest.fixture
def pair(first_site, second_site):
    with PacketPair(first_site, second_site) as made:
        yield made
