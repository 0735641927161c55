"""A cutover loses nothing that its plan has not named, and never leaves both brokers closed."""
import contextlib
import itertools
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

from combinations import every_combination
from http_api import Api, path
from switch import EVERYTHING, OTHER_BROKERS, REFUSALS, Switch, kill, lone_broker, put
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")
WAYS, KINDS = ["--from", "--to"], ["classic", "quorum"]


@pytest.fixture(scope="module")
def warren():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module", params=OTHER_BROKERS)
def other(request):
    with lone_broker(request.param) as running:
        yield running


@pytest.fixture
def s(other, warren):
    with Switch(other, warren) as switch:
        yield switch


def begin(s, way):
    """Returns the broker that serves and the one that is to."""
    if way == "--to":
        s.run("--from", "--cutover")
    return (s.other, s.warren) if way == "--from" else (s.warren, s.other)


@contextlib.contextmanager
def holding(s, broker, queue, count):
    """A client that leaves so many messages unacknowledged."""
    connection = s.connect(broker)
    channel = connection.channel()
    channel.basic_qos(prefetch_count=count)
    assert all(itertools.islice(channel.consume(queue), count))
    # The deliveries may come before their commit, and a plan counts what is committed.
    wait_until(lambda: channel.queue_declare(queue, passive=True).method.consumer_count, "the consumer")
    try:
        yield channel
    finally:
        with contextlib.suppress(*REFUSALS):
            connection.close()


@contextlib.contextmanager
def overfull(s, broker, kind, overflow):
    """A queue with a limit of 100 that has 95 ready and 20 unacknowledged messages."""
    arguments = {"x-max-length": 100, "x-overflow": overflow}
    s.fill(broker, "q", kind, range(20), arguments)
    with holding(s, broker, "q", 20) as channel:
        s.fill(broker, "q", kind, range(20, 115), arguments)
        yield channel


def is_loading(data):
    return b"load_messages" in data or b"delete_messages" in data


def at_commit():
    seen = []
    return lambda data: seen.append(is_loading(data)) or (any(seen) and b"set_vhost_state" in data)


# ---- length and delivery limits ----

@pytest.mark.parametrize("kind", KINDS)
def test_warren_takes_all_that_a_full_queue_held(s, other, warren, kind):
    with overfull(s, other, kind, "reject-publish"):
        assert s.run("--from", "--cutover")["messages", "q", "move"]["messages"] == 115
    assert sorted(s.numbers(warren, "q")) == list(range(115))


def test_an_abort_reopens_rabbitmq_although_it_refuses_messages(s, other):
    with overfull(s, other, "classic", "reject-publish"):
        assert s.interrupt(at_commit(), kill, "--from", "--cutover")
    done = s.call("--from", "--abort")
    assert done.returncode == 75 and f"-p '{s.vhost}' --abort" in done.stderr
    assert s.numbers(other, "q") == list(range(100))
    s.run("--from", "--abort")
    assert s.numbers(other, "q") == list(range(100, 115))


@pytest.mark.parametrize("kind", ["quorum", pytest.param("classic", marks=pytest.mark.long)])
def test_messages_that_closing_would_push_out_need_the_flag(s, other, warren, kind):
    with overfull(s, other, kind, "drop-head") as channel:
        for options in (["--dry-run"], []):
            assert s.run("--from", "--cutover", *options, code=65)["overflow", "q", "lose"]["messages"] == 15
        channel.queue_declare("q", passive=True)
        assert s.run("--from", "--cutover", "--accept-loss")["overflow", "q", "lose"]["messages"] == 15
    assert len(s.numbers(warren, "q")) >= 100


@pytest.mark.parametrize("exchange, key, binding, arrives", [
    ("amq.direct", None, "q", True), ("amq.direct", None, "other", False), ("amq.direct", "dead", "q", False),
    ("amq.topic", "a.b", "a.*", True), ("amq.topic", "a.b", "b.*", False), ("amq.fanout", None, "any", True),
    ("", "dead", None, True), ("", "missing", None, False), ("", None, None, False)])
