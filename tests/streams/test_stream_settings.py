"""The `stream.` configuration keys, TLS and the limits of one connection."""
import contextlib
import random
import struct

import pytest

from certificates import Identity
from lone_node import Node
from stream_client import GZIP, Close, Code, Key, PublishError, StreamClient, frame, string, sub_batch
from stream_testing import PATIENCE_S, new_stream


@contextlib.contextmanager
def running(box, conf):
    port = box.spare_port()
    with Node(box, f"stream.listeners.tcp.1 = 127.0.0.1:{port}\n{conf}") as node:
        node.start()
        yield node, port


def test_each_listener_advertises_its_own_address_and_tls_delivers_chunks(box):
    authority = Identity(box.directory, "authority")
    tls_port = box.spare_port()
    conf = (f"stream.listeners.ssl.1 = 127.0.0.1:{tls_port}\n"
            "stream.advertised_host = plain.example\nstream.advertised_port = 1234\n"
            "stream.advertised_tls_host = secure.example\n")
    conf += authority.issue("server").options("ssl_options")
    with (running(box, conf) as (_, port), StreamClient(port) as plain,
          StreamClient(tls_port, tls=authority.client_context()) as secure):
        stream = new_stream(secure)
        for client, host, advertised_port in ((plain, "plain.example", 1234),
                                              (secure, "secure.example", tls_port)):
            assert client.advertised == {"advertised_host": host, "advertised_port": str(advertised_port)}
            assert client.metadata(stream)[stream].leader == (host, advertised_port)
        bodies = [random.Random(n).randbytes(500_000) for n in range(20)]
        for number, body in enumerate(bodies):
            secure.write(0, number, [body])
        for client in (plain, secure):
            client.subscribe(0, stream)
            assert client.read(len(bodies)) == list(enumerate(bodies))


def test_the_configured_limits_apply(box):
    conf = ("stream.frame_max = 20000\nstream.heartbeat = 7\nstream.max_connections = 2\n"
            "stream.initial_credits = 10\nstream.credits_required_for_unblocking = 5\n"
            "stream.max_super_stream_partitions = 2\nstream.max_uncompressed_sub_entry_batch_size = 100\n")
    with (running(box, conf) as (_, port), StreamClient(port) as client,
          StreamClient(port, login=False) as second):
        second.peer_properties()
        second.sasl_handshake()
        second.authenticate()
        assert second.tune(frame_max=0) == (20000, 7)
        assert second.open() == Code.OK
        with pytest.raises(AssertionError, match="VHOST_ACCESS"):
            StreamClient(port)
        second.send_bytes(struct.pack(">I", 20001))
        assert second.wait(Close).code == Code.FRAME_TOO_LARGE

        new_stream(client)
        for first in range(0, 700, 7):
            client.publish(0, first, [b"m"] * 7)
        assert client.wait_confirms(700) == list(range(700))
        client.publish_entries(0, [(1, sub_batch([bytes(100)], GZIP))])
        assert client.wait(PublishError).errors == [(1, Code.PRECONDITION_FAILED)]
        assert client.create_super_stream("s", ["a", "b", "c"], ["a", "b", "c"]) == Code.PRECONDITION_FAILED


def test_a_client_that_never_reads_is_no_longer_read(box):
    with running(box, "") as (_, port), StreamClient(port, timeout=PATIENCE_S) as deaf:
        deaf.timeout = 3
        requests = frame(Key.COMMAND_VERSIONS, struct.pack(">II", 1, 0)) * 10000
        with pytest.raises(TimeoutError):
            for _ in range(1000):
                deaf.send_bytes(requests)
        with StreamClient(port, timeout=PATIENCE_S) as other:
            assert other.request(Key.DELETE, string("missing")).code() == Code.NO_STREAM
