"""A broker can cancel the consumer of a shovel although the stream stays, as when it loses a replica."""
import contextlib
import socket
import struct
import threading

import pytest

from federation import EVERYTHING
from http_api import path
from shovels import ShovelSite
from stream_ids import NodeWithoutStreamIds
from waiting import wait_until
from warren import Cluster

CANCEL = struct.pack(">BHIHHBBB", 1, 1, 6, 60, 30, 0, 1, 0xCE)  # basic.cancel on channel 1.
QOS = struct.pack(">BHIHH", 1, 1, 11, 60, 10)  # Without its arguments and its end.
QOS_OK = struct.pack(">BHIHHB", 1, 1, 4, 60, 11, 0xCE)
OLD = [b"0", b"1", b"2"]


class Relay:
    """Passes AMQP 0-9-1 on to a broker, and can add a cancellation between two of its frames."""

    def __init__(self, port):
        self.broker_port, self.listener = port, socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.links, self.lock = [], threading.Lock()
        self.pings, self.is_pinged = 0, False
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                link, _ = self.listener.accept()
                self.links.append(link)
                threading.Thread(target=self.serve, args=(link,), daemon=True).start()

    def serve(self, link):
        with contextlib.suppress(OSError), link, socket.create_connection(
                ("127.0.0.1", self.broker_port)) as broker:
            threading.Thread(target=self.answer, args=(broker, link), daemon=True).start()
            while data := link.recv(65536):
                if link is self.links[0] and QOS in data:
                    # Any other basic.qos has a basic.consume behind it.
                    self.is_pinged = data[:-8].endswith(QOS)
                broker.sendall(data)
            broker.shutdown(socket.SHUT_RDWR)

    def answer(self, broker, link):
        with contextlib.suppress(OSError), broker.makefile("rb") as frames:
            while len(head := frames.read(7)) == 7:
                frame = head + frames.read(int.from_bytes(head[3:], "big") + 1)
                with self.lock:
                    # The shovel's reply to this frame can change is_pinged, so it is counted first.
                    self.pings += frame == QOS_OK and link is self.links[0] and self.is_pinged
                    link.sendall(frame)

    def cancel_first(self):
        with self.lock:
            self.links[0].sendall(CANCEL)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def moved_around_a_cancellation(cluster, start, source_cluster=None):
    site = ShovelSite(cluster, "v")
    source = ShovelSite(source_cluster, "v") if source_cluster else site
    source.queue("in", kind="stream")
    for body in OLD:
        source.publish("", "in", body)
    with contextlib.closing(Relay(source.broker.port("n1", "amqp"))) as relay:
        site.shovel("s", src_uri=f"amqp://guest:guest@127.0.0.1:{relay.port}/v", src_queue="in",
                    src_predeclared=True, src_consumer_args={"x-stream-offset": start},
                    dest_uri=site.local, dest_queue="out")
        site.await_shovel("s")
        source.publish("", "in", b"3")
        site.await_shovel("s", lambda row: row.get("next_offset") == 4)
        relay.cancel_first()
        wait_until(lambda: relay.links[0].fileno() < 0, "the end of the cancelled connection")
        source.publish("", "in", b"last")
        return site.bodies("out", b"last")


@pytest.mark.parametrize("start, expected", [("next", []), (2, OLD[2:])])
def test_it_delivers_nothing_from_before_its_start(start, expected):
    with Cluster(1) as cluster:
        assert moved_around_a_cancellation(cluster, start) == [*expected, b"3", b"last"]


@pytest.mark.long
def test_a_new_stream_without_an_id_is_recognised():
    with Cluster(1) as cluster, NodeWithoutStreamIds() as source:
        assert moved_around_a_cancellation(cluster, "first", source) == [*OLD, b"3", b"last"]


@pytest.mark.long
@pytest.mark.parametrize("connections", [1, 2])
def test_a_stream_without_an_id_is_recognised_after_retention_has_removed_its_start(connections):
    bodies = [b"%d" % i * 1000 for i in range(60)]
    with Cluster(1) as cluster, NodeWithoutStreamIds() as far:
        site, source = ShovelSite(cluster, "v"), ShovelSite(far, "v")
        source.put(path("users", "reader"), {"password": "secret", "tags": ""})
        source.put(path("permissions", "v", "reader"), EVERYTHING)
        source.put(path("user-limits", "reader", "max-connections"), {"value": connections})
        source.queue("in", kind="stream", max_length_bytes=30000, stream_max_segment_size_bytes=5000)
        with contextlib.closing(Relay(far.port("n1", "amqp"))) as relay:
            site.shovel("s", src_uri=f"amqp://reader:secret@127.0.0.1:{relay.port}/v", src_queue="in",
                        src_predeclared=True, src_consumer_args={"x-stream-offset": "first"},
                        dest_uri=site.local, dest_queue="out")
            for count, body in enumerate(bodies, 1):
                source.publish("", "in", body)
                site.await_shovel("s", lambda row: row.get("next_offset") == count)
            with relay.lock:
                relay.pings = 0
            wait_until(lambda: relay.pings > 0, "the end of the next survey", 300)
            relay.cancel_first()
            wait_until(lambda: relay.links[0].fileno() < 0, "the end of the cancelled connection")
            source.publish("", "in", b"last")
            assert site.bodies("out", b"last") == [*bodies, b"last"]