def test_a_dead_letter_exchange_counts_only_if_it_leads_to_a_queue(s, other, exchange, key, binding, arrives):
    arguments = {"x-max-length": 2, "x-dead-letter-exchange": exchange}
    arguments |= {"x-dead-letter-routing-key": key} if key else {}
    s.fill(other, "dead", "classic", [])
    s.fill(other, "q", "classic", [0], arguments)
    with holding(s, other, "q", 1) as channel:
        if binding:
            channel.queue_bind("dead", exchange, binding)
        s.fill(other, "q", "classic", [1, 2], arguments)
        plan = s.run("--from", "--cutover", "--dry-run", code=0 if arrives else 65)
    assert (("overflow", "q", "lose") in plan) != arrives


@pytest.mark.parametrize("kind", ["quorum", pytest.param("classic", marks=pytest.mark.long)])
def test_a_queue_that_fills_after_the_plan_loses_nothing_on_the_way_back(s, warren, kind):
    begin(s, "--to")
    arguments = {"x-max-length": 100}
    s.fill(warren, "q", kind, range(20), arguments)
    with holding(s, warren, "q", 20):
        def fill(_):
            s.fill(warren, "q", kind, range(20, 115), arguments)
        assert s.interrupt(lambda data: b"moving_out" in data, fill, "--to", "--cutover") == 75
    assert sorted(s.numbers(warren, "q")) == list(range(115))


@pytest.mark.parametrize("kind", ["classic", pytest.param("quorum", marks=pytest.mark.long)])
def test_closing_warren_pushes_nothing_out_of_a_queue_that_is_longer_in_rabbitmq(s, other, warren, kind):
    begin(s, "--to")
    for broker, limit in ((other, 1000), (warren, 100)):
        put(broker, "policies", s.vhost, "limit", pattern="q", definition={"max-length": limit})
    s.fill(warren, "q", kind, range(20))
    with holding(s, warren, "q", 20):
        s.fill(warren, "q", kind, range(20, 115))
        s.run("--to", "--cutover", "--keep-existing")
    assert sorted(s.numbers(other, "q")) == list(range(115))


@pytest.mark.parametrize("way", WAYS)
def test_messages_on_their_last_delivery_need_the_flag(s, way):
    old, new = begin(s, way)
    s.fill(old, "q", "quorum", range(3), {"x-delivery-limit": 1})
    with holding(s, old, "q", 3):
        pass
    with holding(s, old, "q", 3) as channel:
        assert s.run(way, "--cutover", code=65)["deliveries", "q", "lose"]["messages"] == 3
        channel.queue_declare("q", passive=True)
        s.run(way, "--cutover", "--accept-loss")
    assert s.served(new, ["amqp"])


def test_the_default_delivery_limit_discards_nothing_in_a_cutover(s, other, warren):
    s.fill(other, "q", "quorum", [7])
    for _ in range(20):
        with holding(s, other, "q", 1):
            pass
    with holding(s, other, "q", 1):
        s.run("--from", "--cutover")
    assert s.numbers(warren, "q") == [7]
    assert not any(Api(broker).get(path("operator-policies", s.vhost)) for broker in (other, warren))


def test_a_resumed_cutover_names_what_closing_the_clients_would_lose_by_now(s, other):
    assert s.interrupt(lambda data: b"PUT /api/vhost-limits" in data, kill, "--from", "--cutover")
    with overfull(s, other, "classic", "drop-head") as channel:
        assert s.run("--from", "--cutover", code=65)["overflow", "q", "lose"]["messages"] == 15
        channel.queue_declare("q", passive=True)
        s.run("--from", "--cutover", "--accept-loss")


