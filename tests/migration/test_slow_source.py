"""A source that is silent, or counts no message, may still have some."""
import contextlib
import itertools

import pytest

from injection import injected_in_process, needs_strace
from real_rabbitmq import rabbitmq_cluster
from switch import Switch, delete, lone_broker, put, without_plugin
from waiting import LIMIT_S
from warren import Cluster

pytestmark = [pytest.mark.long, needs_strace, pytest.mark.keeps_vhost("each test makes a vhost of its own")]
BODY = "7" * (12 << 20)
ONE_CONSUMER = {"x-single-active-consumer": True}


@contextlib.contextmanager
def slow_reads(broker, seconds, which="1+"):
    """While a broker reads a message from its disk, that message is neither ready nor delivered."""
    for step in "stop", "start", "await":  # This takes the messages out of memory.
        broker.do(step, "n1")
    fault = f"delay_enter={seconds * 1e6:.0f}:when={which}"
    with injected_in_process(broker.pid("n1"), "pread64,preadv,preadv2", fault):
        yield


@pytest.fixture
def s(single):
    with Cluster(1) as other, Switch(other, single) as switch:
        yield switch


def sizes(s, broker):
    return [len(body) for _, _, body in s.take(broker, "q")]


def stream_through(s, broker, last):
    with s.channel(broker) as channel:
        channel.basic_publish("", "log", str(last))
        channel.basic_qos(prefetch_count=100)
        read = channel.consume("log", arguments={"x-stream-offset": "first"}, inactivity_timeout=LIMIT_S)
        return list(itertools.takewhile(lambda number: number != last, (int(body) for _, _, body in read)))


@pytest.mark.parametrize("kind", ["classic", "quorum"])
@pytest.mark.parametrize("options", [(), ("--copy",), ("--cutover",)], ids=["move", "copy", "cutover"])
def test_a_message_that_the_source_is_slow_to_read_arrives(s, kind, options):
    s.fill(s.other, "q", kind, [BODY])
    with slow_reads(s.other, 0.7):
        s.run("--from", *options)
    assert sizes(s, s.warren) == [len(BODY)]
    if options != ("--cutover",):  # That leaves the source closed.
        assert sizes(s, s.other) == ([len(BODY)] if options else [])


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_slow_copy_keeps_the_order_in_both_brokers(s, kind):
    expected = [len(BODY) + number for number in range(3)]
    s.fill(s.other, "q", kind, ["7" * size for size in expected])
    with slow_reads(s.other, 0.7):
        s.run("--from", "--copy")
    assert sizes(s, s.warren) == sizes(s, s.other) == expected


def test_a_copy_waits_for_a_read_that_outlasts_the_answer_to_its_cancel(s):
    s.fill(s.other, "q", "quorum", [BODY])
    with slow_reads(s.other, 2.5):
        s.run("--from", "--copy")
    assert sizes(s, s.warren) == [len(BODY)]


def test_a_copy_that_cannot_wait_for_such_a_message_says_so(s):
    """A quorum queue with a single active consumer refuses basic.get."""
    s.fill(s.other, "q", "quorum", [BODY], ONE_CONSUMER)
    with slow_reads(s.other, 0.7):
        rows = s.run("--from", "--copy", code=75)
    assert "the source has 1 messages" in rows["messages", "q", "incomplete"]["detail"]


def test_a_stream_that_is_slow_to_begin_arrives_over_amqp(s):
    s.fill(s.other, "log", "stream", range(3))
    with slow_reads(s.other, 8, which="1"), s.edited_answers(overview=without_plugin):
        s.run("--from")
    assert stream_through(s, s.warren, 99) == [0, 1, 2]


def test_a_stream_that_stays_silent_is_incomplete(s):
    s.fill(s.other, "log", "stream", range(3))
    with slow_reads(s.other, 8), s.edited_answers(overview=without_plugin):
        rows = s.run("--from", "-t", "3", code=75)
    assert "has sent none" in rows["messages", "log", "incomplete"]["detail"]


