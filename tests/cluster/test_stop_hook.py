"""drain --when-safe, with which a pod waits for its turn to stop."""
from concurrent.futures import ThreadPoolExecutor

from warren import Cluster, publish_one


def drained(cluster):
    status = cluster.json("n1", "cluster_status")["maintenance_status"]
    return {name.partition("@")[0] for name, state in status.items() if state == "marked for maintenance"}


def test_of_two_hooks_the_second_serves_until_the_first_node_is_back(own_cluster):
    cluster = own_cluster
    cluster.declare("n1", "orders")
    assert cluster.ctl("n2", "drain", "--when-safe").stderr == ""
    with ThreadPoolExecutor() as pool:
        second = pool.submit(cluster.ctl, "n3", "drain", "--when-safe")
        cluster.do("stop", "n2")
        refusal = cluster.ctl("n1", "drain", "--when-safe", "-t", "0", check=False)
        assert refusal.returncode == 69
        assert "orders in virtual host '/'" in refusal.stderr and "n2@localhost" in refusal.stderr
        publish_one(cluster, "n3", "orders")
        assert not second.done()
        cluster.do("start", "n2")
        second.result()
    assert drained(cluster) == {"n3"}


def test_a_node_that_an_operator_has_drained_stays_so_and_is_checked_too(own_cluster):
    for node in ("n2", "n3"):
        own_cluster.ctl(node, "drain")
    assert own_cluster.ctl("n3", "drain", "--when-safe", "-t", "0", check=False).returncode == 69
    assert drained(own_cluster) == {"n2", "n3"}
    own_cluster.ctl("n2", "revive")
    own_cluster.ctl("n3", "drain", "--when-safe")


def test_a_node_without_a_majority_fails_in_time_and_is_not_drained(own_cluster):
    for node in ("n2", "n3"):
        own_cluster.do("kill", node)
    refusal = own_cluster.ctl("n1", "drain", "--when-safe", "-t", "1", check=False)
    assert refusal.returncode != 0 and "timed out" in refusal.stderr
    assert own_cluster.takes_clients("n1")


def test_a_single_node_does_not_wait():
    with Cluster(1) as single:
        single.ctl("n1", "drain", "--when-safe", "-t", "0")
        assert drained(single) == {"n1"}
