#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures how long confirms pause while a classic queue changes its engine or moves.

    tests/bench/engine_pause.py [MESSAGES [ROUNDS]]

Starts three nodes, fills one queue with MESSAGES (100,000) of 100 bytes, and publishes 2,000 a second
through a node that never leads it. Prints the longest time between two confirms for each kind of change,
and for a second without one.
"""
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from engines import CLASSIC, await_raft, await_solo, set_engine  # noqa: E402
from waiting import wait_until  # noqa: E402
from warren import Cluster, Publisher  # noqa: E402


def measure(cluster: Cluster, messages: int = 100_000, rounds: int = 5) -> dict[str, list[float]]:
    cluster.declare("n1", "q", CLASSIC)
    filler = Publisher(cluster, "n1", "q", limit=messages, window=200)
    filler.start()
    wait_until(lambda: len(filler.confirmed) == messages, "the backlog", limit_s=600)
    filler.stop()
    changes: dict[str, Callable[[], object]] = {
        "no change": lambda: time.sleep(1),
        "solo to raft": lambda: (set_engine(cluster, "q", "raft"), await_raft(cluster, "q")),
        "raft to solo": lambda: (set_engine(cluster, "q", "solo"), await_solo(cluster, "q")),
        "move": lambda: [cluster.ctl("n3", "move_queue", "q", f"{node}@localhost") for node in ("n2", "n1")],
    }
    pauses: dict[str, list[float]] = {name: [] for name in changes}
    publisher = Publisher(cluster, "n3", "q", rate=2000)
    publisher.start()
    wait_until(lambda: publisher.confirmed, "the first confirm")
    for _ in range(rounds):
        for name, change in changes.items():
            since = publisher.times[-1]
            change()
            time.sleep(0.3)
            pauses[name].append(publisher.longest_gap(since))
    publisher.stop()
    if publisher.error or publisher.nacked:
        sys.exit(f"the publisher failed: {publisher.error}, {len(publisher.nacked)} nacks")
    return pauses


if __name__ == "__main__":
    with Cluster(3) as running:
        found = measure(running, *map(int, sys.argv[1:3]))
    for kind, gaps in found.items():
        print(f"{kind}: longest pause in ms, by round:", *(f"{gap * 1000:.0f}" for gap in gaps))
