"""A quorum queue of RabbitMQ that waits for a migration neither expires nor loses a delivery."""
import time

import pytest

from http_api import Api, path
from switch import Switch, delete, kill, lone_broker, put
from waiting import wait_until

pytestmark = [pytest.mark.alone, pytest.mark.keeps_vhost("each test makes a vhost of its own")]
PERIOD_S, DELAYS = 30, 8
WAITING = {"default": {}, "own": {"x-delivery-limit": 5}, "operator": {}}
newest_only = pytest.mark.parametrize("other", ["4.3"], indirect=True)


@pytest.fixture(scope="module", params=["3.13.7", "4.0", "4.2.5", "4.3"])
def other(request):
    with lone_broker(request.param) as running:
        yield running


@pytest.fixture
def s(other, single):
    """A cutover cannot lift the default delivery limit of a queue that has an operator policy."""
    with Switch(other, single) as switch:
        put(other, "operator-policies", switch.vhost, "p", pattern="operator", definition={"max-length": 9})
        for queue, arguments in WAITING.items():
            switch.fill(other, queue, "quorum", [1], {"x-expires": PERIOD_S * 1000, **arguments})
        yield switch


def sort_queues(definitions):
    definitions["queues"].sort(key=lambda queue: queue["name"])


def wait_behind_other_queues(s, *options, at_first=lambda: None):
    """The queues that move first are held up for longer than the period, and then the command is killed."""
    for number in range(DELAYS):
        s.fill(s.other, f"a{number}", "classic", [1])
    seen = []

    def is_due(data):
        if b"load_messages" in data:
            if not seen:
                at_first()
            seen.append(time.sleep(PERIOD_S / 5))
        return len(seen) == DELAYS
    with s.edited_answers(definitions=sort_queues):
        assert s.interrupt(is_due, kill, "--from", *options)


def assert_untouched(s):
    for queue in WAITING:
        assert [method.redelivered for method, _, _ in s.take(s.other, queue)] == [False], queue


def test_it_waits_for_a_move(s):
    wait_behind_other_queues(s)
    assert_untouched(s)


def test_it_waits_for_a_cutover_and_its_abort(s):
    wait_behind_other_queues(s, "--cutover")
    s.run("--from", "--abort")
    assert_untouched(s)


def test_it_waits_for_the_end_of_the_way_back(s):
    for number in range(DELAYS):
        s.fill(s.other, f"z{number}", "classic", [1])
    s.run("--from", "--cutover")
    s.interrupt(lambda data: b"delete_messages" in data and time.sleep(PERIOD_S / 5), None,
                "--to", "--cutover")
    assert_untouched(s)


@newest_only
def test_a_cutover_replaces_the_connection_that_renews_it(s):
    def listed():
        every = Api(s.other).get("connections")
        return [each for each in every if each["vhost"] == s.vhost and each.get("protocol") == "AMQP 1-0"]

    def close_connections():
        wait_until(lambda: len(listed()) == 2)
        for connection in listed():
            delete(s.other, "connections", connection["name"])
    wait_behind_other_queues(s, "--cutover", at_first=close_connections)
    s.run("--from", "--abort")
    assert_untouched(s)


@pytest.fixture
def lasting(other, single):
    """Its queues outlast the seconds for which RabbitMQ delays each refusal of a connection."""
    with Switch(other, single) as switch:
        for queue in WAITING:
            switch.fill(other, queue, "quorum", [1], {"x-expires": 3_600_000})
        yield switch


def limit_connections(s, count):
    put(s.other, "user-limits", s.mover, "max-connections", value=count)


def assert_refused(s, way, code):
    refused = s.call(way, "--cutover")
    assert refused.returncode == code and "third connection" in refused.stdout + refused.stderr, refused


@newest_only
def test_a_cutover_that_cannot_renew_it_closes_no_client(lasting):
    limit_connections(lasting, 2)
    with lasting.channel(lasting.other) as channel:
        assert_refused(lasting, "--from", 69)
        assert channel.queue_declare("own", passive=True).method.message_count == 1


@newest_only
@pytest.mark.parametrize("count", [1, 2])
def test_a_way_back_that_cannot_renew_it_leaves_rabbitmq_closed_and_warren_open(lasting, count):
    s = lasting
    s.run("--from", "--cutover")
    limit_connections(s, count)
    assert_refused(s, "--to", 75)
    [limits] = Api(s.other).get(path("vhost-limits", s.vhost))
    assert limits["value"] == {"max-connections": 0}
    assert [s.numbers(s.warren, queue) for queue in WAITING] == [[1]] * len(WAITING)


@newest_only
def test_an_abort_that_cannot_renew_it_returns_the_messages(lasting):
    s, seen = lasting, []

    def is_commit(data):
        seen.append(b"load_messages" in data)
        return any(seen) and b"set_vhost_state" in data
    assert s.interrupt(is_commit, kill, "--from", "--cutover")
    limit_connections(s, 2)
    assert ("expiry", "own", "warning") in s.run("--from", "--abort")
    assert [s.numbers(s.other, queue) for queue in WAITING] == [[1]] * len(WAITING)


@newest_only
def test_fetching_leftovers_lifts_the_limit_only_once(lasting):
    """Each further connection would cost seconds in which no queue is renewed."""
    s, lifts = lasting, []
    s.run("--from", "--cutover")
    delete(s.other, "vhost-limits", s.vhost, "max-connections")
    s.add_user(s.other, s.user)
    s.fill(s.other, "own", "quorum", [2], {"x-expires": 3_600_000})
    s.interrupt(lambda data: lifts.append(b"PUT /api/vhost-limits" in data and b"-1}" in data), None,
                "--from", "--cutover")
    assert s.numbers(s.warren, "own") == [1, 2]
    assert sum(lifts) == 1
