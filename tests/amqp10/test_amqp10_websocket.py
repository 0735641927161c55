"""AMQP 1.0 over WebSocket (docs/reference/websocket.md)."""
import io
from pathlib import Path

import pytest

import amqp10
from amqp10_client import Client, Management, condition, split
from certificates import Identity
from lone_node import Node
from stomp_raw import WebSocket
from waiting import LIMIT_S
from warren import Cluster, top

AMQP = {"Sec-WebSocket-Protocol": "binary, amqp"}


class Carried(io.RawIOBase):
    """A WebSocket in the place of a client's socket."""

    def __init__(self, link):
        self.link, self.rest, self.sendall = link, b"", link.write

    def makefile(self, _):
        return io.BufferedReader(self)

    def readable(self):
        return True

    def readinto(self, to):
        self.rest = self.rest or self.link.read()
        count = min(len(to), len(self.rest))
        to[:count], self.rest = self.rest[:count], self.rest[count:]
        return count

    def close(self):
        self.link.socket.close()


@pytest.mark.long
def test_rhea_works_in_a_browser(tmp_path):
    from browser import Browser  # Only the long tests have Selenium.
    script = """
        const [url, done] = arguments, rhea = require("rhea");
        const details = rhea.websocket_connect(WebSocket)(url, ["amqp"]);
        const connection = rhea.connect({connection_details: details, username: "guest", password: "guest"});
        connection.open_receiver("/queues/browser").on("message", ({message}) => done(message.body));
        connection.open_sender("/queues/browser")
            .once("sendable", ({sender}) => sender.send({body: "grüße"}));"""
    with Cluster(1, env={"WARREN_PROTOCOLS": "web_amqp"}) as node:
        node.declare("n1", "browser")
        # Any page will do that has no security policy.
        driver = Browser(node.port("n1", "prometheus"), tmp_path, "/metrics").driver
        try:
            driver.set_script_timeout(LIMIT_S)
            library = Path(top, "tests/node_modules/rhea/dist/rhea.js").read_text()
            url = f"ws://127.0.0.1:{node.port('n1', 'web_amqp')}/ws"
            assert driver.execute_async_script(f"var require;\n{library}\n;{script}", url) == "grüße"
        finally:
            driver.quit()


def test_tls_the_origin_and_the_subprotocol(box, tmp_path):
    authority, port = Identity(tmp_path, "authority"), box.spare_port()
    conf = (f"web_amqp.ssl.ip = 127.0.0.1\nweb_amqp.ssl.port = {port}\n"
            "web_amqp.allow_origins.1 = https://app.example\n")

    def upgrade(headers):
        return WebSocket(port, headers=headers, tls=authority.client_context())

    with Node(box, conf + authority.issue("server").options("web_amqp.ssl")) as node:
        node.start()
        assert upgrade({}).status == 400
        assert upgrade(AMQP | {"Origin": "https://other.example"}).status == 403
        link = upgrade(AMQP | {"Origin": "https://app.example"})
        assert link.headers["Sec-WebSocket-Protocol"] == "amqp"
        with Client(Carried(link)).open().begin() as c:
            assert Management(c)("PUT", "/queues/q", {}).status == 201
            message = amqp10.message(bytes(range(256)) * 2000)
            assert c.publish(c.sender("/queues/q"), message).name == "accepted"
            c.flow(c.receiver("/queues/q"), 0, 1)
            assert split(c.receive().message)[2] == message
            rows = node.ctl("list_connections", "protocol", "ssl", "--no-table-headers").stdout
            assert rows.split() == ["Web", "AMQP", "1-0", "true"]
            c.socket.sendall(bytes(8))
            assert condition(c.expect("close")) == "amqp:connection:framing-error"


def test_no_port_is_open_by_default(box):
    with Node(box).start() as node:
        assert "web-amqp" not in node.ctl("listeners").stdout
