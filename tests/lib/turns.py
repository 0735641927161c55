"""Reads how long the workers' loop turns were. CPU time keeps a busy machine from counting as a stall."""
import contextlib
import os
import time

TURN_MAX_MS = 500 if "WARREN_SANITIZED" in os.environ else 50


def now_ms():
    return int(time.time() * 1000) + 1


def longest_turn(cluster, since_ms, nodes=None):
    """Returns the CPU milliseconds of the longest turn since then, and where and what it was."""
    nodes = nodes or [f"n{i + 1}" for i in range(cluster.nodes)]
    return max((row["cpu_ms"], f"{node}, worker {row['worker']}: {row['doing']}")
               for node in nodes for row in cluster.json(node, "longest_turns", "--since", since_ms))


@contextlib.contextmanager
def no_stall(cluster, limit_ms=TURN_MAX_MS, nodes=None):
    """Fails if a worker takes a longer turn while the block runs."""
    since_ms = now_ms()
    yield
    cpu_ms, where = longest_turn(cluster, since_ms, nodes)
    assert cpu_ms <= limit_ms, f"a turn took {cpu_ms} ms on {where}"
