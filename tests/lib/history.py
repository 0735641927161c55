"""Reading the samples of the HTTP API."""
import time

from waiting import wait_until

TICK_MS = 5000


def ranges(age=600, incr=5, kinds=("lengths", "msg_rates", "data_rates", "node_stats")):
    return "&".join(f"{kind}_age={age}&{kind}_incr={incr}" for kind in kinds)


def next_sample(api):
    """Waits until every node has taken a sample of what has happened so far, and returns its timestamp.

    The request makes each worker read its clock, so nothing that follows counts for this sample.
    """
    timestamp = (int(time.time() * 1000) // TICK_MS + 1) * TICK_MS
    wait_until(lambda: time.time() * 1000 > timestamp, "the next sample")
    api.get(f"overview?{ranges(5)}")
    return timestamp


def samples(owner, name):
    """Timestamp -> value, newest first."""
    return {s["timestamp"]: s["sample"] for s in owner[f"{name}_details"]["samples"]}


def values_at(owner, name, timestamps):
    return [samples(owner, name)[timestamp] for timestamp in timestamps]
