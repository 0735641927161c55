# SPDX-License-Identifier: Apache-2.0
"""A shovel that ends with its source's length must not trust the counts of RabbitMQ's quorum queues."""
import itertools

import pytest

from http_api import path
from real_rabbitmq import RabbitMQ
from shovels import ShovelSite
from waiting import wait_until
from warren import Cluster

pytestmark = [pytest.mark.alone, pytest.mark.keeps_vhost("each test makes a vhost of its own")]
BODIES = [b"%d" % n for n in range(5)]
numbers = itertools.count()


@pytest.fixture(scope="module")
def near_node():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module")
def far_node(request):
    with RabbitMQ(getattr(request, "param", "4.2.5")) as running:
        yield running


@pytest.fixture
def sites(near_node, far_node):
    vhost = f"v{next(numbers)}"
    near = ShovelSite(near_node, vhost)
    near.queue("out")
    yield near, ShovelSite(far_node, vhost)
    near.delete("vhosts", vhost)


def pull(near, far):
    near.shovel("s", src_uri=far.uri(), src_queue="in", dest_uri=near.local, dest_queue="out",
                src_delete_after="queue-length")


def has_shovel(near):
    return near.api.get(path("parameters", "shovel", near.vhost)) != []


def with_queue_process(far, action):
    far.broker.rabbitmqctl("eval", f"""
        {{ok, Q}} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"{far.vhost}">>, queue, <<"in">>)),
        {{Name, _}} = amqqueue:get_pid(Q), {action}.""")


def is_asked_for_a_message(far):
    """Whether a channel waits for the suspended queue to run a command."""
    return "true" in far.broker.rabbitmqctl("eval", """
        lists:any(fun(C) -> {_, Stack} = process_info(C, current_stacktrace),
                            lists:keymember(dequeue, 2, Stack) end, rabbit_channel:list()).""")


@pytest.mark.parametrize("far_node, arguments", [("4.2.5", {}), ("4.2.5", {"single_active_consumer": True}),
                                                 ("4.3", {"delivery_limit": 0})], indirect=["far_node"])
def test_a_queue_that_does_not_answer_is_not_taken_for_empty(sites, arguments):
    near, far = sites
    far.queue("in", **arguments)
    far.fill("in", BODIES)
    far.await_ready("in", len(BODIES))
    with_queue_process(far, "sys:suspend(Name)")
    assert far.ready("in") == 0
    pull(near, far)
    wait_until(lambda: not has_shovel(near) or is_asked_for_a_message(far), "the shovel's count")
    with_queue_process(far, "sys:resume(Name)")
    near.await_no_shovels()
    assert near.ready("out") == len(BODIES)
    assert near.bodies("out", BODIES[-1]) == BODIES
    far.await_ready("in", 0)


@pytest.mark.parametrize("kind, arguments", [("classic", {}), ("quorum", {}), ("stream", {}),
                                             ("quorum", {"single_active_consumer": True})])
def test_an_empty_queue_ends_the_shovel(sites, kind, arguments):
    near, far = sites
    far.queue("in", kind=kind, **arguments)
    pull(near, far)
    near.await_no_shovels()


@pytest.mark.parametrize("is_acknowledged", [False, True])
def test_a_resumed_shovel_waits_for_a_single_active_consumer(sites, is_acknowledged):
    """The test's consumer stands for the shovel's earlier one, whose connection is not yet found dead."""
    near, far = sites
    far.queue("in", single_active_consumer=True)
    far.fill("in", BODIES)
    far.await_ready("in", len(BODIES))
    with far.connect() as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1)
        next(channel.consume("in"))
        pull(near, far)
        near.await_shovel("s")
        near.broker.do("stop", "n1")
        channel.queue_purge("in")
        far.await_ready("in", 0)
        near.broker.do("start", "n1")
        near.broker.do("await", "n1")
        wait_until(lambda: "another consumer" in str(near.shovels()) or not has_shovel(near), "its decision")
        assert has_shovel(near)
        if is_acknowledged:
            channel.basic_ack(0, multiple=True)
    near.await_no_shovels()
    assert near.ready("out") == (0 if is_acknowledged else 1)
