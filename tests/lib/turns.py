"""Reads how much the workers did in one loop turn.

Tests assert steps (node/base/steps.h), which no machine's speed or load changes. CPU time is printed, and
only `make bench-faults` judges it.
"""
import contextlib
import time

from warren import report_time

# A slice has 400,000 steps. A turn may have several, and a piece of work that cannot be cut.
TURN_MAX_STEPS = 2_000_000
TURN_MAX_MS = 50


def now_ms():
    """Waits for the next millisecond, so that it divides the earlier turns from all later ones."""
    next_ms = int(time.time() * 1000) + 1
    time.sleep(0.001)
    return next_ms


def peak(rows, column, doing):
    """Takes the rows of longest_turns by node. Returns a column's highest value, and its worker and work."""
    return max((row[column], f"{node}, worker {row['worker']}: {row[doing]}")
               for node in rows for row in rows[node])


def read_turns(cluster, since_ms, nodes=None):
    nodes = nodes or [f"n{i + 1}" for i in range(cluster.nodes)]
    return {node: cluster.json(node, "longest_turns", "--since", since_ms) for node in nodes}


def longest_turn(cluster, since_ms):
    return peak(read_turns(cluster, since_ms), "cpu_ms", "doing")


@contextlib.contextmanager
def no_stall(cluster, limit_steps=TURN_MAX_STEPS, nodes=None, target_ms=TURN_MAX_MS):
    """Fails if a worker takes more steps in one turn while the block runs."""
    since_ms = now_ms()
    yield
    rows = read_turns(cluster, since_ms, nodes)
    steps, where = peak(rows, "steps", "steps_doing")
    print(f"# the most steps in a turn: {steps} ({where})")
    assert steps <= limit_steps, f"a turn took {steps} steps on {where}"
    cpu_ms, where = peak(rows, "cpu_ms", "doing")
    report_time(f"the longest turn ({where})", cpu_ms / 1000, target_ms / 1000)
