"""A slow disk does not make a stream look empty (docs/reference/amqp10.md)."""
import amqp10
from amqp10_client import Client
from filter_cases import FIRST
from warren import Cluster, compile_injector


def test_a_drain_waits_for_the_first_read_of_a_stream(tmp_path):
    slow = tmp_path / "slow"
    env = {"WARREN_WRAP": f"env LD_PRELOAD={compile_injector('slow_read', tmp_path)} SLOW_READ_FILE={slow}"}
    with Cluster(1, env=env) as node:
        node.declare("n1", "cold", {"x-queue-type": "stream"})
        with Client(node.port("n1")).open().begin() as c:
            assert c.publish(c.sender("/queues/cold"), amqp10.message(b"stored")).name == "accepted"
        for verb in ("stop", "start", "await"):
            node.do(verb, "n1")
        with Client(node.port("n1")).open().begin() as c:
            assert c.drain(c.receiver("/queues/cold"), 0, 5)[0] == []
            slow.touch()
            assert len(c.drain(c.receiver("/queues/cold", FIRST), 0, 5)[0]) == 1
        assert slow.stat().st_size == 1, "nothing was read from the disk"
