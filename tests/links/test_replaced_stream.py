"""A shovel keeps its position in another broker's stream only if it can prove that the stream is the same.

The messages are equal, and have no id or timestamp. RabbitMQ does not tell a stream's id.
"""
import contextlib
import itertools
import re
import socket
import threading

import pytest

from combinations import every_combination
from federation import EVERYTHING
from http_api import path
from real_rabbitmq import RabbitMQ
from shovels import ShovelSite
from stream_ids import NodeWithoutStreamIds
from waiting import wait_until
from wall_clock import DAY_MS, WallClock
from warren import Cluster

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")
BODIES = [b"0", b"1", b"2"]
PROTOCOLS = ["amqp091", "amqp10"]
BROKERS = {"warren": lambda: Cluster(1),
           "no ids": NodeWithoutStreamIds,
           "rabbitmq": lambda: RabbitMQ("4.3")}
WITHOUT_ID = [pytest.param("no ids", marks=pytest.mark.long),
              pytest.param("rabbitmq", marks=pytest.mark.alone)]
# A consumer that starts at a numbered offset, in either protocol.
RESUMING = re.compile(rb"x-stream-offsetl|stream-offset-spec[\x44\x53\x80]")
numbers = itertools.count()


@pytest.fixture(scope="module")
def near_node():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module", params=["warren", *WITHOUT_ID])
def far_node(request):
    with BROKERS[request.param]() as running:
        yield running


@contextlib.contextmanager
def new_sites(near_node, far_node):
    vhost = f"v{next(numbers)}"
    near, far = ShovelSite(near_node, vhost), ShovelSite(far_node, vhost)
    far.put(path("users", "reader"), {"password": "secret", "tags": ""})
    far.put(path("permissions", vhost, "reader"), EVERYTHING)
    far.queue("in", kind="stream")
    far.publish("", "in", *BODIES)
    yield near, far
    near.delete("vhosts", vhost)
    far.api.request("DELETE", path("user-limits", "reader", "max-connections"))


@pytest.fixture
def sites(near_node, far_node):
    with new_sites(near_node, far_node) as both:
        yield both


@contextlib.contextmanager
def locked_out(near, far):
    far.delete("permissions", far.vhost, "reader")

    def is_out():
        far.api.request("DELETE", path("connections", "username", "reader"))
        return all(row["state"] != "running" for row in near.shovels())

    wait_until(is_out, "the end of the shovel's connections", step_s=0.05)
    yield
    far.put(path("permissions", far.vhost, "reader"), EVERYTHING)


@contextlib.contextmanager
def delaying(far, count, action):
    """Gives the port of a relay. Once, a connection's `count`th resuming consumer waits for `action`."""
    actions = [action]

    def copy(source, target, left):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if RESUMING.search(data) and (left := left - 1) == 0 and actions:
                    actions.pop()()
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
        source.close()

    def accept():
        with contextlib.suppress(OSError):
            while True:
                link, broker = listener.accept()[0], socket.create_connection(address)
                for arguments in (link, broker, count), (broker, link, 0):
                    threading.Thread(target=copy, args=arguments, daemon=True).start()

    address = "127.0.0.1", far.broker.port("n1", "amqp")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)
    assert not actions


def read_from(near, far, protocol, start, port=None, **keys):
    source = far.side("src", protocol, "in")
    source["src_uri"] = source["src_uri"].replace("guest:guest", "reader:secret")
    if port:
        source["src_uri"] = source["src_uri"].replace(f":{far.broker.port('n1', 'amqp')}", f":{port}")
    near.shovel("s", **source, **near.side("dest", "amqp091", "out", is_local=True),
                src_consumer_args={"x-stream-offset": start},
                src_predeclared=None if protocol == "amqp10" else True, **keys)
    near.await_shovel("s", lambda row: row.get("next_offset") == len(BODIES))


def replace_stream(far):
    far.delete("queues", far.vhost, "in")
    far.queue("in", kind="stream")
    far.publish("", "in", *BODIES, b"last")


@every_combination(protocol=PROTOCOLS, case={"from 0": (0, False), "from 2": (2, False),
                                             "connected": (2, True)})
def test_no_message_of_an_immediate_successor_is_skipped(sites, protocol, case):
    (near, far), (start, is_connected) = sites, case
    read_from(near, far, protocol, start)
    with contextlib.nullcontext() if is_connected else locked_out(near, far):
        replace_stream(far)
    assert near.bodies("out", b"last")[:7 - start] == [*BODIES[start:], *BODIES, b"last"]


