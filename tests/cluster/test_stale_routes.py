"""A node that has just woken routes by the bindings that were acknowledged while it was frozen."""
import time
from contextlib import ExitStack

import pika

from federation import Site

PUBLISHERS = 12


def test_a_node_that_wakes_drops_no_publish_for_a_new_binding(cluster):
    site = Site(cluster, "waking")
    site.queue("old", "amq.direct", "shared", kind="classic")
    with ExitStack() as stack:
        channels = [stack.enter_context(site.connect("n2")).channel() for _ in range(PUBLISHERS)]
        for channel in channels:
            channel.tx_select()
        cluster.do("pause", "n2")
        try:
            time.sleep(3)  # The others give up their links to it.
            site.queue("first", "amq.direct", "alone", kind="classic")
            site.queue("second", "amq.direct", "shared", kind="classic")
            for channel in channels:
                for key in ("shared", "alone"):
                    channel.basic_publish("amq.direct", key, b"m", pika.BasicProperties(delivery_mode=2))
        finally:
            cluster.do("resume", "n2")
        for channel in channels:
            channel.tx_commit()
    assert [site.ready(queue) for queue in ("old", "first", "second")] == [PUBLISHERS] * 3
