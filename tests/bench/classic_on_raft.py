#!/usr/bin/env python3
"""Runs each load of compare.py that has a quorum queue, in turn with a classic queue on raft."""
import argparse
import contextlib
import statistics

import compare
from loads import LOADS, Load, Meter, on_raft


def measure_pair(load: Load, meter: Meter, rounds: int) -> list[str]:
    """The two take turns in going first, because a run pays for the files that the one before has left."""
    results: dict[Load, list[float]] = {on_raft(load): [], load: []}
    for number in range(rounds):
        for each in reversed(results) if number % 2 else results:
            results[each].append(compare.measure(meter, each))
    classic, quorum = map(statistics.median, results.values())
    return [compare.cell(load, classic), compare.cell(load, quorum),
            f"{compare.times_as_fast(load, classic, quorum):.2f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", type=compare.choose_loads, default=LOADS, help="as for compare.py")
    parser.add_argument("--slow", action="store_true", help="add 2 ms to each sync")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3, help="of each run")
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds < 1:
        parser.error("--rounds and --seconds must be at least 1")
    loads = [load for load in args.only if on_raft(load) != load and (load.on_slow_disk or not args.slow)]
    if not loads:
        parser.error("none of these loads has a quorum queue on that disk")
    print("| Load | Classic on `raft` | Quorum | Ratio |\n|---|--:|--:|--:|")
    with compare.local_warren() as broker, contextlib.ExitStack() as stack:
        meter = Meter(broker, args.seconds)
        meter.measure(LOADS[0])  # The first run pays for new files.
        if args.slow:
            stack.enter_context(compare.slow_syncs([compare.SLOW_FILE]))
            compare.require_slow_syncs(meter, compare.SLOW_FILE)
        for load in loads:
            print(f"| {' | '.join([load.name, *measure_pair(load, meter, args.rounds)])} |", flush=True)
    if compare.failures:
        raise SystemExit("\n".join(["These runs failed:", *compare.failures]))


if __name__ == "__main__":
    main()
