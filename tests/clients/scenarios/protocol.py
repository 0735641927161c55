# SPDX-License-Identifier: Apache-2.0
"""Runs protocol scenarios against a port, several at a time: most of their time is waiting."""
import glob, importlib, os, random, traceback
from concurrent.futures import ThreadPoolExecutor
from amqp_raw import Broker
from protocol_scenarios import SCENARIOS

EXPECTED = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "expected")
AT_ONCE = 8

# Each scenarios_*.py beside this file adds its own to SCENARIOS.
for path in sorted(glob.glob(os.path.join(os.path.dirname(os.path.abspath(__file__)), "scenarios_*.py"))):
    importlib.import_module(os.path.basename(path)[:-3])


def run(fn, port, ctl, stream_port=None):
    b = Broker(port, "".join(random.choice("bcdfghjkmnpqrtvwxz") for _ in range(6)), ctl)
    b.stream_port = stream_port
    try:
        fn(b)
    except Exception:
        b.lines += ["broken off:", *traceback.format_exc().splitlines()]
    finally:
        b.end()
    return [l for line in b.lines for l in line.split("\n") if l]


def run_all(port, ctl, only="", stream_port=None, scenarios=SCENARIOS):
    """`ctl(verb, ...)` runs the broker's command-line tool. Name of each scenario to its transcript's lines."""
    with ThreadPoolExecutor(AT_ONCE) as pool:
        runs = {fn.__name__: pool.submit(run, fn, port, ctl, stream_port) for fn in scenarios if only in fn.__name__}
        return {name: r.result() for name, r in runs.items()}


def with_old_places(name, lines):
    """RabbitMQ serves what a close gives back in the order of its last delivery. In Warren it takes its old place."""
    lines = list(lines)
    if name == "get_and_settle":
        after_close = range(lines.index("-- channel closed by the client"), len(lines))
        first, second = [i for i in after_close if "get-ok" in lines[i]][:2]
        (head, message), (other_head, other_message) = (lines[i].split(" | ", 1) for i in (first, second))
        lines[first], lines[second] = f"{head} | {other_message}", f"{other_head} | {message}"
    return lines