@every_combination(source={"amqp091": ("amqp091", {}), "amqp10": ("amqp10", {}),
                           "named": ("amqp091", {"src_consumer_name": "named"})}, start=[0, 2])
def test_the_same_stream_is_not_read_again(sites, source, start):
    (near, far), (protocol, keys) = sites, source
    read_from(near, far, protocol, start, **keys)
    with locked_out(near, far):
        far.publish("", "in", b"last")
    assert near.bodies("out", b"last") == [*BODIES[start:], b"last"]


@every_combination(protocol=PROTOCOLS, is_replaced=[True, False])
def test_one_connection_is_enough_to_tell(sites, protocol, is_replaced):
    near, far = sites
    far.put(path("user-limits", "reader", "max-connections"), {"value": 1})
    read_from(near, far, protocol, "first")
    with locked_out(near, far):
        if is_replaced:
            replace_stream(far)
        else:
            far.publish("", "in", b"last")
    assert near.bodies("out", b"last")[:7] == [*BODIES * (1 + is_replaced), b"last"]


@pytest.mark.parametrize("far_node", WITHOUT_ID, indirect=True)
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_stream_that_is_replaced_just_after_its_check_is_read_from_its_start(sites, protocol):
    near, far = sites
    far.put(path("user-limits", "reader", "max-connections"), {"value": 1})
    with delaying(far, 2, lambda: replace_stream(far)) as port:
        read_from(near, far, protocol, "first", port)
        with locked_out(near, far):
            far.publish("", "in", b"lost with its stream")
        assert near.bodies("out", b"last") == [*BODIES, *BODIES, b"last"]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_stream_that_is_replaced_during_a_retry_is_read_from_its_start(sites, protocol):
    near, far = sites
    policy = "policies", near.vhost, "full"

    def replace_and_accept():
        replace_stream(far)
        near.delete(*policy)

    near.put(path(*policy), {"pattern": "out",
                             "definition": {"max-length": len(BODIES), "overflow": "reject-publish"}})
    near.queue("out", kind="classic")
    with delaying(far, 1, replace_and_accept) as port:
        read_from(near, far, protocol, "first", port)
        far.publish("", "in", b"lost with its stream")
        wait_until(lambda: near.ready("out") > len(BODIES), "the retry", step_s=0.05)
        assert near.bodies("out", b"last") == [*BODIES, *BODIES, b"last"]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_one_connection_is_enough_without_a_named_start(sites, protocol):
    near, far = sites
    far.put(path("user-limits", "reader", "max-connections"), {"value": 1})
    source = far.side("src", protocol, "in")
    source["src_uri"] = source["src_uri"].replace("guest:guest", "reader:secret")
    near.shovel("s", **source, **near.side("dest", "amqp091", "out", is_local=True),
                src_predeclared=None if protocol == "amqp10" else True)
    near.await_shovel("s")
    far.publish("", "in", b"first", b"second", b"last")
    assert near.bodies("out", b"last")[-3:] == [b"first", b"second", b"last"]


@pytest.mark.long
@pytest.mark.parametrize("whose, written_days, read_days, is_replaced", [
    ("far", 0, 1, True), ("far", -1, 0, True), ("far", -1, -1, True), ("near", 0, -1, True),
    ("far", 0, 1, False), ("far", 0, -1, False), ("near", 0, 1, False)])
def test_no_jump_of_a_clock_changes_the_verdict(tmp_path, whose, written_days, read_days, is_replaced):
    clock = WallClock(tmp_path)

    def set_clock(days):
        node = far_node if whose == "far" else near_node
        node.do("stop", "n1")
        clock.shift(days * DAY_MS)
        node.do("start", "n1", env=clock.env)
        node.do("await", "n1")

    with (Cluster(1) as near_node, NodeWithoutStreamIds() as far_node,
          new_sites(near_node, far_node) as (near, far)):
        read_from(near, far, "amqp091", "first")
        with locked_out(near, far):
            set_clock(written_days)
            if is_replaced:
                replace_stream(far)
            else:
                far.publish("", "in", b"last")
            set_clock(read_days)
        assert near.bodies("out", b"last")[:7] == [*BODIES * (1 + is_replaced), b"last"]
