"""Damaged files: metadata (CR-05) and log. A damaged node never deletes, never guesses, never votes on what it lost."""
import glob, json, os, random, time

import pytest

from waiting import wait_until
from warren import Consumer, Publisher, check_deliveries, log_phrase

pytestmark = pytest.mark.long
DROPPED_GROUP = "was deleted, or left this node, while it was away"
rng = random.Random(5)


def flip(path, count, start=0, end=None):
    size = end or os.path.getsize(path)
    with open(path, "r+b") as f:
        for _ in range(count):
            at = rng.randrange(start, size)
            f.seek(at); b = f.read(1); f.seek(at); f.write(bytes([b[0] ^ (1 << rng.randrange(8))]))


def metadata_of(c, node):
    files = [f for f in glob.glob(f"{c.root}/{node}/meta/**/data.mdb", recursive=True)]
    assert files, "no LMDB file found"
    return max(files, key=os.path.getmtime)


def fill(c, n=20):
    for i in range(n):
        c.declare("n1", f"q{i}")
    k = c.connect("n1"); ch = k.channel(); ch.confirm_delivery()
    for i in range(n): ch.basic_publish("", f"q{i}", b"kept")
    k.close()
    time.sleep(0.3)


def await_complete(c, node, n=20):
    def depths(): return [q["messages"] for q in c.json(node, "list_queues", "name", "messages")]
    wait_until(lambda: depths() == [1] * n, f"{node} to show every queue with its message", details=depths)


def first_batch_of_newest_group(path):
    """Where the batch begins that holds the first record of the group met last (consensus/wal/README.md, "Format")."""
    data = open(path, "rb").read()
    at, first = 4096, {}
    while data[at:at + 4] == b"BTCH":
        total = int.from_bytes(data[at + 4:at + 8], "little")
        r = at + 32
        while r < at + total:
            length, group = int.from_bytes(data[r + 4:r + 8], "little"), int.from_bytes(data[r + 8:r + 16], "little")
            first.setdefault(group, at)
            r += (40 + length + 7) // 8 * 8
        at += (total + 4095) // 4096 * 4096
    return max(first.values())


