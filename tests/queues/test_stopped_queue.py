# SPDX-License-Identifier: Apache-2.0
"""A pika worker without confirms, while the node of a classic queue is stopped (docs/start/guarantees.md)."""
import pika
import pytest

import doctor
from metrics import Scrape
from waiting import wait_until
from warren import Cluster

PERSISTENT = pika.BasicProperties(delivery_mode=2)
JOBS = 20


# A route of more than eight queues uses the sessions that a worker thread's publishers share.
@pytest.mark.parametrize("others", [0, 8])
def test_a_worker_passes_a_stopped_subscriber_and_waits_for_its_only_queue(others):
    # test_stopped_queues.c tests the bound of the wait, on the simulated clock.
    conf = "queue_leader_locator = client-local\nwarren.stopped_queue_wait = infinity"
    with Cluster(3, conf=conf) as cluster:
        for node, queue in (("n1", "jobs"), ("n2", "running"), ("n3", "stopped")):
            cluster.declare(node, queue, {"x-queue-type": "classic"})
        connection, notices = cluster.connect("n1"), []
        connection.add_on_connection_blocked_callback(lambda _, frame: notices.append(frame.method.reason))
        connection.add_on_connection_unblocked_callback(lambda *_: notices.append("unblocked"))
        channel = connection.channel()
        for queue in ("running", "stopped"):
            channel.queue_bind(queue, "amq.fanout")
        for _ in range(others):
            channel.queue_bind(channel.queue_declare("", exclusive=True).method.queue, "amq.fanout")
        for _ in range(JOBS + 1):
            channel.basic_publish("", "jobs", b"job", PERSISTENT)
        cluster.do("stop", "n3")

        def work(exchange, key):
            tag = channel.basic_get("jobs")[0].delivery_tag
            channel.basic_publish(exchange, key, b"result", PERSISTENT)
            channel.basic_ack(tag)

        def count(queue):
            return cluster.queue_row("n1", queue, "messages")["messages"]

        def await_notices(number):
            wait_until(lambda: connection.process_data_events(0.01) or len(notices) == number)

        for _ in range(JOBS):
            work("amq.fanout", "")
        wait_until(lambda: (count("jobs"), count("running")) == (1, JOBS))
        port = cluster.port("n1", "prometheus")
        wait_until(lambda: Scrape(port).total("warren_missed_copies_total") == JOBS)
        cluster.await_log("n1", "their queues are unavailable, among them queue 'stopped' in vhost '/'")

        work("", "stopped")
        await_notices(1)
        reason = "waiting for queue 'stopped', whose node was stopped"
        assert cluster.json("n2", "list_connections", "state", "blocked_reason") == [
            {"state": "blocked", "blocked_reason": reason}]
        assert doctor.await_finding(cluster, "publishers_waiting", "n2")["queue"] == "stopped"
        assert count("jobs") == 1

        cluster.do("start", "n3")
        await_notices(2)
        assert notices == [reason, "unblocked"]
        wait_until(lambda: (count("jobs"), count("stopped")) == (0, 1))
        assert Scrape(port).total("warren_missed_copies_total") == JOBS
        connection.close()


@pytest.mark.long
def test_a_worker_goes_on_while_the_node_stays_stopped():
    with Cluster(3, conf="queue_leader_locator = client-local") as cluster:
        for node, queue in (("n1", "jobs"), ("n3", "stopped")):
            cluster.declare(node, queue, {"x-queue-type": "classic"})
        with cluster.connect("n1") as connection:
            channel = connection.channel()
            channel.basic_publish("", "jobs", b"job", PERSISTENT)
            tag = wait_until(lambda: channel.basic_get("jobs")[0]).delivery_tag
            cluster.do("stop", "n3")
            channel.basic_publish("", "stopped", b"result", PERSISTENT)
            channel.basic_ack(tag)
            wait_until(lambda: cluster.queue_row("n1", "jobs", "messages")["messages"] == 0, "the job's end")
            port = cluster.port("n1", "prometheus")
            wait_until(lambda: Scrape(port).total("warren_missed_copies_total") == 1)
