"""force_boot: a damaged node that is alone in its cluster waits for an operator's word, and then goes on with what can be read. So does
one whose others are gone for good, in a cluster of its own; while one of them is there it is refused."""
import glob, os, time
from pathlib import Path

import pytest

from rabbitmq_tools import TOOLS, Tools
from stream_files import content_of
from waiting import wait_until
from warren import QUORUM, Cluster, Consumer, Publisher, log_phrase

pytestmark = pytest.mark.long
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


def damage(c, node, choose, offset=None):
    """One wrong bit in the middle of the entries of a group in the newest log file."""
    path = sorted(glob.glob(f"{c.root}/{node}/wal/wal-*"))[-1]
    found = records(path)
    mine = [(at, length) for at, length, kind in found[choose(found)] if kind == 1]
    at, length = mine[len(mine) // 2]
    at += length - 1 if offset is None else offset
    with open(path, "r+b") as f:
        f.seek(at); b = f.read(1); f.seek(at); f.write(bytes([b[0] ^ 4]))


def await_metadata_commit(c):
    """force_boot reads n1's metadata store, which is a sync behind its log."""
    mark = os.urandom(8).hex()
    c.ctl("n1", "set_global_parameter", mark, "1")
    wait_until(lambda: any(mark.encode() in content_of(path) for path in Path(c.root).glob("n1/meta/*/data.mdb")), "a commit to begin")
    c.ctl("n1", "clear_global_parameter", mark)  # The thread that commits applies this afterwards.


def fill(c, queue, count=200):
    c.declare("n1", queue)
    p = Publisher(c, "n1", queue, limit=count, size=300); p.start()
    wait_until(lambda: len(p.confirmed) == count)
    p.stop()
    await_metadata_commit(c)


def await_level(c, queue):
    """A confirm does not say which two nodes have the message."""
    def is_level():
        rows = c.json("n1", "quorum_status", queue)
        return all(r["Raft State"] in ("leader", "follower") for r in rows) and len({(r["Last Written"], r["Last Applied"]) for r in rows}) == 1
    wait_until(is_level, f"every replica of {queue} to have its messages")


def log_of(c, node):
    return c.do("logs", node).stdout.split("starting node")[-1]


def waits(c, node):
    """It does not serve, however often it is started."""
    for _ in range(2):
        logged = len(c.do("logs", node).stdout)
        c.do("start", node)
        wait_until(lambda: "warrenctl force_boot" in c.do("logs", node).stdout[logged:], "the log to say what to do")
        assert c.do("await", node, 2, check=False).returncode != 0, f"{node} serves although its log is damaged"
        c.do("kill", node)


def forced(c, node):
    c.ctl(node, "force_boot")
    c.do("start", node); c.do("await", node)
    left = lambda: [f for f in ("force_boot", "store.failed", "rejoin") if os.path.exists(f"{c.root}/{node}/{f}")]
    wait_until(lambda: not left(), "the notes to go", details=left)


def works(c, queue, expected):
    """What the queue holds is `expected` (a list of numbers, or a function of one), it takes more, and all that over a restart."""
    for start in range(2):
        more = range(FIRST_NEW + 10 * start, FIRST_NEW + 10 + 10 * start)
        p = Publisher(c, "n1", queue, start=more[0], limit=more[-1] + 1); p.start()
        wait_until(lambda: len(p.confirmed) == 10, details=lambda: f"start {start}: {len(p.confirmed)} of 10 confirmed")
        p.stop()
        if start == 0:
            c.do("kill", "n1"); c.do("start", "n1"); c.do("await", "n1")
            assert "DAMAGED" not in log_of(c, "n1") and "force_boot" not in log_of(c, "n1"), "the next start finds damage again: " + log_of(c, "n1")[:600]
    consumer = Consumer(c, "n1", queue); consumer.start()
    consumer.wait_for(range(FIRST_NEW, FIRST_NEW + 20))
    consumer.stop()
    old = [n for _, n, _ in consumer.got if n < FIRST_NEW]
    assert expected(old) if callable(expected) else old == expected, f"{len(old)} messages from before came: {old[:5]}...{old[-5:]}"


def nodes(c, node):
    return sorted(n.split("@")[0] for n in c.json(node, "cluster_status")["disk_nodes"])


@pytest.fixture(scope="module")
def small_files():
    with Cluster(1, conf="warren.wal_file_bytes = 1048576\n") as c:
        yield c


def test_a_damaged_metadata_log_costs_no_message(single):
    fill(single, "kept")
    single.do("kill", "n1")
    damage(single, "n1", lambda found: 1)
    waits(single, "n1")
    single.do("start", "n1")
    wait_until(lambda: "waiting" in single.ctl("n1", "status", check=False).stdout)
    single.ctl("n1", "force_boot")  # While it waits.
    single.do("kill", "n1")
    forced(single, "n1")
    works(single, "kept", list(range(200)))


def test_a_queue_with_a_damaged_log_keeps_what_lay_before(single):
    fill(single, "beside"); fill(single, "hit")
    single.do("kill", "n1")
    damage(single, "n1", max, 40 + 24)  # In the sequence number of a publish. Damage to its body would cost only that message.
    single.do("start", "n1"); single.do("await", "n1")
    p = Publisher(single, "n1", "hit", limit=1); p.start()
    time.sleep(2)
    assert not p.confirmed, "confirmed by a replica that lost its memory"
    p.stop()
    refusal = single.ctl("n1", "force_boot", check=False)
    assert refusal.returncode == 69, f"a node that runs: exit {refusal.returncode}"
    single.do("stop", "n1")
    forced(single, "n1")
    assert "behind" in log_of(single, "n1"), "the log does not say what is missing"
    works(single, "hit", lambda old: old == list(range(len(old))) and 50 < len(old) < 150)
    works(single, "beside", list(range(200)))


def test_without_a_log_the_queues_are_there_and_empty(single):
    fill(single, "emptied")
    single.do("kill", "n1")
    for f in glob.glob(f"{single.root}/n1/wal/*"): os.remove(f)
    waits(single, "n1")
    forced(single, "n1")
    works(single, "emptied", [])


@pytest.mark.smoke
def test_a_disk_that_failed_but_can_be_read_loses_nothing(single):
    fill(single, "marked")
    single.do("stop", "n1")
    with open(f"{single.root}/n1/store.failed", "w") as f: f.write("fdatasync: Input/output error")
    waits(single, "n1")
    forced(single, "n1")
    works(single, "marked", list(range(200)))


def test_segments_are_found_without_their_damaged_checkpoint(small_files):
    fill(small_files, "long", 6000)
    wait_until(lambda: len(glob.glob(f"{small_files.root}/n1/seg/seg-*[0-9a-f]")) > 1 and glob.glob(f"{small_files.root}/n1/seg/groups-????????????????"))
    small_files.do("kill", "n1")
    path = sorted(glob.glob(f"{small_files.root}/n1/seg/groups-????????????????"))[-1]
    with open(path, "r+b") as f: f.seek(100); f.write(b"damaged!")
    waits(small_files, "n1")
    forced(small_files, "n1")
    works(small_files, "long", list(range(6000)))


def test_queues_with_damaged_segments_can_be_deleted_and_made_anew(small_files):
    """What nothing can be made of: the queue is without a leader until it is deleted, and the others are not touched."""
    fill(small_files, "broken", 6000)
    time.sleep(1)
    # Later segments may hold messages of the sound queue, if a WAL file ends among them.
    segments = wait_until(lambda: glob.glob(f"{small_files.root}/n1/seg/seg-*[0-9a-f]"), "a segment")
    fill(small_files, "sound")
    small_files.do("kill", "n1")
    for path in filter(os.path.exists, segments):
        with open(path, "r+b") as f: f.truncate(os.path.getsize(path) // 2)
    small_files.do("start", "n1"); small_files.do("await", "n1", 5, check=False)
    small_files.do("kill", "n1")
    forced(small_files, "n1")
    works(small_files, "sound", list(range(200)))
    small_files.ctl("n1", "delete_queue", "broken")
    small_files.declare("n1", "broken")
    works(small_files, "broken", [])


@pytest.mark.smoke
def test_force_boot_is_refused_while_another_member_is_there(cluster):
    fill(cluster, "shared")
    await_level(cluster, "shared")
    for n in ("n1", "n3"): cluster.do("kill", n)
    for f in glob.glob(f"{cluster.root}/n3/wal/*"): os.remove(f)
    cluster.ctl("n3", "force_boot")
    cluster.do("start", "n3")
    wait_until(lambda: "force_boot is refused: node n2@localhost" in log_of(cluster, "n3"))
    wait_until(lambda: not os.path.exists(f"{cluster.root}/n3/force_boot"), "the word to go, which a later start would find")
    cluster.do("start", "n1")
    for n in ("n1", "n2", "n3"): cluster.do("await", n)
    consumer = Consumer(cluster, "n3", "shared"); consumer.start()
    consumer.wait_for(range(200))
    consumer.stop()


@pytest.mark.smoke
def test_what_start_scripts_for_rabbitmq_do_forces_no_boot(cluster):
    tools = Tools(cluster.sandbox.directory, f"{cluster.root}/n1.conf")
    assert "Nothing was changed" in tools.run("rabbitmqctl", "force_boot").stdout, "while the node runs"
    for n in ("n1", "n2", "n3"): cluster.do("kill", n)
    for tool in TOOLS.split():
        assert "Nothing was changed" in tools.run(tool, "force_boot").stdout
    assert not os.path.exists(f"{cluster.root}/n1/force_boot")
    Path(cluster.root, "n1", "force_load").touch()
    cluster.do("start", "n1", env={"RABBITMQ_FORCE_BOOT": "yes"})
    wait_until(lambda: "majority" in cluster.waiting_for("n1"), "n1 to wait")
    assert log_phrase("force_boot: looking for") not in log_of(cluster, "n1")
    for n in ("n2", "n3"): cluster.do("start", n)
    for n in ("n1", "n2", "n3"): cluster.do("await", n)
    assert nodes(cluster, "n1") == ["n1", "n2", "n3"]


@pytest.mark.smoke
@pytest.mark.parametrize("tool, verb", [("warrenctl", "force_boot"), ("rabbitmqctl", "force_standalone_khepri_boot")])
def test_a_node_that_finds_its_majority_drops_the_request(cluster, tool, verb):
    marker = Path(cluster.root, "n1", "force_boot")
    for n in ("n1", "n2", "n3"): cluster.do("kill", n)
    cluster.do("start", "n1")
    wait_until(lambda: "majority" in cluster.waiting_for("n1"), "n1 to wait")
    if tool == "warrenctl":
        cluster.ctl("n1", verb)
    else:
        Tools(cluster.sandbox.directory, f"{cluster.root}/n1.conf").run(tool, verb)
    assert marker.exists()
    for n in ("n2", "n3"): cluster.do("start", n)
    for n in ("n1", "n2", "n3"): cluster.do("await", n)
    wait_until(lambda: not marker.exists(), "the request to go, which would split a later start")


def test_a_survivor_forms_its_own_cluster_which_others_join_only_as_new_nodes(cluster):
    fill(cluster, "survivor"); cluster.declare("n1", "idle")
    await_level(cluster, "survivor")
    cluster.declare("n2", "elsewhere", {**QUORUM, "x-quorum-initial-group-size": 1})
    wait_until(lambda: cluster.leader("n1", "elsewhere"))
    await_metadata_commit(cluster)
    for n in ("n1", "n2", "n3"): cluster.do("kill", n)
    forced(cluster, "n1")
    assert nodes(cluster, "n1") == ["n1"], f"its cluster has {nodes(cluster, 'n1')}"
    works(cluster, "survivor", list(range(200)))
    works(cluster, "idle", [])
    cluster.ctl("n1", "delete_queue", "elsewhere")
    # They were not gone: they are a majority of what was, and no part of what is.
    for n in ("n2", "n3"): cluster.do("start", n)
    for n in ("n2", "n3"): cluster.do("await", n)
    cluster.declare("n2", "theirs"); cluster.declare("n1", "ours")
    assert nodes(cluster, "n1") == ["n1"], f"later its cluster has {nodes(cluster, 'n1')}"
    assert "theirs" not in [q["name"] for q in cluster.json("n1", "list_queues", "name")], "n1 knows a queue of the others"
    assert "ours" not in [q["name"] for q in cluster.json("n2", "list_queues", "name")], "the others know a queue of n1"
    # Without their data they join.
    for n in ("n2", "n3"): cluster.do("wipe", n)
    for n in ("n2", "n3"): cluster.do("start", n)
    for n in ("n2", "n3"): cluster.do("await", n)
    cluster.ctl("n1", "-q", "await_online_nodes", "3")
    assert "ours" in [q["name"] for q in cluster.json("n3", "list_queues", "name")], "n3 does not know the queues"


def test_a_crash_at_any_point_of_force_boot_loses_nothing(cluster):
    """Killed again and again while it does all that, with a damaged log and with others that are gone."""
    fill(cluster, "again")
    await_level(cluster, "again")
    for n in ("n1", "n2", "n3"): cluster.do("kill", n)
    damage(cluster, "n1", lambda found: 1)
    cluster.ctl("n1", "force_boot"); cluster.do("start", "n1")

    def knows_it_is_alone():
        try: return os.path.getsize(f"{cluster.root}/n1/force_boot") > 0
        except FileNotFoundError: return True  # It has finished between two looks.

    wait_until(knows_it_is_alone, step_s=0.005)
    cluster.do("kill", "n1")
    for k in range(25):
        cluster.do("start", "n1")
        time.sleep(0.01 * k)
        cluster.do("kill", "n1")
    forced(cluster, "n1")
    assert nodes(cluster, "n1") == ["n1"], f"its cluster has {nodes(cluster, 'n1')}"
    works(cluster, "again", list(range(200)))


def test_a_replica_known_as_damaged_is_whole_afterwards(own_cluster):
    """The queue's record says that this replica lost its memory, and then it is the last one."""
    fill(own_cluster, "last")
    await_level(own_cluster, "last")
    for n in ("n2", "n1"): own_cluster.do("kill", n)
    damage(own_cluster, "n1", max)
    own_cluster.do("start", "n1"); own_cluster.do("await", "n1")
    wait_until(lambda: "it is to be made anew" in log_of(own_cluster, "n1"))
    fill(own_cluster, "behind the mark")
    for n in ("n3", "n1"): own_cluster.do("kill", n)
    forced(own_cluster, "n1")
    works(own_cluster, "last", lambda old: old == list(range(len(old))) and 50 < len(old) < 150)


@pytest.mark.parametrize("kept", ["a part", "nothing"])
def test_a_replica_whose_log_ends_before_it_was_added_takes_over(own_cluster, kept):
    """A replica that is still being filled has such a log too."""
    own_cluster.declare("n2", "added", {**QUORUM, "x-quorum-initial-group-size": 1})
    p = Publisher(own_cluster, "n2", "added", limit=200, size=300); p.start()
    wait_until(lambda: len(p.confirmed) == 200)
    p.stop()
    own_cluster.ctl("n2", "add_member", "added", "n1@localhost")
    await_level(own_cluster, "added")
    await_metadata_commit(own_cluster)
    for n in ("n1", "n2", "n3"): own_cluster.do("kill", n)
    if kept == "nothing":
        for f in glob.glob(f"{own_cluster.root}/n1/wal/*"): os.remove(f)
    else:
        damage(own_cluster, "n1", max, 40 + 24)
    forced(own_cluster, "n1")
    assert "still count the nodes" not in log_of(own_cluster, "n1")
    works(own_cluster, "added", [] if kept == "nothing" else lambda old: old == list(range(len(old))) and 50 < len(old) < 150)
