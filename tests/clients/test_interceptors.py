"""The message interceptors that add a timestamp and the name of the node."""
import time

import pika
import pytest

from lone_node import Node

KEY = "message_interceptors.incoming.set_header_{}.overwrite = {}\n"


@pytest.mark.parametrize("overwrite", ["false", "true"])
def test_messages_get_a_timestamp_and_their_node(box, overwrite):
    own = {"timestamp_in_ms": 7, "x-routed-by": "client", "other": 1}
    with Node(box, KEY.format("timestamp", overwrite) + KEY.format("routing_node", overwrite)) as node:
        channel = node.start().connect().channel()
        queue = channel.queue_declare("", exclusive=True).method.queue
        before = int(time.time())
        channel.basic_publish("", queue, b"")
        channel.basic_publish("", queue, b"", pika.BasicProperties(timestamp=5, headers=own))
        bare, filled = (channel.basic_get(queue, auto_ack=True)[1] for _ in range(2))

    def is_stamped(properties):
        assert properties.headers["x-routed-by"] == node.name
        return before <= properties.timestamp == properties.headers["timestamp_in_ms"] // 1000 <= time.time()

    assert is_stamped(bare)
    if overwrite == "true":
        assert is_stamped(filled) and filled.headers["other"] == 1
    else:
        assert (filled.timestamp, filled.headers) == (5, own)
