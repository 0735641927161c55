"""The simulator in short. `make sim` and `make sim-faults` run it at length."""
import json
import os

import pytest

from commands import run
from warren import build

IS_SANITIZED = "WARREN_SANITIZED" in os.environ


def simulate(*args):
    """Returns the report of a run, which must find no violation."""
    return json.loads(run(os.path.join(build, "sim"), *args).splitlines()[-1])


def test_the_first_seeds_have_no_violation():
    seeds = 30 if IS_SANITIZED else 150
    assert simulate("--seeds", seeds)["seeds"] == seeds


@pytest.mark.parametrize("seed", [3, 5, 11, 25])
def test_a_seed_repeats_its_run(seed):
    first, second = simulate("--seed", seed), simulate("--seed", seed)
    assert first["trace"] == second["trace"] and first["events"] > 1000


def test_another_seed_is_another_run():
    assert simulate("--seed", 3)["trace"] != simulate("--seed", 4)["trace"]


@pytest.mark.skipif(IS_SANITIZED, reason="the fault patches are built without sanitizers")
@pytest.mark.parametrize("fault", ["commit_by_counting_an_old_term", "session_repeat_applied_twice"])
def test_a_fault_patch_is_found(fault):
    run("tests/sim/sim_faults", "--build", build, fault)
