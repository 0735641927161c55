"""Keys of RabbitMQ that narrow what clients and links may do. The expected answers are RabbitMQ 4.3's."""
import base64
import http.client
import json
import socket

import pika
import pytest

from certificates import Identity
from lone_node import Node
from waiting import wait_until

LOGIN = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
HEADERS = {"Strict-Transport-Security": ("hsts.policy", "max-age=60"),
           "X-Frame-Options": ("headers.frame_options", "DENY"),
           "Referrer-Policy": ("headers.referrer_policy", "no-referrer"),
           "X-XSS-Protection": ("headers.xss_protection", "1")}


def http_node(box, conf, **more):
    port = box.spare_port()
    return Node(box, f"management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {port}\n{conf}", **more), port


def get(port, path):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    connection.request("GET", path, headers=LOGIN)
    return connection.getresponse()


def test_browsers_get_the_configured_headers_and_session_timeout(box):
    conf = "".join(f"management.{key} = {value}\n" for key, value in HEADERS.values())
    node, port = http_node(box, conf + "management.login_session_timeout = 30\n"
                           "management.csp.policy = form-action https:\n")
    with node.start():
        for path in ("/", "/api/whoami"):
            answer = get(port, path)
            assert {name: answer.headers[name] for name in HEADERS} == {
                name: value for name, (_, value) in HEADERS.items()}
            own, configured = answer.headers["Content-Security-Policy"].split(", ")
            assert "default-src 'self'" in own and configured == "form-action https:"
        assert json.load(answer)["login_session_timeout"] == 30


def test_an_idle_http_connection_gives_way_at_the_configured_limit(box):
    node, port = http_node(box, "management.tcp.max_connections = 1\n")
    with node.start(), socket.create_connection(("127.0.0.1", port), timeout=20) as idle:
        assert get(port, "/api/whoami").status == 200
        try:
            assert idle.recv(1) == b""
        except ConnectionResetError:
            pass


def test_a_transaction_has_at_most_the_configured_publishes(box):
    with Node(box, "channel_tx_message_max = 2\n").start() as node, node.connect() as connection:
        channel = connection.channel()
        channel.tx_select()
        for count in (2, 2):
            for _ in range(count):
                channel.basic_publish("", "q", b"")
            channel.tx_commit()
        with pytest.raises(pika.exceptions.ChannelClosedByBroker) as closed:
            for _ in range(3):
                channel.basic_publish("", "q", b"")
            channel.tx_commit()
        assert closed.value.args == (
            406, "PRECONDITION_FAILED - transaction has reached the maximum of 2 uncommitted publishes")


def test_upstreams_are_limited(box):
    with Node(box, "runtime_parameters.limits.federation-upstream = 1\n").start() as node:
        done = [node.ctl("set_parameter", "federation-upstream", name, '{"uri": "amqp://"}', check=False)
                for name in "aba"]
        assert [d.returncode == 0 for d in done] == [True, False, True]


@pytest.mark.parametrize("client, protocol", [("amqp_client", "amqp091"), ("amqp10_client", "amqp10")])
def test_a_link_uses_the_configured_tls_version_unless_its_uri_names_one(box, tmp_path, client, protocol):
    authority, port = Identity(tmp_path, "authority"), box.spare_port()
    conf = (f"listeners.ssl.1 = 127.0.0.1:{port}\nssl_options.versions.1 = tlsv1.2\n"
            f"{client}.ssl_options.versions.1 = tlsv1.3\n" + authority.issue("server").options("ssl_options"))
    with Node(box, conf).start() as node:
        with node.connect() as connection:
            connection.channel().queue_declare("to", durable=True)
        uri = f"amqps://guest:guest@127.0.0.1:{port}?verify=verify_none"
        target = {"dest-queue": "to"} if protocol == "amqp091" else {"dest-address": "/queues/to"}
        for name, query in (("default", ""), ("own", "&versions=tlsv1.2")):
            shovel = {"src-uri": "amqp://", "src-queue": name, "dest-protocol": protocol,
                      "dest-uri": uri + query, **target}
            assert node.ctl("set_parameter", "shovel", name, json.dumps(shovel)).returncode == 0

        def states():
            rows = json.loads(node.ctl("shovel_status", "--formatter", "json").stdout)
            return {row["name"]: (row["state"], "TLS" in str(row)) for row in rows}

        wait_until(lambda: states().get("own") == ("running", False), "one shovel to run")
        wait_until(lambda: states()["default"][1], "the other to fail its handshake")
        assert states()["default"][0] != "running"
