"""Every list of the HTTP API can be sorted by every field that it has, and by no other."""
from urllib.parse import quote

import pytest

from api_scenario import NAME, Scenario
from http_api import Api
from waiting import wait_until

pytestmark = pytest.mark.keeps_vhost("the scenario is set up once, in its own vhost, and only read")
LISTS = """queues exchanges/{v} bindings/{v} exchanges/{v}/events/bindings/source connections
    vhosts/{v}/connections channels connections/{connection}/channels consumers/{v} nodes vhosts users
    users/without-permissions permissions topic-permissions/{v}/{u} policies operator-policies parameters
    global-parameters vhost-limits user-limits feature-flags""".split()


@pytest.fixture(scope="module")
def scenario(single):
    with Scenario(single) as running:
        yield running


def fields(row, prefix=""):
    """The dotted paths of a row's scalars. A name with a dot cannot be part of a path."""
    for key, value in row.items():
        if isinstance(value, dict) and "." not in key:
            yield from fields(value, f"{prefix}{key}.")
        elif not isinstance(value, (dict, list)) and "." not in key:
            yield prefix + key


def rank(value, key):
    """Absent values come first, then booleans, numbers, strings and the rest."""
    for part in key.split("."):
        value = value.get(part) if isinstance(value, dict) else None
    if value in (None, "") or isinstance(value, (dict, list)):
        return 0 if value in (None, "") else 4, 0
    return (1, value) if isinstance(value, bool) else (3, value) if isinstance(value, str) else (2, value)


@pytest.mark.parametrize("route", LISTS)
def test_every_field_is_a_sort_key(single, scenario, route):
    api, target = Api(single, login=f"{NAME}:{NAME}"), scenario.fill(route)
    keys = sorted({key for row in api.get(target) for key in fields(row)})
    assert keys
    for number, key in enumerate(keys):
        is_reversed = number % 2 == 1

        def is_sorted(key=key, is_reversed=is_reversed):  # A measurement may change while the list is made.
            query = f"sort={quote(key)}&sort_reverse={str(is_reversed).lower()}&columns={key.split('.')[0]}"
            rows = api.get(f"{target}?{query}")
            ranks = [rank(row, key) for row in rows]
            return ranks == sorted(ranks, reverse=is_reversed)

        wait_until(is_sorted, f"{target} to be sorted by {key}")


@pytest.mark.parametrize("route", LISTS)
def test_a_wrong_sort_key_is_named(single, scenario, route):
    for key in ("nothing", "name.nothing", "message_stats.nothing", "message_stats.publish_details.nothing",
                "messages_details.nothing", "queue.nothing", "name vhost", "."):
        answer = Api(single).expect(400, "GET", f"{scenario.fill(route)}?sort={quote(key)}")
        assert f"'{key}'" in answer["reason"]


def test_a_page_of_queues_is_chosen_by_a_measure(scenario):
    query = "page=1&page_size=1&sort=head_message_timestamp&sort_reverse=true&columns=name"
    wait_until(lambda: scenario.api.get(f"queues/{NAME}?{query}")["items"] == [{"name": "priorities"}])
