"""Every field of RabbitMQ's HTTP API, as api_shapes.txt has recorded it, with the same type and value.

The only exceptions are those that http-api.md lists. Clients use n1, which therefore leads the queues.
"""
import re

import pytest

import api_shapes
from api_scenario import NAME, READS, Scenario
from http_api import Api
from waiting import wait_until

RECORDED = api_shapes.load()
ABSENT = api_shapes.documented("Absent fields")
DIFFERENT = api_shapes.documented("Fields with another value")
SUBJECTS = sorted({re.split("[/?]", target)[0] for target in READS})


def unexplained(request, answer, scenario):
    shape = api_shapes.shape_of(request, answer, scenario.generalise)
    found = api_shapes.differences(RECORDED[request], shape)
    return [f"{request} {path}: {how}" for path, how in found.items()
            if not api_shapes.is_listed(ABSENT if how == "absent" else DIFFERENT, request, path)]


@pytest.fixture(scope="module")
def scenario(cluster):
    with Scenario(cluster) as running:
        yield running


@pytest.mark.keeps_vhost("the scenario is set up once, in its own vhost, and only read")
@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("subject", SUBJECTS)
def test_an_answer_has_the_fields_of_rabbitmq(cluster, scenario, subject, node):
    api = Api(cluster, node, f"{NAME}:{NAME}")
    wrong = {target: [] for target in READS if re.split("[/?]", target)[0] == subject}

    def agrees():
        for target in list(wrong):
            asked = scenario.api if "{port}" in target else api
            wrong[target] = unexplained(f"GET {target}", scenario.read(asked, target), scenario)
            if not wrong[target]:
                del wrong[target]
        return not wrong

    wait_until(agrees, "the recorded fields", step_s=0.5,
               details=lambda: "".join(f"\n{line}" for lines in wrong.values() for line in lines))


def test_a_change_is_answered_as_by_rabbitmq(single):
    with Scenario(single) as scenario:
        pass
    assert [line for request, answer in scenario.changes.items()
            for line in unexplained(request, answer, scenario)] == []
    assert set(RECORDED) == {*scenario.changes, *(f"GET {target}" for target in READS)}, "record it again"


@pytest.mark.parametrize("listed", [ABSENT, DIFFERENT], ids=["absent", "different"])
def test_the_manual_lists_only_fields_that_rabbitmq_has(listed):
    for field in {field for _, field in listed}:
        pairs = [pair for pair in listed if pair[1] == field]
        assert any(api_shapes.is_listed(pairs, request, path)
                   for request, shape in RECORDED.items() for path in [*shape.fields, "status"]), field
