"""Two sites for the tests of a file: first of one node each, and then of three."""
import pytest

from standby_sites import Pair
from warren import Cluster


@pytest.fixture(scope="module", params=[1, 3], ids=["one_node", "three_nodes"])
def first_site(request):
    with Cluster(request.param) as running:
        yield running


@pytest.fixture(scope="module")
def second_site(first_site):
    with Cluster(first_site.nodes) as running:
        yield running


@pytest.fixture
def pair(first_site, second_site):
    with Pair(first_site, second_site) as both:
        yield both