def test_a_resumed_cutover_lifts_the_default_delivery_limit_too(s, other, warren):
    assert s.interrupt(lambda data: b"PUT /api/vhost-limits" in data, kill, "--from", "--cutover")
    s.fill(other, "q", "quorum", [7])
    for _ in range(20):
        with holding(s, other, "q", 1):
            pass
    with holding(s, other, "q", 1):
        s.run("--from", "--cutover")
    assert s.numbers(warren, "q") == [7]


@every_combination(key=["message-ttl", "expires"], options={"plain": (), "cutover": ("--cutover",)})
def test_a_short_time_that_only_rabbitmq_has_stops_the_way_back(s, other, warren, key, options):
    s.fill(other, "q", "classic", range(3))
    s.run("--from", *options)
    put(other, "policies", s.vhost, "short", pattern="q", definition={key: 59_000})
    assert "expire" in s.call("--to", *options, "--dry-run").stdout
    assert s.call("--to", *options).returncode == 75
    assert s.numbers(warren, "q") == [0, 1, 2]


@pytest.mark.parametrize("way", WAYS)
def test_the_backlog_of_an_exclusive_queue_needs_the_flag(s, way):
    old, _ = begin(s, way)
    with s.channel(old) as channel:
        channel.queue_declare("mine", exclusive=True)
        for number in range(4):
            channel.basic_publish("", "mine", str(number))
        wait_until(lambda: Api(old).get(path("queues", s.vhost))[0].get("messages_ready") == 4)
        assert s.run(way, "--cutover", code=65)["backlog", "mine", "lose"]["messages"] == 4


# ---- expiry ----

@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
def test_no_queue_expires_in_a_long_pause_or_just_after_it(s, way):
    """Each batch is held up, so that the pause lasts longer than the queues' period.

    The brokers expire queues in real time. The waits scale with the period and the work does not, so a long
    period leaves a third of itself for steps that take a few hundredths of a second.
    """
    period_s, (old, new) = 30, begin(s, way)
    queues = [f"{number}-{kind}" for number in range(4) for kind in KINDS]
    for queue in queues:
        s.fill(old, queue, queue[2:], range(3), {"x-expires": period_s * 1000})
    s.run(way, "--prepare")
    s.interrupt(lambda data: is_loading(data) and time.sleep(period_s / 5), None, way, "--cutover")
    time.sleep(period_s / 3)
    with s.channel(new) as channel:
        for queue in queues:
            channel.basic_nack(channel.basic_get(queue)[0].delivery_tag)  # That renews either kind of queue.
    for queue in queues:
        assert sorted(s.numbers(new, queue)) == [0, 1, 2], queue


@contextlib.contextmanager
def silent_clients(s, broker, count):
    """They do not answer when they are closed, so the broker goes on listing them."""
    clients = [s.connect(broker) for _ in range(count)]
    yield
    for client in clients:
        with contextlib.suppress(pika.exceptions.AMQPError):
            client.close()


@pytest.mark.long
@pytest.mark.parametrize("option", ["--cutover", "--abort"])
def test_no_queue_expires_while_a_second_run_closes_the_clients(s, other, warren, option):
    """Closing each client is held up, so that closing all of them lasts longer than the queues' period.

    Each delay is short, because RabbitMQ drops an HTTP connection that sends no request for a few seconds.
    """
    period_s, queues = 30, [*KINDS, "by-policy"]
    for kind in KINDS:
        s.fill(other, kind, kind, range(3), {"x-expires": period_s * 1000})
    put(other, "policies", s.vhost, "brief", pattern="by-policy", definition={"expires": period_s * 1000})
    s.fill(other, "by-policy", "classic", range(3))

    def hide_policies(listed):
        """RabbitMQ shows a queue's policy only with its next statistics."""
        for queue in listed if isinstance(listed, list) else []:
            queue.update(policy=None, effective_policy_definition={})
    with silent_clients(s, other, 12):
        assert s.interrupt(lambda data: b"PUT /api/vhost-limits" in data, kill, "--from", "--cutover")
        with s.edited_answers(queues=hide_policies):
            s.interrupt(lambda data: b"DELETE /api/connections" in data and time.sleep(period_s / 10), None,
                        "--from", option)
    for queue in queues:
        assert sorted(s.numbers(warren if option == "--cutover" else other, queue)) == [0, 1, 2], queue


