"""Clients that send random stream commands without waiting for answers, and leave at any moment."""
import contextlib
import random
import struct

import amqp10
from stream_client import Key, frame, mapping, offset_spec, simple_entry, string, strings, sub_batch
from stream_testing import NODES, connect, new_stream
from waiting import wait_until

STREAMS = ("a", "b", "super-0", "super-1")
CORRELATION = struct.pack(">I", 1)


def random_frame(rng):
    stream, reference = string(rng.choice(STREAMS)), string(rng.choice(("", "app")))
    number = bytes([rng.randrange(3)])
    message = amqp10.message(bytes(rng.choice((0, 100, 20_000))))
    entry = struct.pack(">Q", rng.randrange(100)) + rng.choice((simple_entry(message), sub_batch([message])))
    offset = offset_spec(rng.choice(("first", "last", "next", 5, ("timestamp", 0))))
    group = {"single-active-consumer": "true", "name": "app"}
    properties = mapping(rng.choice(({}, {"filter.0": "x"}, group, group | {"super-stream": "super"})))
    requests = (
        (Key.CREATE, stream + mapping({})), (Key.DELETE, stream), (Key.METADATA, strings(STREAMS)),
        (Key.DECLARE_PUBLISHER, number + reference + stream), (Key.DELETE_PUBLISHER, number),
        (Key.SUBSCRIBE, number + stream + offset + b"\0\2" + properties), (Key.UNSUBSCRIBE, number),
        (Key.QUERY_OFFSET, reference + stream), (Key.QUERY_SEQUENCE, reference + stream),
        (Key.STREAM_STATS, stream), (Key.RESOLVE_OFFSET, stream + offset), (Key.PARTITIONS, string("super")),
        (Key.CREATE_SUPER_STREAM, string("super") + strings(STREAMS[2:]) + strings("01") + mapping({})),
        (Key.DELETE_SUPER_STREAM, string("super")))
    commands = (
        (Key.PUBLISH, number + struct.pack(">I", 3) + entry * 3), (Key.CREDIT, number + b"\0\5"),
        (Key.STORE_OFFSET, reference + stream + bytes(8)),
        (Key.CONSUMER_UPDATE | 0x8000, struct.pack(">IH", rng.randrange(1, 4), 1) + offset))
    key, body = rng.choice([*((key, CORRELATION + body) for key, body in requests), *commands * 2])
    data = bytearray(frame(key, body))
    if rng.random() < 0.02:
        data[rng.randrange(min(len(data), 40))] ^= 1 << rng.randrange(8)
    return data


def test_nodes_survive_and_forget_the_clients(cluster):
    rng = random.Random(5552)
    pids = [cluster.pid(node) for node in NODES]
    clients = [connect(cluster, node) for node in NODES * 2]
    for _ in range(600):
        at = rng.randrange(len(clients))
        is_leaving = rng.random() < 0.1
        try:
            clients[at].send_bytes(b"".join(random_frame(rng) for _ in range(rng.randrange(1, 8))))
            clients[at].socket.settimeout(0.003)
            with contextlib.suppress(TimeoutError):
                is_leaving |= not clients[at].socket.recv(1 << 20)
        except ConnectionError:
            is_leaving = True
        if is_leaving:
            clients[at].drop()
            clients[at] = connect(cluster, rng.choice(NODES))
    for client in clients:
        client.drop()
    for verb in ("list_stream_connections", "list_stream_consumer_groups"):
        wait_until(lambda verb=verb: cluster.json("n1", verb) == [])
    assert [cluster.pid(node) for node in NODES] == pids
    with connect(cluster) as client:
        stream = new_stream(client)
        client.write(0, 0, [b"still here"])
        client.subscribe(0, stream)
        assert client.read(1) == [(0, b"still here")]
