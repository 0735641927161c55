"""Compression and the login over HTTP (docs/reference/websocket.md), and large output through WebSocket."""
import base64
import os
import zlib

import pytest

from stomp_raw import BINARY, COMPRESSED, CONTINUATION, PING, PONG, TEXT, Client, WebSocket
from turns import no_stall
from warren import Cluster

DEFLATE = {"Sec-WebSocket-Extensions": "permessage-deflate; client_max_window_bits"}
AGREED = "permessage-deflate; server_no_context_takeover; client_no_context_takeover"
MESSAGE_MAX = 300_000_000


@pytest.fixture(scope="module")
def node():
    conf = (f"web_stomp.ws_opts.max_frame_size = {MESSAGE_MAX}\nweb_stomp.use_http_auth = true\n"
            "web_mqtt.ws_opts.compress = false\n")
    with Cluster(1, conf=conf, env={"WARREN_PROTOCOLS": "web_stomp web_mqtt"}) as cluster:
        yield cluster


@pytest.fixture
def port(node):
    return node.port("n1", "web_stomp")


def deflate(data, times=1):
    """A full flush ends a block that does not refer back, so the block can be repeated."""
    packer = zlib.compressobj(wbits=-15)
    return ((packer.compress(data) + packer.flush(zlib.Z_FULL_FLUSH)) * times)[:-4]


@pytest.mark.parametrize("offer, answer", [
    ("permessage-deflate", AGREED),
    ("x-webkit-deflate-frame, permessage-deflate; server_no_context_takeover", AGREED),
    ('permessage-deflate; server_max_window_bits="10"; client_max_window_bits=9',
     AGREED + "; server_max_window_bits=10"),
    ("permessage-deflate; server_max_window_bits=7, permessage-deflate", AGREED),
    ("permessage-deflate; server_max_window_bits", None),
    ("permessage-deflate; client_max_window_bits; client_max_window_bits", None),
    ("permessage-deflate; level=9", None),
])
def test_the_first_valid_offer_is_accepted(port, offer, answer):
    with Client(WebSocket(port, headers={"Sec-WebSocket-Extensions": offer})) as client:
        assert client.link.headers.get("Sec-WebSocket-Extensions") == answer
        client.connect().call("SUBSCRIBE", destination="/topic/offer", id=1)
        client.send("SEND", b"a" * 1000, destination="/topic/offer")
        assert client.expect("MESSAGE").body == b"a" * 1000
        assert bool(client.link.compressed_sizes) == (answer == AGREED)


def test_compression_can_be_turned_off(node):
    link = WebSocket(node.port("n1", "web_mqtt"), headers={"Sec-WebSocket-Protocol": "mqtt", **DEFLATE})
    with Client(link):
        assert link.status == 101 and "Sec-WebSocket-Extensions" not in link.headers
        link.write(deflate(b"x"), BINARY | COMPRESSED)
        assert (link.read(), link.close_status) == (b"", 1002)


def test_compressed_messages_may_be_cut_anywhere_and_mixed_with_others(port):
    with Client(WebSocket(port, headers=DEFLATE)).connect() as client:
        client.call("SUBSCRIBE", destination="/topic/cut", id=1)
        link, bodies = client.link, ["é".encode() * 500, b"final", os.urandom(5000).replace(b"\0", b"x")]
        frames = [client.encode("SEND", body, destination="/topic/cut") for body in bodies]
        packed = deflate(frames[0])
        for at in range(len(packed)):
            link.write(packed[at:at + 1], CONTINUATION if at else TEXT | COMPRESSED, is_final=False)
            if at == len(packed) // 2:  # The SEND is not whole yet, so no MESSAGE can precede the answer.
                link.write(b"between", PING)
                assert link.message() == (PONG, b"between")
        link.write(b"", CONTINUATION)
        link.write(zlib.compress(frames[1], wbits=-15) + b"\0", TEXT | COMPRESSED)  # RFC 7692, 7.2.3.4.
        link.write(frames[2])
        assert [client.expect("MESSAGE").body for _ in bodies] == bodies
        assert 0 < link.compressed_sizes[0] < 300


@pytest.mark.parametrize("frames, status", [
    ([(b"\xff\xff\xff", BINARY | COMPRESSED, True)], 1002),
    ([(deflate(b"\xc3"), TEXT | COMPRESSED, True)], 1007),
    ([(b"", PING | COMPRESSED, True)], 1002),
    ([(b"", BINARY | COMPRESSED, False), (b"", CONTINUATION | COMPRESSED, True)], 1002),
])
def test_a_bad_compressed_frame_closes_with_its_status(port, frames, status):
    with Client(WebSocket(port, headers=DEFLATE)) as client:
        for frame in frames:
            client.link.write(*frame)
        assert (client.read(), client.link.close_status) == (None, status)


def test_a_small_message_cannot_expand_beyond_the_limits(node, port):
    with no_stall(node), Client(WebSocket(port, headers=DEFLATE)) as client:
        client.link.write(deflate(b"a" * 1_000_000, 200), BINARY | COMPRESSED)
        assert client.error().headers["message"] == "Frame too large"
    # Heartbeats are no frame, so only the limit on messages ends them. Without slices, it is one turn.
    with no_stall(node), Client(WebSocket(port, headers=DEFLATE)).connect() as client:
        client.link.write(deflate(b"\n" * 1_000_000, MESSAGE_MAX // 1_000_000 + 1), BINARY | COMPRESSED)
        assert (client.read(), client.link.close_status) == (None, 1009)


def test_input_that_expands_waits_for_the_protocol_and_loses_nothing(node, port):
    count, body = 40, b"b" * 500_000
    with Client(WebSocket(port, headers=DEFLATE)).connect() as client:
        frame = client.encode("SEND", body, destination="/queue/expanded", persistent="true")
        client.link.write(deflate(frame, count), BINARY | COMPRESSED)
        client.call("SUBSCRIBE", destination="/queue/expanded", id=1)
        client.link.write(b"beside output", PING)
        got = [client.link.message() for _ in range(count + 1 - len(client.early))]
        assert (PONG, b"beside output") in got
        assert all(opcode == PONG or data.endswith(b"\n\n" + body + b"\0\n") for opcode, data in got)


def basic(text):
    return {"Authorization": "basic " + base64.b64encode(text.encode()).decode()}


def test_the_http_login_replaces_that_of_connect(node, port):
    node.ctl("n1", "add_user", "web", "pass:word")
    node.ctl("n1", "set_permissions", "web", ".*", ".*", ".*")
    for headers, user in ((basic("web:pass:word"), "web"), ({}, "guest")):
        with Client(WebSocket(port, headers=headers)).connect(login="nobody", passcode="wrong") as client:
            client.call("SEND", destination="/topic/login", user_id=user)
            other = "guest" if user == "web" else "web"
            assert client.refused("SEND", destination="/topic/login", user_id=other) == "precondition_failed"
    for headers in (basic("web:wrong"), {"Authorization": "Bearer guest"}):
        with Client(WebSocket(port, headers=headers)) as client:
            client.send("CONNECT", login="guest", passcode="guest")
            assert client.error().headers["message"] == "Bad CONNECT"
    for value in (basic("no colon")["Authorization"], "Basic !!!!", "Basic", "Digest a=b", ""):
        with Client(WebSocket(port, headers={"Authorization": value})) as client:
            assert client.link.status == 400
