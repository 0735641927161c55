"""What the former owner of an exchange link sends late cannot touch what its successor uses.

A proxy holds back all that one connection sends from a chosen request on, as a paused node or a broken
network would. FEDERATION_PEER adds a running RabbitMQ as the upstream, as in test_link_owners.py.
"""
import os
import re
import socket
import struct
import threading

import pytest

from federation import Site
from http_api import path
from outside_broker import OutsideBroker
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
UPSTREAMS = ["own"] + ["outside"] * ("FEDERATION_PEER" in os.environ)
METHODS = {"exchange.delete": (40, 20), "exchange.bind": (40, 30), "exchange.unbind": (40, 40),
           "queue.bind": (50, 20), "queue.delete": (50, 40)}


class Proxy:
    """After `hold(method)`, the first write of a link with that method waits for `release`."""

    def __init__(self, port):
        self.port, self.listener = port, socket.create_server(("127.0.0.1", 0))
        self.method = self.held = None
        self.is_released, self.is_answered = threading.Event(), threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with self.listener:
            while True:
                try:
                    link, _ = self.listener.accept()
                except OSError:
                    if self.port:
                        raise
                    return
                threading.Thread(target=self.serve, args=(link,), daemon=True).start()

    def answer(self, broker, link):
        try:
            while data := broker.recv(65536):
                if link is self.held and self.is_released.is_set() and data[0] == 1:
                    self.is_answered.set()
                elif link is not self.held:
                    link.sendall(data)
        except OSError:
            pass  # The link has closed its side.

    def serve(self, link):
        port = self.port
        if not port:
            return link.close()
        with link, socket.create_connection(("127.0.0.1", port)) as broker:
            threading.Thread(target=self.answer, args=(broker, link), daemon=True).start()
            try:
                while data := link.recv(65536):
                    if self.method and self.method.search(data):
                        self.method, self.held = None, link
                        link.shutdown(socket.SHUT_RDWR)  # Only the link gives this connection up.
                        self.is_released.wait()
                        broker.sendall(data)
                        self.is_answered.wait(60)
                        break
                    broker.sendall(data)
                broker.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # Either side has reset the connection.

    def hold(self, method):
        method_id = re.escape(struct.pack(">HH", *METHODS[method]))
        self.method = re.compile(b"\x01\x00\x02.{4}" + method_id, re.DOTALL)

    def await_held(self):
        wait_until(lambda: self.held, "the request that is to be held")

    def release(self):
        self.is_released.set()
        wait_until(self.is_answered.is_set, "the answer to the late request")

    def close(self):
        self.port = None
        self.is_released.set()
        self.listener.shutdown(socket.SHUT_RDWR)  # This ends the wait in accept.


@pytest.fixture(scope="module")
def downstream():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module", params=UPSTREAMS)
def upstream(request, downstream):
    return downstream if request.param == "own" else OutsideBroker("FEDERATION_PEER", "federation-links")


class Pair:
    """The exchange "x" of `down` is federated from `up`, and its queue "q" is bound with the key "k"."""

    def __init__(self, up, down, uri, **keys):
        self.up, self.down = up, down
        down.exchange("x")
        down.queue("q", "x", "k")
        down.upstream("u", uri, **keys)
        down.policy("^x$")
        self.await_link()

    def await_link(self, after=0):
        [self.link] = self.down.await_links(1,
                                            check=lambda k: k["status"] == "running" and k["epoch"] > after)

    def restart(self):
        self.down.delete("federation-links", "vhost", self.down.vhost, self.link["id"], self.link["node"],
                         "restart")

    def move_on(self):
        """Lets the link reconnect, and restarts it. Of two names in turn, it would have the late one."""
        [self.link] = self.down.await_links(1, check=lambda k: k["status"] == "running" and "last_error" in k)
        self.restart()
        self.await_link(self.link["epoch"])

    def check_flow(self, *more_keys):
        """Messages arrive, and the upstream has one exchange with just the downstream's bindings."""
        assert len(self.up.names("queues")) == 1
        for key in ("k", *more_keys):
            self.up.publish("x", key, key.encode())
            assert self.down.bodies("q", key.encode()) == [key.encode()]
        self.up.await_keys("x", "k", *more_keys)


@pytest.fixture
def pair(request, upstream, downstream):
    name = "links-" + re.sub(r"\W", "", request.node.name)[-40:]
    up, down, proxy = Site(upstream, name + "-up"), Site(downstream, name), Proxy(upstream.port("n1"))
    uri = up.uri().replace(f":{proxy.port}/", f":{proxy.listener.getsockname()[1]}/")
    made = Pair(up, down, uri + "?heartbeat=0", **getattr(request, "param", {}))
    made.proxy = proxy
    yield made
    for site in (down, up):
        site.api.request("DELETE", path("vhosts", site.vhost))
    proxy.close()


def bind(site, key):
    site.api.expect(201, "POST", path("bindings", site.vhost, "e", "x", "q", "q"), {"routing_key": key})


@pytest.mark.parametrize("method", ["exchange.delete", "queue.bind", "exchange.bind"])
def test_a_late_step_of_an_earlier_connection_loses_no_message(pair, method):
    pair.proxy.hold(method)
    pair.restart()
    pair.proxy.await_held()
    pair.move_on()
    pair.proxy.release()
    assert len(pair.up.intermediates()) == 1
    pair.check_flow()


def test_a_late_unbind_does_not_remove_a_later_binding(pair):
    bind(pair.down, "again")
    pair.up.await_keys("x", "k", "again")
    pair.proxy.hold("exchange.unbind")
    pair.down.delete("bindings", pair.down.vhost, "e", "x", "q", "q", "again")
    pair.proxy.await_held()
    bind(pair.down, "again")
    pair.move_on()
    pair.proxy.release()
    assert len(pair.up.forwarded_bindings("x")) == 2
    pair.check_flow("again")


@pytest.mark.parametrize("pair", [{"queue_type": "classic"}, {"queue_type": "quorum"}], indirect=True)
def test_a_late_deletion_of_the_buffer_spares_that_of_a_later_link(pair):
    pair.proxy.hold("queue.delete")
    pair.down.delete("policies", pair.down.vhost, "federate")
    pair.proxy.await_held()
    wait_until(lambda: pair.up.names("queues") + pair.up.names("exchanges") == [],
               "the next attempt to clean up")
    pair.down.policy("^x$")
    pair.await_link()
    pair.proxy.release()
    pair.check_flow()


@pytest.mark.parametrize("pair", [{"resource_cleanup_mode": "never"}], indirect=True)
def test_a_later_link_removes_the_bindings_that_were_kept_with_the_buffer(pair):
    bind(pair.down, "stale")
    pair.up.await_keys("x", "k", "stale")
    [buffer], [first] = pair.up.names("queues"), pair.up.intermediates()
    pair.down.delete("policies", pair.down.vhost, "federate")
    wait_until(lambda: [b["destination"] for b in pair.up.api.get(path("bindings", pair.up.vhost))
                        if b["source"] == first] == [buffer + " A"], "the link to be retired")
    pair.down.delete("bindings", pair.down.vhost, "e", "x", "q", "q", "stale")
    pair.up.publish("x", "k", b"kept")
    pair.down.policy("^x$")
    assert pair.down.bodies("q", b"kept") == [b"kept"]
    pair.check_flow()
    assert len(pair.up.intermediates()) == 1
