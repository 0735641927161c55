#!/usr/bin/python3
"""The leader's node is killed in mid-load: nothing confirmed is lost, nothing invented, order kept, short gap.

RUNS=n says how often (3). Prints the gaps; `make bench-faults` judges their median: at most 100 ms.
"""
import os, statistics, sys, time
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
from warren import *

RUNS = int(os.environ.get("RUNS", "3"))
t = Tap()
gaps, backs = [], []


def one(c, run):
    queue = f"kill-{run}"
    c.declare("n1", queue)
    c.lead(queue, "n2")
    consumer = Consumer(c, "n3", queue)
    consumer.start()
    publisher = Publisher(c, "n1", queue, rate=2000)
    publisher.start()
    assert consumer.ready.wait(10) and publisher.ready.wait(10)
    time.sleep(1.0)
    before = time.monotonic()
    c.do("kill", "n2")
    time.sleep(2.0)
    drained = publisher.drain()
    gap = publisher.longest_gap(before - 0.2)
    gaps.append(gap)
    arrived = consumer.wait_for(publisher.confirmed)
    wrong = check_deliveries(consumer.got, publisher.confirmed, publisher.next)
    if not drained: wrong.append(f"{len(publisher.by_tag)} publishes were never confirmed")
    if not arrived: wrong.append("not everything confirmed arrived in 30 s")
    if publisher.error or consumer.error: wrong.append(f"a client was disturbed: {publisher.error} {consumer.error}")
    if not publisher.times[0] < before < publisher.times[-1]: wrong.append("confirms did not come both before and after the kill")
    wrong += too_slow("longest time without a confirm", gap, 1.0)
    publisher.stop(); consumer.stop()
    c.do("start", "n2"); c.do("await", "n2")
    c.ctl("n2", "-q", "await_online_nodes", "3")
    return wrong


def held(c):
    """What a dead node's consumers held comes back at once, without waiting for the timeout."""
    c.declare("n1", "held")
    c.lead("held", "n1")
    holder = Consumer(c, "n3", "held", prefetch=10, ack=False)
    holder.start()
    publisher = Publisher(c, "n1", "held", limit=10)
    publisher.start()
    assert until(lambda: len(holder.got) == 10)
    c.do("kill", "n3")
    killed = time.monotonic()
    taker = Consumer(c, "n2", "held")
    taker.start()
    ok = taker.wait_for(range(10), timeout=10)
    took = time.monotonic() - killed
    backs.append(took)
    wrong = too_slow("held messages return", took, 2) if ok else [f"{len(taker.got)} of 10 back after {took:.2f} s"]
    wrong += [f"{n} came back without the redelivered flag" for _, n, r in taker.got if not r]
    order = [n for _, n, _ in taker.got]
    if order != sorted(order): wrong.append(f"not in delivery order: {order}")
    publisher.stop(); taker.stop()
    c.do("start", "n3"); c.do("await", "n3")
    return wrong


with Cluster(3) as c:
    for run in range(RUNS):
        t.run(f"run {run + 1}: nothing confirmed is lost when the leader's node is killed under load", one, c, run)
    t.run("what a dead node's consumers held is back, flagged, in order", held, c)
print(f"# longest time without a confirm, ms: median {statistics.median(gaps) * 1000:.0f}, worst {max(gaps) * 1000:.0f}, all "
      + " ".join(f"{g * 1000:.0f}" for g in gaps))
slow = too_slow("median gap", statistics.median(gaps), 0.100)
if IS_BENCH:
    t.ok(not slow, "the median gap is at most 100 ms", *slow)
t.end()
