"""Streams keep their offsets and their bytes when `warrenctl migrate` moves them."""
import contextlib
import itertools
import re
import time
import uuid

import pika
import proton
import pytest

from stream_client import GZIP, Code, StreamClient, simple_entry, string, sub_batch
from switch import OTHER_BROKERS, PASSWORD, Switch, kill, lone_broker, put, without_plugin
from waiting import LIMIT_S, wait_until
from warren import Cluster, report_time

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")
WAYS = ["--from", "--to"]
SMALL_SEGMENTS = {"stream-max-segment-size-bytes": 2000}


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


@contextlib.contextmanager
def client_of(s, broker):
    with StreamClient(broker.port("n1", "stream"), login=False) as client:
        client.login(s.user, PASSWORD, s.vhost)
        yield client
        client.close()


def encoded(body, **fields):
    return proton.Message(body=body, inferred=True, **fields).encode()


ONE_KB = simple_entry(encoded(bytes(1000)))


def append(s, broker, numbers, arguments=None, reader=None, size=0):
    """Each message is a chunk. A `reader` stores the first one's offset, which takes up an offset."""
    with client_of(s, broker) as client:
        client.create("log", arguments)
        assert client.declare_publisher(0, "log") == Code.OK
        for number in numbers:
            client.write(0, number, [b"%*d" % (size, number)])
            if reader and number == numbers[0]:
                offset = client.stats("log")[1]["last_chunk_id"]
                client.store_offset(reader, "log", offset)
                wait_until(lambda: client.query_offset(reader, "log") == (Code.OK, offset), "the offset")


def chunks(s, broker, last, offset="first", properties=None):
    """Reads up to the message that ends with the bytes `last`."""
    with client_of(s, broker) as client:
        assert client.subscribe(0, "log", offset, properties=properties) == Code.OK
        read = [client.next_chunk()]
        while not read[-1].messages[-1][1].endswith(last):
            read.append(client.next_chunk())
        return read


def messages(*where, **how):
    return [message for chunk in chunks(*where, **how) for message in chunk.messages]


def raise_limit(s, warren):
    put(warren, "policies", s.vhost, "larger", pattern="log", definition={"max-length-bytes": 100_000})


def stored_offset(s, broker, reader):
    with client_of(s, broker) as client:
        return client.query_offset(reader, "log")


@pytest.mark.parametrize("options", [(), ("--cutover",)], ids=["plain", "cutover"])
def test_offsets_and_timestamps_stay_after_retention(s, other, warren, options):
    append(s, other, range(60), {**SMALL_SEGMENTS, "max-length-bytes": 6000}, size=200)
    wait_until(lambda: chunks(s, other, b" 59")[0].first_offset > 20, "retention")
    append(s, other, range(60, 63), reader="billing", size=20)
    before, position = chunks(s, other, b" 62"), stored_offset(s, other, "billing")
    s.run("--from", "--definitions-only")
    raise_limit(s, warren)
    s.run("--from", *options)
    after = chunks(s, warren, b" 62", before[-8].first_offset)
    assert [(c.timestamp, c.messages) for c in after] == [(c.timestamp, c.messages) for c in before[-8:]]
    assert stored_offset(s, warren, "billing") == position
    append(s, warren, [63], size=20)
    assert len(messages(s, warren, b" 63", before[-1].first_offset + 1)) == 1


def test_offsets_stay_through_round_trips(s, other, warren):
    def contents(broker, last):
        return messages(s, broker, last), [stored_offset(s, broker, name) for name in ("billing", "audit")]
    for turn, (way, old, new) in enumerate([("--from", other, warren), ("--to", warren, other)] * 2):
        append(s, old, range(10 * turn, 10 * turn + 3), reader="billing", size=4)
        s.run(way, "--prepare")
        append(s, old, range(10 * turn + 3, 10 * turn + 5), reader="audit", size=4)
        last = b"%4d" % (10 * turn + 4)
        before = contents(old, last)
        row = s.run(way, "--cutover")["messages", "log", "copy"]
        assert (row["messages"], row["detail"]) == (2, "0 of them in the pause")
        assert contents(new, last) == before


