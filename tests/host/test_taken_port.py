"""Another program takes a node's port while the node is in maintenance mode."""
import socket

from waiting import wait_until


def test_a_revived_node_waits_for_its_port(single):
    pid = single.pid("n1")
    single.ctl("n1", "drain")
    with socket.create_server(("127.0.0.1", single.port("n1"))):
        single.ctl("n1", "revive")
        single.await_log("n1", "trying again every second")
    wait_until(lambda: single.takes_clients("n1"))
    assert single.pid("n1") == pid
