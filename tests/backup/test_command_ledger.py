"""Each command that moves, copies or deletes messages runs on random queues, and is sometimes interrupted.
An independent ledger must agree with its dry run, its report and its exit code.

LEDGER_SEED is the first seed, and LEDGER_SEEDS their number for each command. `-m alone` runs 200 of each,
and 30 cutovers with each real RabbitMQ.
"""
import os
import random
from contextlib import closing

import pytest

import ledger_commands as commands
from drawn_queues import Site
from ledger_cutover import Cutover
from sizes import size
from switch import lone_broker
from warren import Cluster

pytestmark = [pytest.mark.has_long_form, pytest.mark.keeps_vhost("each seed makes a vhost of its own")]
PLUGINS = ("stream", "stomp", "mqtt")
WITH_PROTOCOLS = {"WARREN_PROTOCOLS": "mqtt stomp"}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, env=WITH_PROTOCOLS) as running:
        yield running


@pytest.fixture(scope="module")
def stand_in():
    with lone_broker("stand-in", PLUGINS) as running:
        yield running


@pytest.fixture(scope="module", params=["3.13.7", "4.3"])
def rabbitmq(request):
    """Each seed waits for the statistics, which would take 5 s by default."""
    broker = lone_broker(request.param, PLUGINS)
    for key in "collect_statistics_interval", "quorum_tick_interval", "stream_tick_interval":
        broker.env["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += f" -rabbit {key} 250"
    with broker:
        yield broker


def seeds(short, long):
    """`make test` runs only the first three."""
    first = int(os.environ.get("LEDGER_SEED", 1))
    return pytest.mark.parametrize("seed", [
        pytest.param(first + turn, marks=[pytest.mark.long] if turn >= 3 else [])
        for turn in range(size("LEDGER_SEEDS", short, long))])


def check_command(kind, seed, cluster, directory):
    rng = random.Random(f"{seed} {kind.__name__}")
    with closing(kind(rng, Site(cluster, f"{kind.__name__}{seed}"), directory)) as command:
        commands.check(rng, command)


def check_cutover(seed, cluster, other):
    is_3 = getattr(other, "version", "").startswith("3")
    protocols = ("amqp091", "stomp", "mqtt", *["amqp10"] * (not is_3))
    rng, vhost = random.Random(f"{seed} Cutover"), f"Cutover{seed}"
    sites = Site(cluster, vhost), Site(other, vhost, protocols, is_warren=False)
    with closing(Cutover(rng, *sites)) as command:
        commands.check(rng, command)


@seeds(6, 200)
@pytest.mark.parametrize("kind", [commands.Move, commands.Replay, commands.Delete, commands.Restore])
def test_the_ledger_agrees_with_the_command(cluster, tmp_path, kind, seed):
    check_command(kind, seed, cluster, tmp_path)


@pytest.mark.long
@seeds(12, 200)
def test_the_ledger_agrees_with_a_cutover(cluster, stand_in, seed):
    check_cutover(seed, cluster, stand_in)


@pytest.mark.alone
@seeds(30, 30)
def test_the_ledger_agrees_with_a_cutover_and_rabbitmq(cluster, rabbitmq, seed):
    check_cutover(seed, cluster, rabbitmq)
