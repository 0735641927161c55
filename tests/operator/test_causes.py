"""An error names its cause, also at the end of a wait and for a long input."""
from concurrent.futures import ThreadPoolExecutor

import pytest

from waiting import wait_until
from warren import Cluster

PATTERN = "^(" + "|".join(f"büro-{number}" for number in range(800))


@pytest.mark.parametrize("command", [("set_permissions", "guest", PATTERN, ".*", ".*"),
                                     ("set_policy", "p", PATTERN, '{"max-length": 1}'),
                                     ("rebalance", "all", "--queue-pattern", PATTERN)],
                         ids=lambda command: command[0])
def test_a_mistake_in_a_long_pattern_is_explained(single, command):
    done = single.ctl("n1", *command, check=False)
    assert done.returncode != 0
    assert f"missing closing parenthesis, at byte {len(PATTERN.encode())} near" in done.stderr
    assert "büro-799'" in done.stderr


def test_a_wait_for_a_majority_names_the_missing_node_whenever_its_time_ends():
    def error(seconds):
        return cluster.ctl("n1", "await_online_quorum_plus_one", "-t", seconds, check=False).stderr

    with Cluster(3) as cluster, ThreadPoolExecutor() as pool:
        cluster.do("stop", "n3")
        wait_until(lambda: "n3@localhost is down" in error(0), "n1 to know of the stop")
        for said in pool.map(error, (1, 2, 3)):
            assert "n3@localhost is down" in said
