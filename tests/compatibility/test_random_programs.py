"""Random client programs must give the same results on Warren and on a real RabbitMQ.

PROGRAM_SEED is the first seed, and PROGRAM_SEEDS their number. A failure shows the shrunk program.
"""
import os
import random

import pytest

from federation import Site
from random_amqp09 import Amqp09
from random_amqp10 import Amqp10
from random_mqtt import MqttPlayer
from random_programs import Comparison, Difference, Pace, shrink
from random_stomp import Stomp
from real_rabbitmq import RabbitMQ
from warren import Cluster

FIRST_SEED = int(os.environ.get("PROGRAM_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("PROGRAM_SEEDS", "100")))
VERSIONS = {3: "3.13.7", 4.2: "4.2.5", 4: "4.3"}
PLUGINS = ("rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_stomp")


@pytest.fixture(scope="module")
def node():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as running:
        yield running


@pytest.mark.alone
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("player, profile", [(Amqp09, 3), (Amqp09, 4.2), (Amqp09, 4), (Amqp10, 4),
                                             (MqttPlayer, 4), (Stomp, 4)])
def test_programs_see_the_same(node, player, profile):
    if profile == 4 and os.geteuid() != 0:
        pytest.skip("Debian's RabbitMQ runs in a chroot, which needs root")
    with RabbitMQ(VERSIONS[profile], plugins=PLUGINS) as rabbitmq:
        sites = [Site(broker, f"{player.__name__}-{profile}") for broker in (node, rabbitmq)]
        sites[0].put(f"vhosts/{sites[0].vhost}", {"compatibility": profile})
        comparison = Comparison(player, sites, profile)
        for seed in SEEDS:
            comparison.check(seed, player.program(random.Random(seed)))
    assert len(SEEDS) < 10 or comparison.agreed_steps > 25 * len(SEEDS), "most programs ended early"


def test_a_difference_is_found(node):
    """Only RabbitMQ 3 counts a nack as a failed delivery."""
    sites = [Site(node, name) for name in ("four", "three")]
    sites[1].put("vhosts/three", {"compatibility": 3})
    steps = [("declare", {"kind": "quorum"}), ("publish", {}), ("get", {}),
             ("settle", {"how": "nack", "requeue": True}), ("get", {}), ("publish", {})]
    found = Comparison(Amqp09, sites, 4).play_at(Pace(0, 0), steps)
    assert found and len(found.steps) < len(steps)


def test_shrinking_leaves_only_what_is_needed():
    def play(steps):
        names = [name for name, arguments in steps if "needed" in arguments]
        return Difference(steps, {}) if "c" in names and "k" in names else None

    steps = [(name, {"needed": 1, "spare": 2}) for name in "abcdefghijklm"]
    assert shrink(play(steps), play).steps == [("c", {"needed": 1}), ("k", {"needed": 1})]