# ---- retries ----

@pytest.mark.parametrize("options", [(), ("--cutover",)], ids=["plain", "cutover"])
def test_a_moved_task_can_be_retried_through_the_exchange_that_it_came_from(other, warren, options):
    with Switch(other, warren, home=warren) as s:
        put(warren, "users", s.mover, password="s3cret", tags="administrator")
        put(warren, "permissions", s.vhost, s.mover, **EVERYTHING)
        for queue in ("tasks", "audit"):
            s.fill(warren, queue, "classic", [])
        with s.channel(warren) as channel:
            channel.exchange_declare("work", "topic", durable=True)
            channel.queue_bind("tasks", "work", "task.#")
            channel.queue_bind("audit", "work", "*.paid")
            for key in ("task.sent", "task.paid"):
                channel.basic_publish("work", key, key)
        for way, broker in (("--to", other), ("--from", warren)):
            s.run(way, *options, "--keep-existing")
            tasks = s.take(broker, "tasks")
            assert (tasks[0][0].exchange == "work") == bool(options) and len(tasks) == 2
            with s.channel(broker) as channel:
                for method, _, body in tasks:
                    channel.basic_publish(method.exchange, method.routing_key, body, mandatory=True)


def test_the_count_in_x_death_goes_on_in_warren(s, other, warren):
    def fail_once(broker):
        with s.channel(broker) as channel:
            method = wait_until(lambda: channel.basic_get("q")[0], "the message")
            channel.basic_reject(method.delivery_tag, requeue=False)
            wait_until(lambda: channel.queue_declare("q", passive=True).method.message_count, "its return")
    s.fill(other, "q", "classic", [0], {"x-dead-letter-exchange": ""})
    for _ in range(2):
        fail_once(other)
    s.run("--from", "--cutover")
    fail_once(warren)
    assert s.take(warren, "q")[0][1].headers["x-death"][0]["count"] == 3


# ---- failures in the pause ----

@every_combination(way=WAYS, number={"SIGINT": signal.SIGINT, "SIGHUP": signal.SIGHUP})
def test_an_interrupted_cutover_reopens_the_source(s, way, number):
    old, new = begin(s, way)
    for kind in KINDS:
        s.fill(old, kind, kind, range(3))
    assert s.interrupt(is_loading, lambda process: process.send_signal(number), way, "--cutover") == 75
    assert [s.numbers(old, kind) for kind in KINDS] == [[0, 1, 2]] * 2 and not s.served(new, ["amqp"])


@pytest.mark.parametrize("other", [OTHER_BROKERS[0]], indirect=True)
def test_undoing_a_cutover_does_not_wait_for_a_client_that_it_has_closed(s, other):
    s.fill(other, "q", "classic", range(3))
    with silent_clients(s, other, 1):
        start = len(other.do("logs", "n1").stdout)
        code = s.interrupt(is_loading, lambda process: process.send_signal(signal.SIGINT),
                           "--from", "--cutover")
    closed = re.findall(r'close_connection "(.+?)"', other.do("logs", "n1").stdout[start:])
    assert code == 75 and closed and len(closed) == len(set(closed))
    assert s.numbers(other, "q") == [0, 1, 2]


def test_a_failure_in_the_pause_reopens_the_source(s, other, warren):
    begin(s, "--to")
    s.fill(warren, "a", "classic", range(3))
    s.fill(warren, "b", "classic", range(3))

    def limit(_):
        put(other, "operator-policies", s.vhost, "full", pattern="b", definition={"max-length": 1})
    assert s.interrupt(lambda data: b"moving_out" in data, limit, "--to", "--cutover") == 75
    assert [s.numbers(warren, queue) for queue in "ab"] == [[0, 1, 2]] * 2 and not s.served(other, ["amqp"])


