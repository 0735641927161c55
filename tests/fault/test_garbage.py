"""Bytes thrown at every port: random, truncated, oversized, wrong headers. No crash, no growth, service goes on."""
import json, os, random, socket, struct, time

import pytest

from waiting import LIMIT_S, wait_until
from warren import publish_one

pytestmark = pytest.mark.long
rng = random.Random(11)
COUNT = int(os.environ.get("COUNT", "400"))


def throw(port, data, read=False):
    s = socket.create_connection(("127.0.0.1", port), timeout=LIMIT_S)
    try:
        s.sendall(data)
        s.settimeout(5)
        if read: s.recv(65536)
    except OSError:
        pass
    finally:
        s.close()


def frame(kind, channel, payload, end=0xCE):
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + bytes([end])


START_OK = frame(1, 0, struct.pack(">HHI", 10, 11, 0) + b"\x05PLAIN" + struct.pack(">I", 12) + b"\0guest\0guest" + b"\x05en_US")
TUNE_OK = frame(1, 0, struct.pack(">HHHIH", 10, 31, 2047, 131072, 0))
OPEN = frame(1, 0, struct.pack(">HH", 10, 40) + b"\x01/\0\0")
LOGIN = b"AMQP\0\0\x09\x01" + START_OK + TUNE_OK + OPEN + frame(1, 1, struct.pack(">HH", 20, 10) + b"\0")


def amqp(c):
    for i in range(COUNT):
        kind = i % 8
        if kind == 0: data = rng.randbytes(rng.randrange(1, 5000))
        elif kind == 1: data = b"AMQP" + rng.randbytes(4)
        elif kind == 2: data = b"AMQP\0\0\x09\x01" + rng.randbytes(2000)
        elif kind == 3: data = LOGIN[:rng.randrange(len(LOGIN))]
        elif kind == 4: data = LOGIN + frame(rng.randrange(256), rng.randrange(3), rng.randbytes(rng.randrange(300)), rng.choice([0xCE, 0]))
        elif kind == 5: data = LOGIN + struct.pack(">BHI", 1, 1, 0xFFFFFFFF) + rng.randbytes(1000)
        elif kind == 6: data = LOGIN + frame(1, 1, struct.pack(">HH", rng.choice([10, 20, 40, 50, 60, 85, 90]), rng.randrange(130)) + rng.randbytes(rng.randrange(200)))
        else:
            b = bytearray(LOGIN); b[rng.randrange(len(b))] ^= 1 << rng.randrange(8); data = bytes(b)
        throw(c.port(rng.choice(["n1", "n2", "n3"])), data, read=rng.random() < 0.3)


def cluster_port(c):
    for i in range(COUNT):
        kind = i % 4
        if kind == 0: data = rng.randbytes(rng.randrange(1, 6000))
        elif kind == 1: data = struct.pack("<IHHII", rng.choice([0, 15, 16, 4000, 2 << 20, 0xFFFFFFFF]), rng.randrange(100), 0, rng.randrange(1 << 20), 0) + rng.randbytes(100)
        elif kind == 2: data = struct.pack("<IHHII", 16 + 50, rng.randrange(100), 0, 50, rng.getrandbits(32)) + rng.randbytes(50)
        else: data = b"GET / HTTP/1.1\r\n\r\n"
        throw(c.port(rng.choice(["n1", "n2", "n3"]), "cluster"), data)


VERBS = [("list_queues", 0), ("delete_queue", 1), ("quorum_status", 1), ("transfer_leadership", 2), ("add_member", 2), ("grow", 2), ("shrink", 1), ("rebalance", 1),
         ("join_cluster", 1), ("forget_cluster_node", 1), ("await_online_nodes", 1), ("set_disk_free_limit", 1), ("add_user", 2), ("set_permissions", 4),
         ("list_user_permissions", 1), ("local_member", 1), ("local_change", 5), ("local_leaders", 1), ("nothing", 1)]
MALFORMED = [1, None, [], {}, True, "", "x" + "\u00e9" * 3000, "xy" + "\u00e9" * 3000, "x" * 5000]  # Texts that are cut off behind and inside of a character.


def command_socket(c):
    """Every verb with arguments of the wrong kind, and too long ones; lines that are no request. Whatever is asked is answered."""
    def ask(line, answered=True):
        s = socket.socket(socket.AF_UNIX)
        s.settimeout(LIMIT_S)
        s.connect(f"{c.root}/{rng.choice(['n1', 'n2', 'n3'])}/control.sock")
        s.sendall(line + b"\n")
        got = b""
        while answered and not got.endswith(b"\n"):
            more = s.recv(65536)
            assert more, f"no answer to {line[:100]}"
            got += more
        s.close()
    for line in (b"", b"{", b"[]", b"7", rng.randbytes(3000).replace(b"\n", b"")): ask(line, answered=False)
    for verb, count in VERBS:
        for bad in MALFORMED:
            request = {"verb": verb, "args": [bad] * count, "options": {"timeout": "0.1"}}
            if isinstance(bad, str): request["options"]["vhost"] = rng.choice(["/", bad])
            ask(json.dumps(request, ensure_ascii=False).encode())
    for bad in MALFORMED:
        for name in ("verb", "args", "options", "node"): ask(json.dumps({"verb": "status", name: bad}, ensure_ascii=False).encode())


def half_open(c):
    """Many connections that say nothing, or half of something."""
    kept = []
    for i in range(300):
        s = socket.create_connection(("127.0.0.1", c.port(rng.choice(["n1", "n2", "n3"]), rng.choice(["amqp", "cluster"]))), timeout=LIMIT_S)
        s.sendall([b"", b"AM", LOGIN[:60], rng.randbytes(10)][i % 4])
        kept.append(s)
    time.sleep(0.5)
    for s in kept: s.close()


@pytest.mark.parametrize("send", [amqp, cluster_port, command_socket, half_open])
def test_garbage_ends_no_node_and_costs_nothing_lasting(own_cluster, send):
    cluster, nodes = own_cluster, ("n1", "n2", "n3")
    pids = [cluster.pid(n) for n in nodes]
    send(cluster)
    before = {n: cluster.memory(n) for n in nodes}
    send(cluster)

    def growth(): return {n: cluster.memory(n) - before[n] for n in nodes}
    if "WARREN_SANITIZED" not in os.environ: wait_until(lambda: max(growth().values()) <= 4 << 20, "the memory to be given back", details=growth)
    assert [cluster.pid(n) for n in nodes] == pids
    cluster.declare("n1", "alive")
    publish_one(cluster, "n2", "alive")