@pytest.mark.parametrize("way", WAYS)
def test_entries_move_unconverted_and_filters_still_find_them(s, other, warren, way):
    if way == "--to":
        s.run("--from", "--cutover")
    old, new = (other, warren) if way == "--from" else (warren, other)
    rich = encoded(b"rich", id=uuid.uuid4(), subject="s", group_id="g", properties={"u": uuid.uuid4()})
    with client_of(s, old) as client:
        client.create("log")
        client.declare_publisher(0, "log", "till")
        client.publish_entries(0, [(1, simple_entry(rich)), (2, sub_batch([encoded(b"a"), rich], GZIP))])
        client.wait_confirms(2)
        for number, region in enumerate(["emea", "apac", "emea"], 3):
            entry = simple_entry(encoded(b"in %d" % number, properties={"kind": "sale", "region": region}))
            client.publish_entries(0, [(number, string(region) + entry)], version=2)
            client.wait_confirms(1)
    before = messages(s, old, b"in 5")
    assert s.run(way, "--cutover")["messages", "log", "copy"]["messages"] == 6
    assert messages(s, new, b"in 5") == before
    assert {before[3], before[5]} <= set(messages(s, new, b"in 5", properties={"filter.0": "emea"}))
    with client_of(s, new) as client:
        assert way == "--to" or client.query_sequence("till", "log") == (Code.OK, 5)


NESTED = {"timelimit": [None, 30], "stamps": {"tenant": ["a", "b"]}, "task": "jobs.add"}


def append_nested(s, warren):
    s.run("--from", "--definitions-only")
    s.fill(warren, "log", "stream", [0])
    with s.channel(warren) as channel:
        channel.basic_publish("", "log", b"job", pika.BasicProperties(headers=NESTED))


def headers_at(s, broker, offset):
    with s.channel(broker) as channel:
        channel.basic_qos(prefetch_count=1)
        deliveries = channel.consume("log", arguments={"x-stream-offset": offset}, inactivity_timeout=LIMIT_S)
        return next(deliveries)[1].headers


def test_nested_headers_come_back_into_a_new_stream(s, other, warren):
    append_nested(s, warren)
    plan = s.run("--to")
    assert plan["headers", "log", "warning"]["messages"] == 1
    with s.channel(warren) as channel:
        channel.queue_delete("log")
    s.run("--from")
    assert headers_at(s, warren, 1) == NESTED | {"x-stream-offset": 1}


def test_nested_headers_need_the_flag_without_the_stream_plugin(s, warren):
    append_nested(s, warren)
    with s.edited_answers(overview=without_plugin):
        assert s.run("--to", code=65)["headers", "log", "lose"]["messages"] == 1


def test_a_filter_value_that_no_property_has_needs_the_flag_on_the_way_back(s, warren):
    s.run("--from", "--cutover")
    with client_of(s, warren) as client:
        client.create("log")
        client.declare_publisher(0, "log")
        client.write(0, 0, [b"a", b"b"], ["emea", "apac"])
        assert s.run("--to", "--cutover", code=65)["filters", "log", "lose"]["messages"] == 2
    s.run("--to", "--cutover", "--accept-loss")


def test_a_stream_that_warren_has_written_to_needs_the_flag(s, other, warren):
    append(s, other, range(3))
    s.run("--from", "--definitions-only")
    append(s, warren, [9])
    for options in ([], ["--cutover"]):
        assert s.run("--from", *options, code=65)["offsets", "log", "lose"]["messages"] == 3
    s.run("--from", "--accept-loss")
    assert [body[-1:] for _, body in messages(s, warren, b"2")] == [b"9", b"0", b"1", b"2"]


def test_a_stream_that_was_declared_anew_after_the_preparation_is_refused(s, other):
    append(s, other, range(5))
    s.run("--from", "--prepare")
    with client_of(s, other) as client:
        client.delete("log")
    for numbers in (range(2), range(2, 9)):
        append(s, other, numbers)
        report = s.run("--from", "--cutover", code=75)
        assert "not the one" in report["messages", "log", "incomplete"]["detail"]


def test_a_stream_listener_that_cannot_be_reached_needs_the_flag(s, other, warren, box):
    append(s, other, range(3), reader="billing")
    before = [offset for offset, _ in messages(s, other, b"2")]
    options = ["--cutover", "--stream-url", f"rabbitmq-stream://127.0.0.1:{box.spare_port()}"]
    assert ("protocol", "log", "lose") in s.run("--from", *options, code=65)
    s.run("--from", *options, "--accept-loss")
    assert offsets_by_amqp(s, warren, 3) == before


def offsets_by_amqp(s, broker, count):
    with s.channel(broker) as channel:
        channel.basic_qos(prefetch_count=100)
        read = channel.consume("log", arguments={"x-stream-offset": "first"}, inactivity_timeout=LIMIT_S)
        return [properties.headers["x-stream-offset"] for _, properties, _ in itertools.islice(read, count)]


@pytest.mark.long
def test_without_the_stream_plugin_offsets_stay_and_the_way_back_names_its_losses(s, other, warren):
    append(s, other, range(3), reader="billing")
    with s.edited_answers(overview=without_plugin):
        s.run("--from", "--cutover")
        s.fill(warren, "log", "stream", [3])
        s.run("--to", "--cutover")
        s.fill(other, "log", "stream", [4])
        s.run("--from", "--cutover")
        assert offsets_by_amqp(s, warren, 5) == [0, 2, 3, 4, 5]
        append(s, warren, [5, 6], reader="audit")
        plan = s.run("--to", "--cutover", code=65)
        assert [plan[kind, "log", "lose"]["messages"] for kind in ("offsets", "stored_offsets")] == [1, 1]