def test_an_abort_reopens_warren_while_rabbitmq_cannot_be_reached(s, other, warren, box):
    begin(s, "--to")
    s.fill(warren, "q", "classic", range(3))
    assert s.interrupt(at_commit(), kill, "--to", "--cutover")
    done = s.call("--to", "--abort", port=box.spare_port())
    assert done.returncode == 75 and "may still be in RabbitMQ" in done.stderr
    s.fill(warren, "q", "classic", [3])
    s.run("--to", "--abort")
    assert s.numbers(warren, "q") == [3, 0, 1, 2] and not s.served(other, ["amqp"])


def test_messages_return_after_rabbitmq_was_reopened_without_warren(s, other, tmp_path):
    s.fill(other, "q", "classic", range(3))
    assert s.interrupt(at_commit(), kill, "--from", "--cutover")
    assert s.call("--from", "--abort", "--force", control=str(tmp_path / "gone")).returncode == 0
    s.run("--from", "--abort")
    assert s.numbers(other, "q") == [0, 1, 2]


def test_cutovers_that_share_a_user_leave_each_other_its_tag(s, other, warren):
    with Switch(other, warren) as second:
        put(other, "permissions", second.vhost, s.mover, **EVERYTHING)
        own, second.mover = second.mover, s.mover
        for each in (s, second):
            each.run("--from", "--cutover")
            each.fill(warren, "q", "classic", [])
            with each.channel(warren) as channel:
                channel.basic_publish("", "q", "1", pika.BasicProperties(user_id=each.user))
        assert s.interrupt(is_loading, kill, "--to", "--cutover")
        tags = []

        def finish_the_first(_):
            s.run("--to", "--cutover")
            tags.extend(Api(other).get(path("users", s.mover))["tags"])
        assert second.interrupt(lambda data: b'{"value":-1}' in data or is_loading(data), finish_the_first,
                                "--to", "--cutover") == 0
        assert "impersonator" in tags and Api(other).get(path("users", s.mover))["tags"] == ["administrator"]
        assert second.numbers(other, "q") == [1]
        second.mover = own


@pytest.mark.long
def test_four_vhosts_move_at_once(other, warren):
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(4) as pool:
        switches = [stack.enter_context(Switch(other, warren)) for _ in range(4)]
        for s in switches:
            s.mover = switches[0].mover
            put(other, "permissions", s.vhost, s.mover, **EVERYTHING)
            s.fill(other, "q", "quorum", [])
            with s.channel(other) as channel:
                channel.basic_publish("", "q", "1", pika.BasicProperties(user_id=s.user))
        for way in WAYS * 3:
            list(pool.map(Switch.run, switches, [way] * 4, ["--cutover"] * 4))
        assert [s.numbers(other, "q") for s in switches] == [[1]] * 4
        assert Api(other).get(path("users", switches[0].mover))["tags"] == ["administrator"]


# ---- RabbitMQ is reopened behind the command's back ----

def test_a_repeat_closes_rabbitmq_again_and_fetches_what_it_took(s, other, warren):
    put(other, "vhost-limits", s.vhost, "max-connections", value=50)
    s.fill(other, "q", "quorum", [0])
    definitions = Api(other).get("definitions")
    assert "reopens it" in s.run("--from", "--cutover")["definitions", s.vhost, "warning"]["detail"]
    assert Api(other).request("POST", "definitions", definitions).status in (200, 201, 204)
    s.fill(other, "q", "quorum", [1])
    s.fill(other, "new", "classic", [2])
    with s.channel(warren) as channel:
        s.run("--from", "--cutover")
        channel.queue_declare("q", passive=True)
    assert (s.numbers(warren, "q"), s.numbers(warren, "new")) == ([0, 1], [2])
    assert not s.served(other, ["amqp", "stream"])


# ---- what the plan names, and who may run it ----

