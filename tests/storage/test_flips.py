"""Wrong bits in every kind of file of one stopped node of three (law 2: damage is amnesia, never a silent cut). Whatever is flipped:
nothing confirmed is lost, no queue vanishes, and the node heals, or its log says what to do.

  FLIPS_SEED=n FLIPS_ROUNDS=n repeats a run, and sets the rounds per kind of file (1)."""
import glob, json, os, random, time

import pytest

from sizes import size
from waiting import wait_until
from warren import Cluster, Consumer, Publisher, check_deliveries, log_phrase

DROPPED_GROUP = "was deleted, or left this node, while it was away"
pytestmark = [pytest.mark.long, pytest.mark.has_long_form,
              pytest.mark.keeps_vhost("the same queues go through all damage, and the last test reads them")]
SEED = int(os.environ.get("FLIPS_SEED", time.time_ns() % 1000000))
ROUNDS = size("FLIPS_ROUNDS", 1, long=5)
rng = random.Random(SEED)
QUEUES = ["flips0", "flips1", "flips2"]
KINDS = {"log": "wal/wal-*", "segment": "seg/seg-*[0-9a-f]", "checkpoint": "seg/groups-*[0-9a-f]", "metadata": "meta/**/data.mdb",
         "log kept by a segment": "seg/seg-*.wal", "name of the metadata": "meta/CURRENT", "identity": "identity"}
published = dict.fromkeys(QUEUES, 0)
confirmed = {q: [] for q in QUEUES}


def publish(c, node, count):
    for q in QUEUES:
        p = Publisher(c, node, q, size=3000, start=published[q], limit=published[q] + count)
        p.start()
        wait_until(lambda: len(p.confirmed) == count, details=lambda: f"{q}: {len(p.confirmed)} of {count} confirmed")
        published[q] += count
        confirmed[q] += p.confirmed
        p.stop()


def flip(files):
    """Some bits of some of the files, within what they hold."""
    said = []
    for path in rng.sample(files, min(len(files), rng.choice([1, 1, 2]))):
        with open(path, "rb") as f: held = max(len(f.read().rstrip(b"\0")), 1)
        with open(path, "r+b") as f:
            for _ in range(rng.choice([1, 3, 20])):
                at, bit = rng.randrange(held), rng.randrange(8)
                f.seek(at); b = f.read(1)[0]; f.seek(at); f.write(bytes([b ^ 1 << bit]))
                said.append(f"{os.path.basename(path)}+{at}.{bit}")
    return said


def says_what_to_do(log):
    return any(word in log for word in ("forget_cluster_node", "Move its data directory away"))


def is_whole(c, node):
    """Up, and each queue has three members that vote and are level."""
    if c.ctl(node, "-q", "await_startup", "--timeout", "1", check=False).returncode: return False
    for q in QUEUES:
        p = c.ctl("n1", "quorum_status", q, "--formatter", "json", check=False)
        rows = json.loads(p.stdout) if p.returncode == 0 else []
        if len(rows) != 3 or len({r["Last Applied"] for r in rows}) != 1 or any(r["Raft State"] not in ("leader", "follower") for r in rows): return False
        if any(r["Membership"] != "voter" for r in rows): return False
    return True


def stop_with_files(c, kind):
    """Stops n3 and returns its files of one kind.

    Damage of an earlier round is found only when it is read. If n3 has begun to heal from it since, it may
    have no data yet, so it first gets the time to finish.
    """
    publish(c, "n1", 250)
    c.do(rng.choice(["stop", "kill"]), "n3")
    if os.path.exists(f"{c.root}/n3/healed"):
        c.do("start", "n3")
        wait_until(lambda: is_whole(c, "n3"), "n3 to heal", step_s=0.1)
        os.remove(f"{c.root}/n3/healed")
        publish(c, "n1", 250)
        c.do(rng.choice(["stop", "kill"]), "n3")
        assert not os.path.exists(f"{c.root}/n3/healed"), "n3 has begun to heal again without new damage"
    return sorted(glob.glob(f"{c.root}/n3/{KINDS[kind]}", recursive=True))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, conf="warren.wal_file_bytes = 1MiB\nwarren.memtable_bytes = 4MiB\n") as c:
        yield c


def test_there_are_segments_checkpoints_and_a_log_to_damage(cluster):
    for q in QUEUES: cluster.declare("n1", q)
    publish(cluster, "n1", 700)
    wait_until(lambda: all(glob.glob(f"{cluster.root}/n3/{pattern}", recursive=True) for pattern in KINDS.values()), "a file of each kind")


@pytest.mark.parametrize("run", range(ROUNDS))
@pytest.mark.parametrize("kind", KINDS)
def test_a_node_with_flipped_bits_heals_or_says_what_to_do(cluster, kind, run):
    files = stop_with_files(cluster, kind)
    assert files, f"n3 has no such file: {os.listdir(f'{cluster.root}/n3')}"
    print(f"# FLIPS_SEED={SEED}, flipped: {flip(files)[:6]}")
    started = len(cluster.do("logs", "n3").stdout)
    cluster.do("start", "n3")

    def outcome():
        if is_whole(cluster, "n3"): return "healed"
        if cluster.do("pid", "n3", check=False).returncode: return "ended"
        return says_what_to_do(cluster.do("logs", "n3").stdout[started:]) and cluster.waiting_for("n3") and "waits"

    healed = wait_until(outcome, "n3 to heal, end or say what to do", step_s=0.1) == "healed"
    log = cluster.do("logs", "n3").stdout[started:]
    assert healed or says_what_to_do(log), "n3 is not whole, and does not say what to do: " + " | ".join(log.splitlines()[-4:])
    assert log_phrase(DROPPED_GROUP) not in log, "n3 took queues for deleted"
    if not healed:  # What it says to do: forget it, and let it come back empty.
        print(f"# {kind}: healed by hand; it said: {log.splitlines()[-1][:200] if log else ''}")
        cluster.do("wipe", "n3")
        wait_until(lambda: "n3@localhost" not in cluster.json("n1", "cluster_status")["running_nodes"])
        cluster.ctl("n1", "forget_cluster_node", "n3@localhost", check=False)
        cluster.do("start", "n3")
        wait_until(lambda: is_whole(cluster, "n3"), step_s=0.1, details="n3 is not whole after it came back empty")
    elif os.path.exists(f"{cluster.root}/n3/healed"):
        os.remove(f"{cluster.root}/n3/healed")  # Not the same disk twice, as far as the next round is concerned.


def test_everything_confirmed_is_on_the_damaged_node_and_one_other(cluster):
    """n3 and one other have everything."""
    cluster.do("kill", "n1")
    for q in QUEUES:
        wait_until(lambda: cluster.leader("n3", q) in ("n2", "n3"), details=lambda: f"{q} has no leader")
        k = Consumer(cluster, "n3", q)
        k.start()
        k.wait_for(confirmed[q])
        assert not check_deliveries(k.got, confirmed[q], published[q])
        k.stop()
