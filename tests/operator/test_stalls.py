"""No request keeps a worker busy for long. Stalls are judged by the worker's CPU time."""
from metrics import Scrape
from turns import now_ms
from warren import WORKERS


def test_the_longest_turn_of_each_worker_is_exported(single):
    scrape = Scrape(single.port("n1", "prometheus"))
    assert scrape.labels("warren_worker_longest_turn_seconds", "worker") == {str(i) for i in range(WORKERS)}
    assert all(0 < seconds < 1 for seconds in scrape.values("warren_worker_longest_turn_seconds"))
    since_start = single.json("n1", "longest_turns")
    assert [row["worker"] for row in since_start] == list(range(WORKERS))
    assert all(row["doing"] and row["ended_at"] <= now_ms() for row in since_start)
    in_future = single.json("n1", "longest_turns", "--since", now_ms() + 3600000)
    assert {row["ended_at"] for row in in_future} == {0}
    assert single.ctl("n1", "longest_turns", "--since", "noon", check=False).returncode == 64
