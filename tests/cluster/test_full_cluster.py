"""A cluster has at most 16 nodes."""
import contextlib
import json
import shutil
import signal

import pytest

import sandbox
from lone_node import Node, round_trip
from volumes import SMALL_WAL
from waiting import wait_until

CONF = SMALL_WAL + "warren.cluster_secret = s3cret\nwarren.workers = 1\n"
REFUSAL = "at most 16 nodes"


def listing(count):
    return "".join(f"cluster_formation.classic_config.nodes.{i} = n{i}@localhost\n" for i in range(count))


@pytest.mark.parametrize("count", [16, 17])
def test_a_longer_list_gets_a_warning(box, count):
    done = Node(box, CONF + listing(count), name="n1@localhost").run("--check-config")
    assert done.returncode == 0 and (REFUSAL in done.stderr) == (count > 16)


@pytest.mark.long
def test_a_surplus_node_is_refused_by_name_and_a_full_cluster_replaces_one():
    with contextlib.ExitStack() as stack:
        boxes = [sandbox.take() for _ in range(6)]
        for box in boxes:
            stack.callback(box.release)
        *nodes, outsider = [stack.enter_context(Node(boxes[i // 3], CONF, f"n{i}@localhost"))
                            for i in range(18)]
        addresses = "".join(f"warren.peer_address.{n.name} = 127.0.0.1:{n.cluster_port}\n" for n in nodes)
        for node in nodes:
            node.configure(CONF + listing(17) + addresses)
            node.launch()

        def is_refused(node):
            return f"{REFUSAL}, so there is no place for {node.name}" in node.log()

        [surplus] = wait_until(lambda: list(filter(is_refused, nodes)), "a refusal")
        first, *_, last = [node.wait() for node in nodes if node is not surplus]
        assert len(json.loads(first.ctl("cluster_status", "--formatter", "json").stdout)["disk_nodes"]) == 16
        assert "is up" not in surplus.log()
        assert "decommission" in surplus.ctl("doctor", check=False).stdout

        outsider.start().ctl("add_vhost", "kept")
        done = outsider.ctl("join_cluster", f"{first.name}=127.0.0.1:{first.cluster_port}", check=False)
        assert done.returncode and REFUSAL in done.stderr and "kept" in outsider.ctl("list_vhosts").stdout

        last.stop(signal.SIGKILL)
        shutil.rmtree(last.data)
        with last.start().connect() as connection:
            round_trip(connection)

        last.stop()
        wait_until(lambda: not first.ctl("forget_cluster_node", last.name, check=False).returncode, "a place")
        with surplus.wait().connect() as connection:
            round_trip(connection)
