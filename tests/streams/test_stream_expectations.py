"""What stream clients rely on. The closing, chunks and redeclarations are those of RabbitMQ 4.3.6."""
import struct

import pika
import pytest

import amqp10
from stream_client import Close, Code, Key, frame, simple_entry
from stream_files import start
from stream_testing import connect, new_stream


@pytest.mark.parametrize("cause", ["stop", "close_all_connections"])
def test_the_node_closes_a_connection_without_a_close_command(single, cause):
    with connect(single) as client:
        new_stream(client)
        if cause == "stop":
            single.do("stop", "n1")
            start(single, "n1")
        else:
            single.ctl("n1", cause, "enough")
        with pytest.raises(ConnectionError):
            client.wait(Close)


def test_two_publishers_of_a_connection_are_stored_in_the_order_of_sending(single):
    with connect(single) as client:
        stream = new_stream(client)
        assert client.declare_publisher(1, stream, "named") == Code.OK
        client.write(0, 0, [b"first"])
        bodies = [b"%d" % n for n in range(40)]
        client.send_bytes(b"".join(
            frame(Key.PUBLISH, struct.pack(">BIQ", n % 2, 1, n) + simple_entry(amqp10.message(body)))
            for n, body in enumerate(bodies)))
        client.wait_confirms(len(bodies))
        assert client.subscribe(0, stream, "first") == Code.OK
        assert [body for _, body in client.read(41)] == [b"first", *bodies]


def test_last_starts_near_the_end_of_one_large_frame(single):
    with connect(single) as client:
        stream = new_stream(client)
        client.write(0, 0, [b"%d" % n for n in range(1000)])
        assert client.subscribe(0, stream, "last") == Code.OK
        assert [offset for offset, _ in client.read(8)] == list(range(992, 1000))


def test_a_large_frame_becomes_several_chunks(single):
    with connect(single) as client:
        stream = new_stream(client)
        client.write(0, 0, [b"x"] * 10000)
        assert client.subscribe(0, stream, "first") == Code.OK
        sizes = []
        while sum(sizes) < 10000:
            sizes.append(len(client.next_chunk().messages))
        assert max(sizes) <= 4096


@pytest.mark.parametrize("first, same, other",
                         [("24h", "1D", "2D"), ("1M", "30D", "31D"), ("60s", "01m", "1h")])
def test_ages_are_compared_by_value(single, first, same, other):
    for age in (first, same):
        single.declare("n1", first, {"x-queue-type": "stream", "x-max-age": age})
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="inequivalent arg 'x-max-age'"):
        single.declare("n1", first, {"x-queue-type": "stream", "x-max-age": other})
    with connect(single) as client:
        codes = [client.create(f"native-{first}", {"max-age": age}) for age in (first, same, other)]
    assert codes == [Code.OK, Code.STREAM_EXISTS, Code.PRECONDITION_FAILED]


def test_stored_offsets_are_kept_and_one_beyond_the_limit_is_refused_in_the_log(single):
    with connect(single) as client:
        stream = new_stream(client, {"stream-max-segment-size-bytes": 500000})
        for number in range(65537):
            client.store_offset(f"r{number}", stream, number)
        for number in range(3):
            client.write(0, number, [bytes(600000)])
        assert client.query_offset("r0", stream) == (Code.OK, 0)
        assert client.query_offset("r65535", stream) == (Code.OK, 65535)
        assert client.query_offset("r65536", stream)[0] == Code.NO_OFFSET
    single.await_log("n1", "has reached the limit of 65536 references")