def test_the_way_back_does_not_guess_where_a_silent_stream_ends(s):
    s.fill(s.other, "log", "stream", [0])
    s.run("--from")
    s.fill(s.warren, "log", "stream", [1])
    with slow_reads(s.other, 8), s.edited_answers(overview=without_plugin):
        rows = s.run("--to", "-t", "3", code=75)
    assert "has sent none" in rows["messages", "log", "incomplete"]["detail"]


def assert_is_not_taken_for_empty(s):
    for options in (), ("--copy",):
        rows = s.run("--from", "-t", "5", *options, code=75)
        assert [name for _, name, action in rows if action == "incomplete"] == ["q"]


def test_a_queue_of_warren_without_a_majority_does_not_pass_for_empty(single):
    with Cluster(3) as other, Switch(other, single) as s:
        s.fill(other, "q", "quorum", [1], {"x-quorum-initial-group-size": 2})
        members = other.json("n1", "list_queues", "-p", s.vhost, "members")[0]["members"]
        other.do("kill", max(members).split("@")[0])
        assert_is_not_taken_for_empty(s)


@pytest.mark.alone
@pytest.mark.parametrize("version", ["3.13.7", "4.3"])
def test_a_queue_of_rabbitmq_that_has_lost_its_leader_does_not_pass_for_empty(single, version):
    with rabbitmq_cluster(version, 3, ("rabbitmq_management",)) as other, contextlib.ExitStack() as stack:
        leader, switches = other.members[2], []
        for arguments in {}, ONE_CONSUMER:
            switches.append(stack.enter_context(Switch(other, single)))
            switches[-1].fill(leader, "q", "quorum", [1], {"x-quorum-initial-group-size": 2, **arguments})
            switches[-1].fill(other, "empty", "quorum", [], arguments)
        leader.stop()
        for s in switches:
            assert_is_not_taken_for_empty(s)
            delete(single, "queues", s.vhost, "q")
            assert ("queues", "q", "keep") in s.run("--to", "--overwrite", "-t", "5")


def spoil_counts(broker, answer):
    """RabbitMQ then reports zeros for every quorum queue, which goes on serving. See `false_counts`."""
    broker.rabbitmqctl("eval", """
        {ok, {_, [{abstract_code, {_, Forms}}]}} =
            beam_lib:chunks(code:which(rabbit_fifo_client), [abstract_code]),
        {ok, Tokens, _} = erl_scan:string("
            stat(Leader, Limit) ->
                Asked = case get(asked) of undefined -> 0; Number -> Number end,
                put(asked, Asked + 1),
                case Asked < persistent_term:get(false_counts, all) of
                    true -> %s;
                    false -> true_stat(Leader, Limit)
                end."),
        {ok, Spoilt} = erl_parse:parse_form(Tokens),
        {ok, Module, Code} = compile:forms(lists:flatmap(
            fun({function, At, stat, 2, Clauses}) -> [Spoilt, {function, At, true_stat, 2, Clauses}];
               (Form) -> [Form]
            end, Forms)),
        {module, _} = code:load_binary(Module, "spoilt", Code).""" % answer)


@contextlib.contextmanager
def false_counts(broker, count):
    """Meanwhile only so many counts of each channel are false."""
    broker.rabbitmqctl("eval", f"persistent_term:put(false_counts, {count}).")
    try:
        yield
    finally:
        broker.rabbitmqctl("eval", "persistent_term:erase(false_counts).")


LATE, FROM_A_DEAD_LEADER = "timer:sleep(Limit), {timeout, late}", "{error, noproc}"


@pytest.fixture(scope="module", ids="-".join,
                params=[("3.10.8", "early"), ("3.13.7", "late"), ("3.13.7", "early"), ("4.0", "early"),
                        ("4.3", "late"), ("4.3", "early")])
def uncounted(request):
    version, when = request.param
    with lone_broker(version) as other:
        spoil_counts(other, LATE if when == "late" else FROM_A_DEAD_LEADER)
        yield other