@pytest.mark.parametrize("options", [(), ("--cutover",)], ids=["plain", "cutover"])
def test_a_copy_that_outgrows_the_same_limit_needs_the_flag(s, other, warren, options):
    """Small chunks take more space in Warren."""
    append(s, other, range(150), {**SMALL_SEGMENTS, "max-length-bytes": 24000}, size=50)
    before = messages(s, other, b" 149")
    assert before[0][0] == 0
    assert s.run("--from", *options, code=75)["limit", "log", "lose"]["messages"] > 0
    assert s.served(other, ["amqp"])
    assert "--accept-loss" in s.call("--from", *options, "--dry-run").stderr
    raise_limit(s, warren)
    warren.ctl("n1", "delete_queue", "-p", s.vhost, "log")
    s.run("--from", *options)
    assert messages(s, warren, b" 149") == before


@pytest.mark.long
def test_a_converted_copy_that_outgrows_the_same_limit_needs_the_flag(s, other):
    with client_of(s, other) as client:
        client.create("log", {**SMALL_SEGMENTS, "max-length-bytes": 24000})
        client.declare_publisher(0, "log")
        for first in range(0, 1000, 100):
            client.write(0, first, [b"%d" % number for number in range(first, first + 100)])
    with s.edited_answers(overview=without_plugin):
        for _ in range(2):
            assert s.run("--from", "--cutover", code=75)["limit", "log", "lose"]["messages"] > 0
        s.run("--from", "--cutover", "--accept-loss")


@pytest.mark.parametrize("limit", [{"max-length-bytes": 10_000}, {"max-age": "1h"}])
def test_shorter_retention_in_rabbitmq_needs_the_flag(s, other, warren, limit):
    append(s, other, range(3))
    s.run("--from", "--cutover")
    append(s, warren, range(3, 5))
    put(other, "policies", s.vhost, "short", pattern="log", definition=limit)
    assert s.run("--to", "--cutover", code=65)["limit", "log", "lose"]["messages"] == 2
    s.run("--to", "--cutover", "--accept-loss")


def test_shorter_retention_in_warren_needs_the_flag(s, other, warren):
    append(s, other, range(3))
    put(warren, "vhosts", s.vhost)
    put(warren, "policies", s.vhost, "short", pattern="log", definition={"max-length-bytes": 10_000})
    assert s.run("--from", "--cutover", code=65)["limit", "log", "lose"]["messages"] == 3


@pytest.mark.parametrize("way", ["--from", pytest.param("--to", marks=pytest.mark.long)])
def test_a_copy_that_is_killed_goes_on_without_duplicates(s, other, warren, way):
    if way == "--to":
        s.run("--from", "--cutover")
    old, new = (other, warren) if way == "--from" else (warren, other)
    append(s, old, range(30), reader="billing", size=100_000)
    before, calls = messages(s, old, b" 29"), itertools.count()
    # The way back reads the stream twice, in five batches, before it begins to copy.
    verb, due = (b"restore_write", 2) if way == "--from" else (b"unload_chunks", 12)
    assert s.interrupt(lambda data: verb in data and next(calls) == due, kill, way, "--cutover")
    s.run(way, "--cutover")
    assert messages(s, new, b" 29") == before


@pytest.mark.alone
@pytest.mark.unsampled
def test_the_pause_with_a_stream_of_1_gb_and_12_idle_partitions(s, other, warren):
    with client_of(s, other) as client:
        partitions = [f"orders-{number}" for number in range(12)]
        assert client.create_super_stream("orders", partitions, list(map(str, range(12)))) == Code.OK
    for way, old in (("--from", other), ("--to", warren)):
        with client_of(s, old) as client:
            client.create("log")
            client.declare_publisher(0, "log")
            for number in range(2000):
                client.publish_entries(0, [(number * 500 + i, ONE_KB) for i in range(500)])
                client.wait_confirms(500)
        expected = s.run(way, "--cutover", "--dry-run")["cutover", s.vhost, "pause"]["detail"]
        start = time.monotonic()
        report = s.run(way, "--cutover")
        assert report["messages", "log", "copy"]["messages"] == 1_000_000
        print(f"{way}: the command took {time.monotonic() - start:.1f} s, and expected a pause of {expected}")
        pause_s = float(re.search(r"([\d.]+) s", report["cutover", s.vhost, "open"]["detail"])[1])
        report_time(f"the pause of a cutover {way} with 13 streams", pause_s, 5)
