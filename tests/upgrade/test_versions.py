"""Versions side by side (CL-32): what a node says to one that speaks others, what it does with files that a later version has
written, and the level that the cluster raises together.
"""
import glob, hashlib, hmac, os, socket, struct

import pytest

from waiting import LIMIT_S, wait_until
from warren import LEVEL, Cluster, Publisher

pytestmark = pytest.mark.long
SECRET = b"local-cluster"
HELLO, CHALLENGE, PROOF, BEAT = 1, 2, 3, 4
CONF = "warren.wal_file_bytes = 1MiB\nwarren.memtable_bytes = 8MiB\n"
state = {"next": 0}


def crc32c(data):
    if not TABLE:
        for n in range(256):
            for _ in range(8): n = n >> 1 ^ (0x82f63b78 if n & 1 else 0)
            TABLE.append(n)
    crc = 0xffffffff
    for byte in data: crc = TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xffffffff


TABLE = []


# ---- a node of another version ---------------------------------------------------------------------------------------

def varint(n):
    out = b""
    while n > 127: out, n = out + bytes([n & 127 | 128]), n >> 7
    return out + bytes([n])


def field(number, value):
    """A protobuf field: bytes, or a number as varint."""
    return varint(number << 3) + varint(value) if isinstance(value, int) else varint(number << 3 | 2) + varint(len(value)) + value


def fields(data):
    """Number -> last value of each field of a message."""
    out, at = {}, 0

    def number():
        nonlocal at
        n = shift = 0
        while True:
            n |= (data[at] & 127) << shift
            shift += 7
            at += 1
            if data[at - 1] < 128: return n

    while at < len(data):
        key = number()
        if key & 7 == 0: out[key >> 3] = number()
        elif key & 7 == 2:
            size = number()
            out[key >> 3] = data[at:at + size]
            at += size
        else:
            size = {1: 8, 5: 4}[key & 7]
            out[key >> 3] = int.from_bytes(data[at:at + size], "little")
            at += size
    return out


class Identity:
    """What a node's directory says of it."""

    def __init__(self, c, node):
        with open(f"{c.root}/{node}/identity", "rb") as f: data = f.read()
        self.level = struct.unpack_from("<H", data, 4)[0]
        self.store_id, self.cluster_id, (self.node_id, _, self.incarnation) = data[8:24], data[24:40], struct.unpack_from("<IQQ", data, 40)


class Stranger:
    """A connection to a node by one that shares its secret: the greeting on the control lane, whoever dialled, and frames."""

    def __init__(self, sock, name, low, high, identity, more=b""):
        self.socket = sock
        self.said = varint(1 << 3 | 5) + struct.pack("<I", 0x504e5257) + field(2, low) + field(3, high) + field(4, identity.cluster_id) + field(5, name.encode()) \
            + field(6, identity.node_id) + field(7, identity.store_id) + field(8, identity.incarnation) + field(14, b"127.0.0.1:1") + field(15, os.urandom(32)) + more

    def dial(self):
        """Afterwards refusal and text are what the node answered."""
        self.send(HELLO, self.said)
        challenge = self.expect(CHALLENGE)
        self.hello = fields(fields(challenge)[1])
        self.transcript = b"".join(struct.pack("<I", len(x)) + x for x in (self.said, challenge))
        self.send(PROOF, field(1, self.mac(b"warren dial")))
        answer = fields(self.expect(PROOF))
        self.is_proven = answer.get(1) == self.mac(b"warren accept")
        self.refusal, self.text = answer.get(2, 0), answer.get(3, b"").decode()
        return self

    def listen(self, node):
        """False if it is another node, or another lane than the control lane, that dialled."""
        hello = self.expect(HELLO)
        self.hello = fields(hello)
        if self.hello[5].decode() != f"{node}@localhost" or self.hello.get(9, 0) != 0: return False
        challenge = field(1, self.said)
        self.send(CHALLENGE, challenge)
        self.transcript = b"".join(struct.pack("<I", len(x)) + x for x in (hello, challenge))
        proof = fields(self.expect(PROOF))
        self.is_proven = proof.get(1) == self.mac(b"warren dial")
        self.refusal, self.text = proof.get(2, 0), proof.get(3, b"").decode()
        self.send(PROOF, field(1, self.mac(b"warren accept")))
        return True

    def mac(self, role): return hmac.new(SECRET, struct.pack("<H", len(role)) + role + self.transcript, hashlib.sha256).digest()

    def send(self, kind, envelope):
        head = struct.pack("<IHHI", 16 + len(envelope), kind, 0, len(envelope))
        self.socket.sendall(head + struct.pack("<I", crc32c(head + envelope)) + envelope)

    def take(self, n):
        data = b""
        while len(data) < n:
            more = self.socket.recv(n - len(data))
            if not more: raise EOFError("the node has closed the connection")
            data += more
        return data

    def receive(self):
        total, kind, _, envelope = struct.unpack("<IHHI", self.take(16)[:12])
        return kind, self.take(total - 16)[:envelope]

    def expect(self, kind):
        got, envelope = self.receive()
        assert got == kind, f"a frame of type {got} in place of {kind}"
        return envelope