@pytest.mark.parametrize("way", WAYS)
def test_the_plan_names_what_works_differently_afterwards(s, way):
    old, _ = begin(s, way)
    s.fill(old, "in", "classic", [])
    s.fill(old, "q", "quorum", [0], {"x-delivery-limit": 5})
    with s.channel(old) as channel:
        channel.exchange_declare("spread", "x-consistent-hash", durable=True)
    for name, uri in (("by-host", s.url(old)), ("local", f"amqp:///{s.vhost}")):
        put(old, "parameters", "shovel", s.vhost, name, value={
            "src-uri": uri, "src-queue": "in", "dest-uri": f"amqp:///{s.vhost}", "dest-exchange": "spread"})
    wait_until(lambda: Api(old).get(path("queues", s.vhost, "q")).get("messages"), "the statistics")
    warnings = {key[:2] for key in s.run(way, "--cutover", "--dry-run") if key[2] == "warning"}
    assert {("shovel", "by-host"), ("hash", "spread"), ("delivery_counts", "q")} <= warnings
    assert ("shovel", "local") not in warnings


def test_the_expected_pause_is_less_for_queues_without_messages(s, other):
    def expected_s():
        plan = s.run("--from", "--cutover", "--dry-run")
        return float(plan["cutover", s.vhost, "pause"]["detail"].split()[1])
    estimates = []
    for numbers in ([], [0]):
        for queue in range(20):
            s.fill(other, f"q{queue}", "classic", numbers)
        estimates.append(expected_s())
    assert estimates[0] < estimates[1]


def test_moving_only_messages_needs_no_administrator(s, other, warren):
    put(other, "policies", s.vhost, "short", pattern="^q$", definition={"message-ttl": 50_000})
    s.fill(other, "q", "quorum", range(3))
    s.run("--from", "--definitions-only")
    put(other, "users", s.mover, password="s3cret", tags="management")
    wait_until(lambda: Api(other).get(path("queues", s.vhost))[0].get("policy"), "the statistics")
    options = ["--messages-only", "--amqp", f"amqp://127.0.0.1:{other.port('n1')}"]
    assert s.call("--from").returncode == 65
    for way in WAYS:
        assert s.run(way, *options)["messages", "q", "move"]["messages"] == 3
    assert s.numbers(other, "q") == [0, 1, 2]


def test_a_vhost_that_was_closed_by_hand_does_not_pass_for_one_that_has_moved(s, other, warren):
    s.fill(other, "q", "quorum", range(3))
    s.run("--from", "--cutover")
    warren.ctl("n1", "close_vhost", s.vhost)
    for words in ("--to", "--cutover"), ("--from", "--abort"):
        done = s.call(*words)
        assert done.returncode == 65 and "reopen_vhost" in done.stderr
    assert not s.served(other, ["amqp"])
    warren.ctl("n1", "reopen_vhost", s.vhost, "--force")
    s.run("--to", "--cutover")
    assert s.numbers(other, "q") == [0, 1, 2]


# ---- an abort before RabbitMQ was closed ----

@pytest.mark.parametrize("kind", ["classic", pytest.param("quorum", marks=pytest.mark.long)])
def test_an_abort_pushes_out_nothing_that_rabbitmqs_clients_hold(s, other, kind):
    assert s.interrupt(lambda data: b"PUT /api/vhost-limits" in data, kill, "--from", "--cutover")
    with overfull(s, other, kind, "drop-head") as channel:
        s.run("--from", "--abort")
        channel.basic_ack(0, multiple=True)
        channel.queue_declare("q", passive=True)
    assert sorted(s.numbers(other, "q")) == list(range(20, 115))


def test_an_abort_returns_the_messages_to_a_rabbitmq_that_was_reopened_by_hand(s, other):
    s.fill(other, "q", "classic", range(3))
    definitions = Api(other).get("definitions")
    assert s.interrupt(at_commit(), kill, "--from", "--cutover")
    assert Api(other).request("POST", "definitions", definitions).status in (200, 201, 204)
    s.run("--from", "--abort")
    assert s.numbers(other, "q") == [0, 1, 2]
