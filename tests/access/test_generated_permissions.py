"""Users with random permissions act over all five protocols and through links. Nobody may receive, change or
delete more than a small model allows. WARREN_ACCESS_SEED=N repeats the choices of one seed.
"""
import random
from collections import Counter

import pytest

from access_actions import ACTIONS, REFUSALS, Attempt
from access_model import USERS, Observer, random_user
from sizes import size
from warren import Cluster

pytestmark = pytest.mark.has_long_form
FIRST_SEED = size("WARREN_ACCESS_SEED", 1, 1)
SEEDS = size("WARREN_ACCESS_SEEDS", 3, 40)
STEPS, STEPS_PER_GRANT = 100, 10


@pytest.fixture(scope="module")
def broker():
    with Cluster(1, env={"WARREN_PROTOCOLS": "mqtt stomp"}) as running:
        yield running


def run_seed(broker, seed, outcomes):
    rng = random.Random(seed)
    observer = Observer(broker, f"seed-{seed}")
    users, found = {}, []
    # MQTT's sessions outlive their connections, so every third seed mostly has them meet each other.
    weights = [w * (30 if group == "MQTT" and seed % 3 == 0 else 1) for group, w in ACTIONS.values()]
    for step in range(STEPS):
        # Permissions change, so that users meet the sessions and queues that they could once make.
        for name in USERS if step % STEPS_PER_GRANT == 0 else []:
            users[name] = random_user(rng, name)
            observer.grant(users[name])
        [function] = rng.choices(list(ACTIONS), weights)
        # Its own generator keeps the later steps the same, however far this one gets.
        attempt = Attempt(broker, observer, random.Random(rng.random()), users[rng.choice(USERS)])
        effects = observer.effects
        try:
            function(attempt)
        except REFUSALS as error:
            if "waited" in str(error):
                raise
        observer.received(attempt.user, attempt.received)
        observer.check_objects(attempt.user)
        observer.check_messages(attempt.user)
        observer.repair()
        outcomes[ACTIONS[function][0], observer.effects > effects] += 1
        for violation in observer.violations:
            choices = [str(choice)[:40] for choice in attempt.choices]
            action = f"{function.__name__}{choices} of {attempt.user}"
            found.append(f"seed {seed}, step {step}: {violation}: {action}")
        observer.violations.clear()
    observer.check_streams()
    observer.connection.close()
    return found + [f"seed {seed}: {violation}" for violation in observer.violations]


def test_nobody_receives_changes_or_deletes_what_they_may_not(broker):
    outcomes = Counter()
    found = [line for seed in range(SEEDS) for line in run_seed(broker, FIRST_SEED + seed, outcomes)]
    assert not found, "\n".join(found)
    for group in {group for group, _ in ACTIONS.values()}:
        assert outcomes[group, True] and outcomes[group, False], f"{group} always works or never: {outcomes}"