def dialled(c, node, *hello): return Stranger(socket.create_connection(("127.0.0.1", c.port(node, "cluster")), LIMIT_S), *hello).dial()


class Nobody:
    store_id, cluster_id, node_id, incarnation = b"a later version.", bytes(16), 0, 1


def levels(c): return [Identity(c, n).level for n in ("n1", "n2", "n3")]


def await_level(c):
    wait_until(lambda: levels(c) == [LEVEL] * 3, f"level {LEVEL}", details=lambda: levels(c))


# ---- files of another version ----------------------------------------------------------------------------------------


def with_sum(data, at, begin=0, end=None):
    return data[:at] + struct.pack("<I", crc32c(data[begin:end if end is not None else at])) + data[at + 4:]


def of_identity(data): return with_sum(data[:4] + struct.pack("<H", 999) + data[6:], len(data) - 4)
def of_wal(data): return with_sum(data[:8] + struct.pack("<I", 999) + data[12:], 92)
def of_segment(data): return with_sum(data[:8] + struct.pack("<I", 999) + data[12:-100] + b"nothing we know"[:10] * 10, 36)
def of_checkpoint(data): return with_sum(data[:16] + struct.pack("<I", 999) + data[20:], 0, 4, 4096)


FILES = [("identity", "identity", of_identity), ("a file of the log", "wal/wal-*", of_wal), ("a segment", "seg/seg-*[0-9a-f]", of_segment), ("a checkpoint", "seg/groups-*", of_checkpoint)]


def sums(c, node):
    """Of every file but what each start writes: the identity's incarnation, the lock, the socket."""
    out = {}
    for directory, _, names in os.walk(f"{c.root}/{node}"):
        for name in names:
            path = os.path.join(directory, name)
            if name in ("identity", "pid", "control.sock", "lock", "data.mdb", "lock.mdb") or not os.path.isfile(path): continue
            with open(path, "rb") as f: out[os.path.relpath(path, f"{c.root}/{node}")] = hashlib.md5(f.read()).hexdigest()
    return out


def files(c, pattern):
    """n3's, the newest last. A name with .tmp is no file yet: a start removes it unread, and writes what belongs there anew."""
    return [p for p in sorted(glob.glob(f"{c.root}/n3/{pattern}")) if not p.endswith(".tmp")]


def stopped_in_order(c, node):
    """Stops it so that nothing is half-way: a slow one is killed by then, and its next start would finish or undo what it was at,
    the file that was chosen to be altered included."""
    for _ in range(5):
        log = len(c.do("logs", node).stdout)
        c.do("stop", node)
        if f"node {node}@localhost has stopped" in c.do("logs", node).stdout[log:]: return
        c.do("start", node)
        c.do("await", node)
        c.ctl(node, "-q", "await_online_nodes", "3")
    raise AssertionError(f"{node} does not stop in good order")


# ---- the cluster beside it -------------------------------------------------------------------------------------------

def goes_on(c):
    """n3 counts: with n2 away it is needed for every confirm; and nothing is lost."""
    c.do("kill", "n2")
    p = Publisher(c, "n1", "versions", limit=state["next"] + 20, start=state["next"], size=1000)
    p.start()
    wait_until(lambda: len(p.confirmed) == 20)
    p.stop()
    state["next"] += 20
    c.do("start", "n2")
    c.do("await", "n2")
    c.ctl("n1", "-q", "await_online_nodes", "3")
    wait_until(lambda: {"name": "versions", "messages": state["next"]} in c.json("n3", "list_queues", "name", "messages"))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, conf=CONF) as c:
        yield c


@pytest.fixture(scope="module")
def backlog(cluster):
    cluster.declare("n1", "versions")
    p = Publisher(cluster, "n1", "versions", size=5000, limit=1500)
    p.start()
    wait_until(lambda: len(p.confirmed) == 1500)
    p.stop()
    state["next"] = 1500
    wait_until(lambda: all(files(cluster, pattern) for _, pattern, _ in FILES), "a file of each kind")


@pytest.mark.smoke
def test_a_cluster_whose_nodes_all_know_a_level_goes_there(cluster):
    await_level(cluster)


