"""rabbitmq_series.txt has the series of RabbitMQ 4.3, without those about Erlang and Raft."""
import fnmatch
import re
from pathlib import Path

import pika

from lone_node import Node
from metrics import Scrape
from warren import top


def test_the_manual_lists_each_series_as_exported_or_as_absent():
    patterns = re.findall(r"`(rabbitmq_[\w*]+)`", Path(top, "docs/reference/monitoring.md").read_text())
    names = Path(__file__).with_name("rabbitmq_series.txt").read_text().split()
    assert "rabbitmq_*" not in patterns
    assert [name for name in names if not any(fnmatch.fnmatch(name, pattern) for pattern in patterns)] == []


def test_queues_have_their_memory_and_their_disk_operations(box):
    port = box.spare_port()
    with Node(box, f"prometheus.tcp.port = {port}\n").start() as node, node.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for kind in ("classic", "quorum", "stream"):
            channel.queue_declare(kind, durable=True, arguments={"x-queue-type": kind})
            channel.basic_publish("", kind, b"m", pika.BasicProperties(delivery_mode=2))
        node.await_log("Server startup complete")
        scrape = Scrape(port, "/metrics/per-object")
        assert [size > 0 for size in scrape.values("rabbitmq_queue_process_memory_bytes")] == [True] * 3
        assert scrape.total("rabbitmq_io_write_ops_total") >= 2
        for kind in ("classic", "quorum"):
            assert scrape.values("rabbitmq_queue_disk_writes_total", queue=kind) == [1]
            assert scrape.values("rabbitmq_queue_disk_reads_total", queue=kind) == [0]