def a_record_of_newest_group(path):
    """(offset, length) of a record in the middle of the ones of the group met last."""
    data = open(path, "rb").read()
    at, records = 4096, {}
    while data[at:at + 4] == b"BTCH":
        total = int.from_bytes(data[at + 4:at + 8], "little")
        r = at + 32
        while r < at + total:
            length, group = int.from_bytes(data[r + 4:r + 8], "little"), int.from_bytes(data[r + 8:r + 16], "little")
            records.setdefault(group, []).append((r, 40 + length))
            r += (40 + length + 7) // 8 * 8
        at += (total + 4095) // 4096 * 4096
    mine = records[max(records)]
    return mine[len(mine) // 2]


def whole(c, node, queue):
    p = c.ctl(node, "quorum_status", queue, "--formatter", "json", check=False)
    rows = json.loads(p.stdout) if p.returncode == 0 else []
    return (len(rows) == 3 and all(r["Membership"] == "voter" and r["Raft State"] in ("leader", "follower") for r in rows)
            and len({r["Last Applied"] for r in rows}) == 1)


def test_damaged_metadata_of_one_node_is_fetched_again(cluster):
    fill(cluster)
    for round in range(4):
        cluster.do("stop" if round % 2 else "kill", "n3")
        flip(metadata_of(cluster, "n3"), 200)
        cluster.do("start", "n3")
        cluster.do("await", "n3")
        await_complete(cluster, "n3")
        assert log_phrase(DROPPED_GROUP) not in cluster.do("logs", "n3").stdout, f"round {round}: n3 took queues for deleted"
    # n3's replicas still hold the data: with n3 and n1 alone everything is served.
    cluster.do("kill", "n2")
    k = cluster.connect("n3"); ch = k.channel()
    for i in range(20):
        got = wait_until(lambda: ch.basic_get(f"q{i}", auto_ack=False)[2])
        assert got == b"kept", f"q{i}: {got}"
    k.close()
    cluster.do("start", "n2"); cluster.do("await", "n2")
    cluster.ctl("n2", "-q", "await_online_nodes", "3")


@pytest.mark.keeps_vhost("it needs the queues of the test before, and logs that tell of no deleted queue")
def test_with_damaged_metadata_on_two_of_three_nobody_guesses(cluster):
    for n in ("n2", "n3"):
        cluster.do("kill", n)
        flip(metadata_of(cluster, n), 200)
    for n in ("n2", "n3"): cluster.do("start", n)
    for n in ("n2", "n3"):
        try:
            cluster.do("await", n, 20)
        except Exception:  # Refusing to serve is right; guessing is not.
            print(f"# {n} refuses: {cluster.json(n, 'status')['waiting_for']}")
            continue
        await_complete(cluster, n)
    await_complete(cluster, "n1")
    for n in ("n2", "n3"):
        assert log_phrase(DROPPED_GROUP) not in cluster.do("logs", n).stdout, f"{n} took queues for deleted"


def test_a_damaged_log_takes_part_in_no_majority(own_cluster):
    """Synced log data of one node is damaged: it neither votes nor acknowledges, and nothing confirmed is lost."""
    own_cluster.declare("n1", "log")
    p = Publisher(own_cluster, "n1", "log", limit=3000, size=1000); p.start()
    wait_until(lambda: len(p.confirmed) == 3000)
    p.stop()
    wait_until(lambda: whole(own_cluster, "n1", "log"))
    own_cluster.do("kill", "n3")
    files = sorted(glob.glob(f"{own_cluster.root}/n3/wal/wal-*"), key=os.path.getmtime)
    flip(files[-1], 3, 64 << 10, 2 << 20)
    own_cluster.do("kill", "n2")  # So that nobody can replace what n3 lost.
    own_cluster.do("start", "n3")
    wait_until(lambda: own_cluster.ctl("n3", "status", check=False).returncode == 0, "n3 to answer")
    time.sleep(1)
    q = Publisher(own_cluster, "n1", "log", start=3000, limit=3010); q.start()
    time.sleep(3)
    # n1 and the damaged n3: no majority for this group, so no confirm.
    assert not q.confirmed, f"{len(q.confirmed)} confirmed with the help of a replica that lost its log"
    own_cluster.do("start", "n2"); own_cluster.do("await", "n2")
    wait_until(lambda: len(q.confirmed) == 10, details=lambda: f"{len(q.confirmed)} of 10 confirmed after n2 is back")
    consumer = Consumer(own_cluster, "n2", "log"); consumer.start()
    consumer.wait_for(range(3010))
    assert not check_deliveries(consumer.got, range(3010), 3010)
    q.stop(); consumer.stop()


def test_a_node_with_an_empty_log_directory_waits_to_be_replaced(own_cluster):
    """The log directory of the founding node is empty: what it had promised is lost. It must not begin anew."""
    fill(own_cluster)
    own_cluster.declare("n1", "gone")
    p = Publisher(own_cluster, "n1", "gone", limit=100, size=100); p.start()
    wait_until(lambda: len(p.confirmed) == 100)
    p.stop()
    own_cluster.do("kill", "n1")
    for f in glob.glob(f"{own_cluster.root}/n1/wal/*"): os.remove(f)
    own_cluster.do("kill", "n3")
    for start in ("first", "second"):  # Damaged at the next start, too.
        own_cluster.do("start", "n1")
        time.sleep(2)
        assert not own_cluster.takes_clients("n1"), f"{start} start: n1 takes connections although nobody can have replaced it"
        if start == "first": own_cluster.do("kill", "n1")
    q = Publisher(own_cluster, "n2", "gone", start=100, limit=110); q.start()
    time.sleep(2)
    assert not q.confirmed, f"{len(q.confirmed)} confirmed with the help of a node that lost its log"
    own_cluster.do("start", "n3"); own_cluster.do("await", "n3")
    wait_until(lambda: len(q.confirmed) == 10, details=lambda: f"{len(q.confirmed)} of 10 confirmed after n3 is back")
    # With a majority of the others the node is replaced, gives its data up, and comes back.
    own_cluster.do("await", "n1"); own_cluster.ctl("n1", "-q", "await_online_nodes", "3")
    served = len(own_cluster.json("n1", "list_queues", "name"))
    assert served == 21, f"n1 is back and knows {served} of 21 queues"
    assert log_phrase(DROPPED_GROUP) not in own_cluster.do("logs", "n1").stdout, "n1 took queues for deleted"
    consumer = Consumer(own_cluster, "n2", "gone"); consumer.start()
    consumer.wait_for(range(110))
    assert not check_deliveries(consumer.got, range(110), 110)
    q.stop(); consumer.stop()


def test_a_replica_with_a_damaged_log_is_made_anew(own_cluster):
    """One record of one queue is damaged on one node: that replica is made anew under another id, the node and its other queues stay."""
    own_cluster.declare("n1", "beside"); own_cluster.declare("n1", "hit")
    p = Publisher(own_cluster, "n1", "hit", limit=200, size=300); p.start()
    wait_until(lambda: len(p.confirmed) == 200)
    p.stop()
    wait_until(lambda: whole(own_cluster, "n1", "hit"))
    own_cluster.do("kill", "n3")
    path = sorted(glob.glob(f"{own_cluster.root}/n3/wal/wal-*"))[-1]
    at, length = a_record_of_newest_group(path)
    with open(path, "r+b") as f:
        f.seek(at + 40); b = f.read(1); f.seek(at + 40); f.write(bytes([b[0] ^ 4]))
    # Without n2 there is no majority beside the damaged replica: it is not replaced, nothing is confirmed.
    own_cluster.do("kill", "n2")
    own_cluster.do("start", "n3"); own_cluster.do("await", "n3")
    q = Publisher(own_cluster, "n1", "hit", start=200, limit=210); q.start()
    time.sleep(2)
    assert not q.confirmed, f"{len(q.confirmed)} confirmed with the help of a replica that lost its memory"
    wait_until(lambda: "has lost its memory" in own_cluster.do("logs", "n3").stdout)
    log = own_cluster.do("logs", "n3").stdout.split("starting node")[-1]
    assert "has lost its memory" in log and log_phrase("asks its cluster to be replaced") not in log, "n3 does not say that one replica, and only that one, has lost its memory: " + log[-600:]
    own_cluster.do("start", "n2"); own_cluster.do("await", "n2")
    wait_until(lambda: len(q.confirmed) == 10, details=lambda: f"{len(q.confirmed)} of 10 confirmed after n2 is back")
    wait_until(lambda: whole(own_cluster, "n1", "hit"), details=lambda: f"the queue is not whole again: {own_cluster.ctl('n1', 'quorum_status', 'hit').stdout}")
    # What was made anew counts: with it and one other all is there and goes on.
    own_cluster.do("kill", "n1")
    k = Publisher(own_cluster, "n3", "hit", start=210, limit=220); k.start()
    wait_until(lambda: len(k.confirmed) == 10, details=lambda: f"{len(k.confirmed)} of 10 confirmed by n2 and the new replica of n3")
    consumer = Consumer(own_cluster, "n3", "hit"); consumer.start()
    consumer.wait_for(range(220))
    assert not check_deliveries(consumer.got, range(220), 220)
    for s in (q, k, consumer): s.stop()
    # It lives on under its new id, over a restart, too.
    own_cluster.do("start", "n1"); own_cluster.do("await", "n1")
    own_cluster.do("kill", "n3"); own_cluster.do("start", "n3"); own_cluster.do("await", "n3")
    wait_until(lambda: whole(own_cluster, "n3", "hit"), details=lambda: f"not whole after a restart: {own_cluster.ctl('n3', 'quorum_status', 'hit').stdout}")


def test_a_replica_of_which_the_log_holds_nothing_is_not_a_new_one(own_cluster):
    """The part of one node's log is damaged in which a queue began: nothing is left of its replica, which is not new for that."""
    own_cluster.declare("n1", "other"); own_cluster.declare("n1", "late")
    p = Publisher(own_cluster, "n1", "late", limit=100, size=100); p.start()
    wait_until(lambda: len(p.confirmed) == 100)
    p.stop()
    wait_until(lambda: whole(own_cluster, "n1", "late"))
    time.sleep(0.5)  # The metadata store of n3 commits its knowledge of the queue.
    own_cluster.do("kill", "n3")
    path = sorted(glob.glob(f"{own_cluster.root}/n3/wal/wal-*"))[-1]
    at = first_batch_of_newest_group(path)
    with open(path, "r+b") as f:
        f.seek(at); f.write(b"\0")
    own_cluster.do("kill", "n1")  # A new leader has to be elected, one that does not remember what n3 had; and nobody can replace that.
    own_cluster.do("start", "n3")
    time.sleep(1)
    q = Publisher(own_cluster, "n2", "late", start=100, limit=110); q.start()
    time.sleep(3)
    assert not q.confirmed, f"{len(q.confirmed)} confirmed with the help of a replica that lost its memory"
    own_cluster.do("start", "n1"); own_cluster.do("await", "n1")
    wait_until(lambda: len(q.confirmed) == 10, details=lambda: f"{len(q.confirmed)} of 10 confirmed after n1 is back")
    consumer = Consumer(own_cluster, "n2", "late"); consumer.start()
    consumer.wait_for(range(110))
    assert not check_deliveries(consumer.got, range(110), 110)
    q.stop(); consumer.stop()


@pytest.mark.smoke
def test_a_damaged_replica_of_a_deleted_queue_spares_the_next_of_its_name(own_cluster):
    """A queue is deleted and declared anew while a node is away whose replica of the old one is damaged: the new one stays."""
    own_cluster.declare("n1", "again")
    p = Publisher(own_cluster, "n1", "again", limit=200, size=300); p.start()
    wait_until(lambda: len(p.confirmed) == 200)
    p.stop()
    wait_until(lambda: whole(own_cluster, "n1", "again"))
    time.sleep(0.3)  # The metadata store of n3 commits its knowledge of the queue.
    own_cluster.do("kill", "n3")
    path = sorted(glob.glob(f"{own_cluster.root}/n3/wal/wal-*"))[-1]
    at, length = a_record_of_newest_group(path)
    with open(path, "r+b") as f:
        f.seek(at + 40); b = f.read(1); f.seek(at + 40); f.write(bytes([b[0] ^ 4]))
    k = own_cluster.connect("n1"); k.channel().queue_delete("again"); k.close()
    own_cluster.declare("n1", "again")
    q = Publisher(own_cluster, "n1", "again", limit=100, size=300); q.start()
    wait_until(lambda: len(q.confirmed) == 100)
    q.stop()
    own_cluster.do("start", "n3"); own_cluster.do("await", "n3")
    wait_until(lambda: whole(own_cluster, "n1", "again"), details=lambda: f"not whole: {own_cluster.ctl('n1', 'quorum_status', 'again').stdout}")
    assert "has lost its memory" in own_cluster.do("logs", "n3").stdout, "n3 found nothing damaged"
    consumer = Consumer(own_cluster, "n3", "again"); consumer.start()
    consumer.wait_for(range(100))
    assert not check_deliveries(consumer.got, range(100), 100)
    consumer.stop()
