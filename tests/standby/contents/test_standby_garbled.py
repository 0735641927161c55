"""The two sites get each other's packets with changed fields and bytes, under valid checksums.

No node may end, no other vhost may change, and a fresh copy must be right. GARBLED_SEED repeats the choices.
"""
import os
import random

import pytest

from sizes import size
from standby_packets import PacketPair, Side
from waiting import wait_until

pytestmark = pytest.mark.has_long_form
VALUES = [None, True, -1, 0, 1, 2 ** 31, 2 ** 63 - 1, 1e300, "", "\0", "x" * 5000, [], [[]], {}]


def garble_bytes(rng, data):
    at = rng.randrange(len(data) + 1)
    flipped = bytes(byte ^ 1 << rng.randrange(8) for byte in data[at:at + 1])
    patch = rng.choice([flipped, flipped, flipped, b"\0", b"\xff", bytes(8), b"\xff" * 8, rng.randbytes(3)])
    return rng.choice([data[:at] + patch + data[at + len(patch):]] * 6 + [data[:at], data + data])


def garble_fields(rng, fields):
    key = rng.choice(list(fields) if isinstance(fields, dict) else range(len(fields)))
    if fields[key] and isinstance(fields[key], (dict, list)) and rng.random() < 0.8:
        garble_fields(rng, fields[key])
    elif isinstance(fields[key], int) and 0 < fields[key] < 2 ** 62 and rng.random() < 0.5:
        fields[key] += rng.choice([-1, 1, 1000])
    else:
        fields[key] = rng.choice(VALUES)


def work(side, turn):
    side.publish("amq.topic", "k", b"%d" % turn, message_id=str(turn), expiration="600000")
    with side.connect() as connection:
        connection.channel().basic_get("classic", auto_ack=True)
    with side.streams() as client:
        client.store_offset("reader", "stream", turn)
    with side.mqtt("device", clean=False, session_expiry=3600) as client:
        client.subscribe(f"t/{turn % 3}", 1)
        client.publish("r", b"%d" % turn, retain=True, expiry=600)


@pytest.mark.parametrize("answers", [True, False], ids=["answers", "requests"])
def test_changed_packets_harm_no_node_and_no_other_vhost(first_site, second_site, answers):
    seed = int(os.environ.get("GARBLED_SEED", 1))
    rng, changed = random.Random(seed), []
    bystanders = [Side(site, f"bystander-{answers}") for site in (first_site, second_site)]
    for side in bystanders:
        side.queue("quorum")
        side.publish("", "quorum", b"untouched")

    def garble(verb, is_answer, fields, attachment):
        if is_answer != answers or rng.random() > (0.4 if attachment else 0.05):
            return None
        changed.append(verb)
        if attachment and rng.random() < 0.85:
            return garble_bytes(rng, attachment)
        return garble_fields(rng, fields)

    # The primary has no links, since a changed URI could name any host.
    with PacketPair(first_site, second_site) as pair:
        for kind in ("quorum", "classic", "stream"):
            pair.primary.queue(kind, "amq.topic", "k", kind=kind)
        pair.primary.ctl("set_policy", "p", "^quorum", '{"max-length": 100000}')
        pair.follow()
        pair.line.change = garble
        turns = size("GARBLED_TURNS", 25, 500)
        for turn in range(turns):
            count = len(changed)
            work(pair.primary, turn)
            pair.start("--replace")  # New options end the pause after a failure.
            if turn % 8 == 7 or pair.standby.status()["state"] == "diverged":
                pair.standby.ctl("recopy_standby")
            wait_until(lambda: len(changed) > count or pair.standby.status()["last_error"], step_s=0.03)
        pair.line.change = None
        assert len(changed) > turns / 4
        pair.standby.ctl("recopy_standby")
        pair.catch_up()
        pair.promote()
        assert pair.standby.bodies("quorum", b"%d" % (turns - 1)) == [b"%d" % turn for turn in range(turns)]
    for side in bystanders:
        assert side.bodies("quorum", b"untouched") == [b"untouched"]