@pytest.mark.parametrize("node, low, high", [("n2", LEVEL - 1, LEVEL - 1), ("n1", LEVEL + 1, LEVEL + 2)], ids=["earlier", "later"])
def test_a_node_without_a_common_version_is_refused_and_told_the_versions(cluster, node, low, high):
    """Cannot be understood: refused with a proof, and both are told which versions there are."""
    s = dialled(cluster, node, f"v{low}@localhost", low, high, Nobody, field(10, 1))
    assert (s.hello[2], s.hello[3]) == (LEVEL, LEVEL), f"{node} speaks {s.hello[2]} to {s.hello[3]}"
    text = f"v{low}@localhost speaks versions {low} to {high} of the protocol between nodes, {node}@localhost {LEVEL} to {LEVEL}"
    assert (s.refusal, s.text, s.is_proven) == (2, text, True), f"refusal {s.refusal}, {s.text!r}, proven {s.is_proven}"
    wait_until(lambda: text in cluster.do("logs", node).stdout, details=lambda: f"{node}'s log does not say so")
    s.socket.close()


@pytest.mark.smoke
@pytest.mark.parametrize("low, high, advice", [(1, LEVEL - 2, "Stop all nodes and start them with"),
                                               (LEVEL - 2, LEVEL - 1, f"enable_feature_flag warren_level_{LEVEL - 1}")])
def test_an_older_node_is_refused_with_the_way_forward(cluster, low, high, advice):
    s = dialled(cluster, "n1", f"old{high}@localhost", low, high, Nobody, field(10, 1))
    assert (s.refusal, s.is_proven) == (2, True) and advice in s.text
    assert s.hello[2] <= high, "a real node would hang up before it hears the refusal"
    s.socket.close()


def test_a_later_node_that_speaks_our_version_too_is_heard(cluster, backlog):
    """Speaks our version too, and says things that nobody here knows: it is taken for what it is in what is common."""
    cluster.do("stop", "n3")
    me = Identity(cluster, "n3")
    machine = field(13, field(1, b"quorum_queue") + field(2, 900)) + field(13, field(1, b"a_new_machine") + field(2, 1))
    hello = "n3@localhost", 1, LEVEL + 1, me, field(12, 77) + machine + field(99, b"unheard of") + field(100, 5)
    s = dialled(cluster, "n1", *hello)
    assert not s.refusal and s.is_proven, f"refused when dialling: {s.refusal} {s.text}"
    with socket.create_server(("127.0.0.1", cluster.port("n3", "cluster"))) as server:
        server.settimeout(LIMIT_S)
        back = None
        while back is None:
            candidate = Stranger(server.accept()[0], *hello)
            candidate.socket.settimeout(LIMIT_S)
            if candidate.listen("n1"): back = candidate
            else: candidate.socket.close()
        assert not back.refusal and back.is_proven, f"refused when dialled: {back.refusal} {back.text}"
        kinds = [back.receive()[0] for _ in range(3)]
        assert BEAT in kinds, f"no beat came, but frames {kinds}"
    back.socket.close()
    s.socket.close()
    cluster.do("start", "n3")
    cluster.do("await", "n3")
    cluster.ctl("n1", "-q", "await_online_nodes", "3")
    goes_on(cluster)


@pytest.mark.parametrize("what, pattern, change", FILES, ids=[what for what, _, _ in FILES])
@pytest.mark.keeps_vhost("it alters the files of the shared backlog, and no file may be going away meanwhile")
def test_a_file_of_a_later_version_stops_the_start_and_changes_nothing(cluster, backlog, what, pattern, change):
    """A program that does not know a file's version leaves all as it is and says so: the way back to the program that wrote it is open."""
    stopped_in_order(cluster, "n3")
    path = files(cluster, pattern)[-1]
    with open(path, "rb") as f: before = f.read()
    with open(path, "wb") as f: f.write(change(before))
    there, log = sums(cluster, "n3"), len(cluster.do("logs", "n3").stdout)
    cluster.do("start", "n3")
    p = cluster.do("await", "n3", check=False)
    said = cluster.do("logs", "n3").stdout[log:]
    assert p.returncode != 0 and "is not running" in p.stderr, f"n3 came up, or waits: {p.returncode} {p.stderr.strip()[-300:]}"
    assert "by a later version" in said, "it does not say why: " + said.strip()[-300:]
    now = sums(cluster, "n3")
    there = {k: v for k, v in there.items() if k in now or not k.endswith(".tmp")}
    assert now == there, f"changed: {sorted(k for k in set(there) | set(now) if there.get(k) != now.get(k))}"
    cluster.do("stop", "n3", check=False)
    with open(path, "wb") as f: f.write(before)
    cluster.do("start", "n3")
    cluster.do("await", "n3")
    cluster.ctl("n1", "-q", "await_online_nodes", "3")
    goes_on(cluster)
