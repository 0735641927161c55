"""Vhosts, policies and the like in a cluster that is being upgraded from the first release."""
import json

import pytest

from tenants import connect, depth, refusal
from waiting import wait_until
from warren import Cluster, build, release_build

pytestmark = pytest.mark.long
NEW_CHANGES = (
    ("add_vhost", "v"),
    ("set_vhost_limits", '{"max-queues": 9}'),
    ("set_policy", "p", "^q$", '{"max-length": 2}'),
    ("set_operator_policy", "p", "^q$", '{"max-length": 3}'),
    ("set_user_tags", "old", "monitoring"),
    ("set_user_limits", "old", '{"max-channels": 9}'),
    ("set_topic_permissions", "old", "amq.topic", "", ""),
    ("set_cluster_name", "new"),
)


def upgrade(cluster, node):
    cluster.do("stop", node)
    cluster.do("start", node, env={"WARREN_BUILD": build})
    cluster.do("await", node, env={"WARREN_BUILD": build})


def test_new_records_wait_for_the_last_node(tmp_path):
    (tmp_path / "definitions.json").write_text(json.dumps({"vhosts": [{"name": "imported"}]}))
    changes = (*NEW_CHANGES, ("import_definitions", tmp_path / "definitions.json"))
    with Cluster(3, env={"WARREN_BUILD": release_build()}) as c:
        c.ctl("n1", "add_user", "old", "first")
        c.ctl("n1", "set_permissions", "old", ".*", ".*", ".*")
        c.declare("n1", "q")
        upgrade(c, "n1"), upgrade(c, "n2")
        c.env["WARREN_BUILD"] = build
        for words in changes:
            refused = c.ctl("n1", *words, check=False)
            assert refused.returncode == 69 and "until every node" in refused.stderr, words
        channel = connect(c, "n1", "/", "old", "first").channel()
        assert refusal(lambda: channel.exchange_declare("x", "x-random"))[0] == 540

        # What the first release could do still works, and its nodes can read the result.
        c.ctl("n1", "change_password", "old", "second")
        c.ctl("n1", "set_permissions", "old", "^q$", ".*", ".*")
        c.declare("n3", "q")  # After this read barrier n3 has seen both.
        connect(c, "n3", "/", "old", "second").close()

        upgrade(c, "n3")
        wait_until(lambda: c.ctl("n1", *changes[0], check=False).returncode == 0)
        for words in changes:
            c.ctl("n1", *words)
        with connect(c, "n3", "/", "old", "second") as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for _ in range(5):
                channel.basic_publish("", "q", b"m")
            wait_until(lambda: depth(channel, "q") == 2)
