#!/usr/bin/python3
"""force_boot: a damaged node that is alone in its cluster waits for an operator's word, and then goes on with what can be read. So does
one whose others are gone for good, in a cluster of its own; while one of them is there it is refused."""
import glob, os, sys, time
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
from warren import *

t = Tap()
root = cluster_root()
FIRST_NEW = 100000  # Number of the first message that is published afterwards.


def records(path):
    """{group: [(offset, length, kind)]} of a log file (consensus/wal/README.md, "Format")."""
    data = open(path, "rb").read()
    at, found = 4096, {}
    while data[at:at + 4] == b"BTCH":
        total = int.from_bytes(data[at + 4:at + 8], "little")
        r = at + 32
        while r < at + total:
            length, group, kind = (int.from_bytes(data[r + a:r + b], "little") for a, b in ((4, 8), (8, 16), (32, 34)))
            found.setdefault(group, []).append((r, 40 + length, kind))
            r += (40 + length + 7) // 8 * 8
        at += (total + 4095) // 4096 * 4096
    return found


def damage(node, choose, offset=None):
    """One wrong bit in the middle of the entries of a group in the newest log file."""
    path = sorted(glob.glob(f"{root}/{node}/wal/wal-*"))[-1]
    found = records(path)
    mine = [(at, length) for at, length, kind in found[choose(found)] if kind == 1]
    at, length = mine[len(mine) // 2]
    at += length - 1 if offset is None else offset
    with open(path, "r+b") as f:
        f.seek(at); b = f.read(1); f.seek(at); f.write(bytes([b[0] ^ 4]))


def fill(c, queue, count=200):
    c.declare("n1", queue)
    p = Publisher(c, "n1", queue, limit=count, size=300); p.start()
    assert until(lambda: len(p.confirmed) == count, 20)
    p.stop()
    time.sleep(0.3)  # The metadata store commits.


def log_of(c, node):
    return c.do("logs", node).stdout.split("starting node")[-1]


def waits(c, node):
    """It does not serve, however often it is started."""
    for _ in range(2):
        c.do("start", node)
        if c.do("await", node, 2, check=False).returncode == 0: return [f"{node} serves although its log is damaged"]
        if "warrenctl force_boot" not in log_of(c, node): return ["the log does not say what to do: " + log_of(c, node)[-600:]]
        c.do("kill", node)
    return []


def forced(c, node, limit_s=20):
    c.ctl(node, "force_boot")
    c.do("start", node); c.do("await", node, limit_s)
    left = lambda: [f for f in ("force_boot", "store.failed", "rejoin") if os.path.exists(f"{root}/{node}/{f}")]
    return [] if until(lambda: not left(), 30) else [f"left: {left()}"]


def works(c, queue, expected):
    """What the queue holds is `expected` (a list of numbers, or a function of one), it takes more, and all that over a restart."""
    wrong = []
    for start in range(2):
        more = range(FIRST_NEW + 10 * start, FIRST_NEW + 10 + 10 * start)
        p = Publisher(c, "n1", queue, start=more[0], limit=more[-1] + 1); p.start()
        if not until(lambda: len(p.confirmed) == 10, 10): wrong.append(f"start {start}: {len(p.confirmed)} of 10 confirmed")
        p.stop()
        if start == 0:
            c.do("kill", "n1"); c.do("start", "n1"); c.do("await", "n1")
            if "DAMAGED" in log_of(c, "n1") or "force_boot" in log_of(c, "n1"): wrong.append("the next start finds damage again: " + log_of(c, "n1")[:600])
    consumer = Consumer(c, "n1", queue); consumer.start()
    if not consumer.wait_for(range(FIRST_NEW, FIRST_NEW + 20), 20): wrong.append("what was published afterwards did not come")
    consumer.stop()
    old = [n for _, n, _ in consumer.got if n < FIRST_NEW]
    if not (expected(old) if callable(expected) else old == expected): wrong.append(f"{len(old)} messages from before came: {old[:5]}...{old[-5:]}")
    return wrong


def metadata_log(c):
    fill(c, "kept")
    c.do("kill", "n1")
    damage("n1", lambda found: 1)
    wrong = waits(c, "n1")
    c.do("start", "n1")
    until(lambda: "waiting" in c.ctl("n1", "status", check=False).stdout)
    c.ctl("n1", "force_boot")  # While it waits.
    c.do("kill", "n1")
    return wrong + forced(c, "n1") + works(c, "kept", list(range(200)))


def one_queue(c):
    fill(c, "beside"); fill(c, "hit")
    c.do("kill", "n1")
    damage("n1", max, 40 + 24)  # In the sequence number of a publish. Damage to its body would cost only that message.
    c.do("start", "n1"); c.do("await", "n1")
    p = Publisher(c, "n1", "hit", limit=1); p.start()
    time.sleep(2)
    wrong = ["confirmed by a replica that lost its memory"] if p.confirmed else []
    p.stop()
    refusal = c.ctl("n1", "force_boot", check=False)
    if refusal.returncode != 69: wrong.append(f"a node that runs: exit {refusal.returncode}")
    c.do("stop", "n1")
    wrong += forced(c, "n1")
    if "behind" not in log_of(c, "n1"): wrong.append("the log does not say what is missing")
    return wrong + works(c, "hit", lambda old: old == list(range(len(old))) and 50 < len(old) < 150) + works(c, "beside", list(range(200)))


def log_gone(c):
    fill(c, "emptied")
    c.do("kill", "n1")
    for f in glob.glob(f"{root}/n1/wal/*"): os.remove(f)
    return waits(c, "n1") + forced(c, "n1") + works(c, "emptied", [])


def failed_disk(c):
    fill(c, "marked")
    c.do("stop", "n1")
    with open(f"{root}/n1/store.failed", "w") as f: f.write("fdatasync: Input/output error")
    return waits(c, "n1") + forced(c, "n1") + works(c, "marked", list(range(200)))


def refused(c):
    fill(c, "shared")
    assert until(lambda: all(r["Raft State"] in ("leader", "follower") for r in c.json("n1", "quorum_status", "shared")), 10)
    for n in ("n1", "n3"): c.do("kill", n)
    for f in glob.glob(f"{root}/n3/wal/*"): os.remove(f)
    c.ctl("n3", "force_boot")
    c.do("start", "n3")
    wrong = [] if until(lambda: "force_boot is refused: node n2@localhost" in log_of(c, "n3"), 12) else ["it is not refused: " + log_of(c, "n3")[-600:]]
    if os.path.exists(f"{root}/n3/force_boot"): wrong.append("the word is still there, for a later start")
    c.do("start", "n1")
    for n in ("n1", "n2", "n3"): c.do("await", n)
    consumer = Consumer(c, "n3", "shared"); consumer.start()
    if not consumer.wait_for(range(200), 20): wrong.append(f"{len(consumer.got)} of 200 messages arrived")
    consumer.stop()
    return wrong


def nodes(c, node):
    return sorted(n.split("@")[0] for n in c.json(node, "cluster_status")["disk_nodes"])


def gone_for_good(c):
    fill(c, "survivor"); c.declare("n1", "idle")
    c.declare("n2", "elsewhere", {**QUORUM, "x-quorum-initial-group-size": 1})
    for n in ("n1", "n2", "n3"): c.do("kill", n)
    wrong = forced(c, "n1", 40)
    if nodes(c, "n1") != ["n1"]: wrong.append(f"its cluster has {nodes(c, 'n1')}")
    wrong += works(c, "survivor", list(range(200)))
    wrong += works(c, "idle", [])
    c.ctl("n1", "delete_queue", "elsewhere")
    # They were not gone: they are a majority of what was, and no part of what is.
    for n in ("n2", "n3"): c.do("start", n)
    for n in ("n2", "n3"): c.do("await", n)
    c.declare("n2", "theirs"); c.declare("n1", "ours")
    if nodes(c, "n1") != ["n1"]: wrong.append(f"later its cluster has {nodes(c, 'n1')}")
    if "theirs" in [q["name"] for q in c.json("n1", "list_queues", "name")]: wrong.append("n1 knows a queue of the others")
    if "ours" in [q["name"] for q in c.json("n2", "list_queues", "name")]: wrong.append("the others know a queue of n1")
    # Without their data they join.
    for n in ("n2", "n3"): c.do("wipe", n)
    for n in ("n2", "n3"): c.do("start", n)
    for n in ("n2", "n3"): c.do("await", n)
    c.ctl("n1", "-q", "await_online_nodes", "3")
    if "ours" not in [q["name"] for q in c.json("n3", "list_queues", "name")]: wrong.append("n3 does not know the queues")
    return wrong


def checkpoint(c):
    fill(c, "long", 6000)
    assert until(lambda: len(glob.glob(f"{root}/n1/seg/seg-*")) > 1, 10)
    c.do("kill", "n1")
    path = sorted(glob.glob(f"{root}/n1/seg/groups-????????????????"))[-1]
    with open(path, "r+b") as f: f.seek(100); f.write(b"damaged!")
    return waits(c, "n1") + forced(c, "n1") + works(c, "long", list(range(6000)))


def segment(c):
    """What nothing can be made of: the queue is without a leader until it is deleted, and the others are not touched."""
    fill(c, "broken", 6000); fill(c, "sound")
    time.sleep(1)
    c.do("kill", "n1")
    for path in glob.glob(f"{root}/n1/seg/seg-*"):
        with open(path, "r+b") as f: f.truncate(os.path.getsize(path) // 2)
    c.do("start", "n1"); c.do("await", "n1", 5, check=False)
    c.do("kill", "n1")
    wrong = forced(c, "n1")
    wrong += works(c, "sound", list(range(200)))
    c.ctl("n1", "delete_queue", "broken")
    c.declare("n1", "broken")
    return wrong + works(c, "broken", [])


def known_as_lost(c):
    """The queue's record says that this replica lost its memory, and then it is the last one."""
    fill(c, "last")
    for n in ("n2", "n1"): c.do("kill", n)
    damage("n1", max)
    c.do("start", "n1"); c.do("await", "n1")
    assert until(lambda: "it is to be made anew" in log_of(c, "n1"))
    fill(c, "behind the mark")
    for n in ("n3", "n1"): c.do("kill", n)
    return forced(c, "n1", 40) + works(c, "last", lambda old: old == list(range(len(old))) and 50 < len(old) < 150)


def interrupted(c):
    """Killed again and again while it does all that, with a damaged log and with others that are gone."""
    fill(c, "again")
    for n in ("n1", "n2", "n3"): c.do("kill", n)
    damage("n1", lambda found: 1)
    c.ctl("n1", "force_boot"); c.do("start", "n1")
    wrong = [] if until(lambda: os.path.getsize(f"{root}/n1/force_boot") > 0, 20) else ["it has not found out that it is alone"]
    c.do("kill", "n1")
    for k in range(25):
        c.do("start", "n1")
        time.sleep(0.01 * k)
        c.do("kill", "n1")
    wrong += forced(c, "n1")
    if nodes(c, "n1") != ["n1"]: wrong.append(f"its cluster has {nodes(c, 'n1')}")
    return wrong + works(c, "again", list(range(200)))


with Cluster(1) as c:
    t.run("the log of the metadata is damaged: by an operator's word the node goes on, and nothing of its queues is missing", metadata_log, c)
    t.run("the log of one queue is damaged: it goes on with what lay before, and all others are whole", one_queue, c)
    t.run("the log is gone: the queues are there, and empty", log_gone, c)
    t.run("the disk failed under an earlier process, but can be read: nothing is missing", failed_disk, c)
with Cluster(1, conf="warren.wal_file_bytes = 1048576\n") as c:
    t.run("the checkpoint is damaged: what lies in segments is found without it", checkpoint, c)
    t.run("segments are damaged: their queues can be deleted and made anew", segment, c)
with Cluster(3) as c:
    t.run("while another member is there a node is refused, and replaced when they are a majority", refused, c)
    t.run("without the others it goes on in a cluster of its own, which they join as new nodes only", gone_for_good, c)
    t.run("a crash at any time on this way loses nothing", interrupted, c)
with Cluster(3) as c:
    t.run("a replica that the cluster knew as damaged is a whole one afterwards, and lets go of the others", known_as_lost, c)
t.end()