@pytest.mark.alone
def test_a_queue_that_rabbitmq_does_not_count_stays_until_it_does_and_keeps_its_order(uncounted, single):
    with Switch(uncounted, single) as s:
        s.fill(uncounted, "q", "quorum", range(5))
        with s.channel(uncounted) as channel:
            assert channel.queue_declare("q", passive=True).method.message_count == 0
        assert_is_not_taken_for_empty(s)
        assert ("messages", "q", "incomplete") in s.run("--from", "--cutover", "-t", "15", code=75)
        with false_counts(uncounted, 3):
            s.run("--from", "--cutover")
        assert s.numbers(single, "q") == list(range(5))


@pytest.mark.alone
@pytest.mark.parametrize("options", [(), ("--copy",)], ids=["move", "copy"])
def test_a_queue_that_rabbitmq_counts_in_the_end_arrives(uncounted, single, options):
    with Switch(uncounted, single) as s, false_counts(uncounted, 3):
        put(uncounted, "policies", s.vhost, "p", pattern="", definition=unlimited(uncounted))
        s.fill(uncounted, "q", "quorum", range(5))
        s.fill(uncounted, "empty", "quorum", [], ONE_CONSUMER)
        s.run("--from", *options)
        assert s.numbers(single, "q") == list(range(5))


def unlimited(broker):
    return {"max-length": 100} if broker.version.startswith("3") else {"delivery-limit": -1}


@pytest.mark.alone
def test_such_a_queue_with_a_single_active_consumer_does_not_pass_for_empty(uncounted, single):
    with Switch(uncounted, single) as s:
        s.fill(uncounted, "q", "quorum", range(5), ONE_CONSUMER)
        assert_is_not_taken_for_empty(s)


@pytest.mark.alone
def test_such_a_queue_whose_consumer_holds_every_message_does_not_pass_for_empty(uncounted, single):
    with Switch(uncounted, single) as s, s.channel(uncounted) as channel:
        s.fill(uncounted, "q", "quorum", [1])
        assert next(channel.consume("q", inactivity_timeout=LIMIT_S))[2] == b"1"
        assert_is_not_taken_for_empty(s)
        delete(single, "queues", s.vhost, "q")
        assert ("queues", "q", "keep") in s.run("--to", "--overwrite", "-t", "5")


@pytest.mark.alone
@pytest.mark.parametrize("arguments", [{}, {"x-expires": 600_000}], ids=["checked", "renewed"])
def test_a_false_count_costs_no_message_a_delivery(uncounted, single, arguments):
    with Switch(uncounted, single) as s:
        s.fill(uncounted, "q", "quorum", [1], {"x-delivery-limit": 0, **arguments})
        assert_is_not_taken_for_empty(s)
        assert [(body, method.redelivered) for method, _, body in s.take(uncounted, "q")] == [(b"1", False)]


@pytest.mark.alone
def test_an_empty_queue_cannot_be_checked_without_a_second_connection(single):
    with lone_broker("4.3") as counted, Switch(counted, single) as s:
        s.fill(counted, "q", "quorum", [])
        put(counted, "user-limits", s.mover, "max-connections", value=1)
        rows = s.run("--from", code=75)
        assert "second connection" in rows["messages", "q", "incomplete"]["detail"]
        refused = s.call("--from", "--cutover", "--accept-loss")
        assert refused.returncode == 69 and "second connection" in refused.stdout + refused.stderr
        assert s.served(counted, ["amqp"])


@pytest.mark.alone
def test_one_connection_checks_many_empty_queues(single):
    """RabbitMQ 4.0 can ignore a session that begins on the channel of one that has just ended."""
    with lone_broker("4.0") as other, Switch(other, single) as s:
        for number in range(50):
            s.fill(other, f"q{number}", "quorum", [])
        for _ in range(5):
            s.run("--from", "-t", "10")
        log = "".join(file.read_text() for file in other.home.glob("log/*.log"))
        assert log.count("Connection from AMQP 1.0 container") == 5
