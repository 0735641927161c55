"""What a node does for the others while it cannot take clients yet."""
import json

from waiting import wait_until
from warren import Cluster


def test_a_node_that_cannot_load_its_definitions_yet_runs_its_new_replicas(tmp_path):
    """A replica without a log waits for a read barrier, which must not wait for the import."""
    def state():
        rows = cluster.json("n1", "quorum_status", "orders")
        return next(row["Raft State"] for row in rows if row["Node Name"] == "n3@localhost")

    path = tmp_path / "definitions.json"
    path.write_text(json.dumps({"queues": [{"name": f"q{i}", "vhost": "/"} for i in range(1000)]}))
    with Cluster(3) as cluster:
        cluster.do("stop", "n3")
        with open(f"{cluster.root}/n3.conf", "a") as conf:
            conf.write(f"load_definitions = {path}\ntotal_memory_available_override_value = 6MB\n")
        cluster.do("start", "n3")
        cluster.await_log("n3", "are not loaded yet")
        cluster.declare("n1", "orders")
        wait_until(lambda: state() == "follower", "the replica on n3", details=state)
        assert not cluster.takes_clients("n3")
