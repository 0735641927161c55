"""Full disks (issue item 5, AL-01, AL-10): nodes on small loop-mounted file systems. Publishing stops with a clear state, consuming and
settling go on, and all recovers by itself; nothing confirmed is lost and no node ends. Needs root and a loop device."""
import errno, glob, json, os, shutil, subprocess, sys, time

import pytest

from waiting import LIMIT_S, wait_until
from warren import Cluster, Consumer, Publisher, build, check_deliveries, own_listeners, report_time

pytestmark = pytest.mark.long
SMALL_MB = 96
ROUNDS = int(os.environ.get("ROUNDS", "1"))  # Of the restarts.
RESERVES = ["wal/reserve", "wal/reserve-last", "wal/free-*"]
CONF = "warren.wal_file_bytes = 4MiB\nwarren.memtable_bytes = 8MiB\ndisk_free_limit.absolute = {limit}\n"


class Small:
    """Moves nodes' data to file systems of SMALL_MB."""

    def __init__(self, c, nodes):
        self.c, self.nodes = c, nodes

    def __enter__(self):
        for n in self.nodes:
            image, d = f"{self.c.root}/{n}.img", f"{self.c.root}/{n}"
            self.c.do("stop", n)
            shutil.move(d, d + ".before")
            os.mkdir(d)
            for command in (["truncate", "-s", f"{SMALL_MB}M", image], ["mkfs.ext4", "-q", "-F", "-m", "0", image], ["mount", "-o", "loop", image, d],
                            ["cp", "-a", d + ".before/.", d]):
                subprocess.run(command, check=True, capture_output=True)
            shutil.rmtree(d + ".before")
            self.c.do("start", n)
        for n in self.nodes:
            self.c.do("await", n)
        self.c.ctl("n1", "-q", "await_online_nodes", str(self.c.nodes))
        return self

    def __exit__(self, kind, value, tb):
        for n in self.nodes:
            self.c.do("kill", n, check=False)
            subprocess.run(["umount", "--lazy", f"{self.c.root}/{n}"], capture_output=True)


class Told(Publisher):
    """A publisher that notes when the server blocks it."""

    def __init__(self, *args, **more):
        super().__init__(*args, **more)
        self.told = []

    def begin(self):
        self.connection.add_on_connection_blocked_callback(lambda c, f: self.told.append(f.method.reason))
        self.connection.add_on_connection_unblocked_callback(lambda c, f: self.told.append("unblocked"))
        super().begin()


def alarms(c, node):
    p = c.ctl(node, "-q", "check_alarms", check=False)
    return p.stdout.split("\n")[:-1] if p.returncode == 69 else []


def room(c, n):
    s = os.statvfs(f"{c.root}/{n}")
    return s.f_bavail * s.f_frsize >> 20


def publish_until_full(c, full, publisher_at, queue):
    """Until the publisher is told. Returns it, still connected."""
    pids = {n: c.pid(n) for n in full}
    p = Told(c, publisher_at, queue, size=10000, window=400)
    p.start()
    wait_until(lambda: p.told or p.error, step_s=0.001, details=lambda: f"not blocked after {len(p.confirmed)} messages; room: {[room(c, n) for n in full]} MB")
    p.paused = True  # What it has sent may still be taken.
    assert not p.told or p.told[0] == "low on disk", f"told {p.told}"
    for n in ("n1", "n2", "n3"):
        wait_until(lambda: any("Free disk space alarm on node" in a for a in alarms(c, n)), details=lambda: f"{n} knows of no alarm")
    # It may clear for a moment, while retirement finds room: what was published meanwhile sets it again.
    wait_until(lambda: p.told[-1:] != ["low on disk"] or "disk" in [a["resource"] for a in c.json(full[0], "status")["alarms"]], details=lambda: f"status of {full[0]} shows no alarm")
    assert {n: c.pid(n) for n in full} == pids, "a node ended"
    print(f"# {len(p.confirmed)} confirmed, {len(p.by_tag)} open, room in MB: {[room(c, n) for n in full]}")
    return p


def drain_and_go_on(c, p, full, consumer_at, queue, more=500, give_room=None):
    """Consumes everything, with acks, while publishers are blocked; then publishing goes on by itself, or when room is given."""
    k = Consumer(c, consumer_at, queue)
    k.start()
    k.wait_for(p.confirmed)
    if give_room: give_room()
    wait_until(lambda: p.told[-1:] != ["low on disk"] or p.error, details=lambda: f"still blocked after everything was consumed: {p.told}, {alarms(c, 'n1')}; room: {[room(c, n) for n in full]} MB")
    p.paused = False
    before = len(p.confirmed)
    wait_until(lambda: len(p.confirmed) > before + more or p.error, details="nothing more is confirmed after the alarm")
    assert p.drain(), f"{len(p.by_tag)} publishes were never confirmed"
    k.wait_for(p.confirmed)
    assert not check_deliveries(k.got, p.confirmed, p.next)
    assert not [str(x.error) for x in (p, k) if x.error]
    p.stop(); k.stop()


def fill_and_drain(c, full, queue, lead, consumer_at):
    c.declare("n1", queue)
    c.lead(queue, lead)
    p = publish_until_full(c, full, lead, queue)
    drain_and_go_on(c, p, full, consumer_at, queue)


def restarted(c, queue):
    """A node is killed while its disk is full, and starts again on it."""
    c.declare("n1", queue)
    p = publish_until_full(c, ["n1"], "n2", queue)
    c.do("kill", "n1")
    c.do("start", "n1")
    c.do("await", "n1")
    # Unless the start found room, of the log's files that were not needed any more.
    wait_until(lambda: alarms(c, "n2") or os.path.exists(f"{c.root}/n1/wal/reserve"), details="no alarm after the restart, and no reserve")
    drain_and_go_on(c, p, ["n1"], "n3", queue)


def fill_up(d):
    """Not a block is left, nor comes back by what the file system frees late."""
    fd = os.open(f"{d}/fill", os.O_CREAT | os.O_WRONLY)
    at, before = 0, -1
    while at != before:
        before = at
        os.fsync(fd)
        for chunk in (1 << 20, 1 << 16, 4096, 1024):
            try:
                while True:
                    os.posix_fallocate(fd, at, chunk)
                    at += chunk
            except OSError as e:
                if e.errno != errno.ENOSPC: raise
    os.close(fd)
    s = os.statvfs(d)
    return s.f_bavail * s.f_frsize


def filled_by_others(c, queue, used_up):
    """A node is killed, somebody else fills its disk to the last byte, and it starts. `used_up`: files that had been used up before."""
    c.declare("n1", queue)
    p = Told(c, "n2", queue, size=5000, window=400, rate=2000)
    p.start()
    wait_until(lambda: len(p.confirmed) > 1000, details=lambda: repr(p.error))
    c.do("kill", "n1")
    for pattern in used_up:
        for path in glob.glob(f"{c.root}/n1/{pattern}"): os.remove(path)
    assert fill_up(f"{c.root}/n1") == 0
    logged = len(c.do("logs", "n1").stdout)
    c.do("start", "n1")
    if "identity.spare" in used_up:
        said = "waiting for room"
        wait_until(lambda: said in c.do("logs", "n1").stdout[logged:], details="does not say that it waits for room")
        os.remove(f"{c.root}/n1/fill")
    c.do("await", "n1")
    if "identity.spare" in used_up:
        assert p.drain(), "not everything was confirmed"
        k = Consumer(c, "n1", queue)
        k.start()
        k.wait_for(p.confirmed)
        assert not check_deliveries(k.got, p.confirmed, p.next)
        p.stop(); k.stop()
        return
    # Unless the start found room for a reserve, of the log's files that were not needed any more.
    wait_until(lambda: p.told[-1:] == ["low on disk"] or os.path.exists(f"{c.root}/n1/wal/reserve") or p.error, details=lambda: f"not blocked after the start: {p.told}, {alarms(c, 'n2')}")
    p.paused = True
    drain_and_go_on(c, p, ["n1"], "n1", queue, give_room=lambda: os.remove(f"{c.root}/n1/fill"))


def listeners(box):
    return f"listeners.tcp.default = 127.0.0.1:{box.spare_port()}\nwarren.cluster.listener = 127.0.0.1:{box.spare_port()}\n{own_listeners(box)}"


# A stop that somebody else asked for is pending when the program begins.
PENDING = [sys.executable, "-c", """import os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
me = os.getpid()
if (child := os.fork()) == 0: os.kill(me, signal.SIGTERM); os._exit(0)
os.waitpid(child, 0)
os.execv(sys.argv[1], sys.argv[1:])"""]


def why_no_loop_mounts(d):
    os.makedirs(d, exist_ok=True)
    try:
        for command in (["truncate", "-s", "8M", d + ".img"], ["mkfs.ext4", "-q", "-F", d + ".img"], ["mount", "-o", "loop", d + ".img", d]):
            p = subprocess.run(command, capture_output=True, text=True)
            if p.returncode: return p.stderr.strip() or "failed"
        subprocess.run(["umount", d], check=True)
        return None
    except FileNotFoundError as e:
        return str(e)
    finally:
        os.path.exists(d + ".img") and os.remove(d + ".img")


@pytest.fixture(scope="module", autouse=True)
def loop_mounts(tmp_path_factory):
    if why := why_no_loop_mounts(str(tmp_path_factory.mktemp("loop") / "probe")): pytest.skip(f"no loop-mounted file systems here: {why}")


@pytest.fixture(scope="module")
def one_small():
    """Without a limit, so that the disk really becomes full."""
    with Cluster(3, conf=CONF.format(limit="0")) as c, Small(c, ["n1"]):
        yield c


@pytest.fixture
def small_single():
    with Cluster(1, conf=CONF.format(limit="0")) as c, Small(c, ["n1"]):
        yield c


@pytest.fixture
def with_limit():
    with Cluster(3, conf=CONF.format(limit="10MB")) as c, Small(c, ["n1"]):
        yield c


@pytest.mark.smoke
def test_free_room_is_what_is_available_to_the_node(box):
    """AL-10: what a node reports is what is available to it, whatever the blocks, what is kept for root, bind mounts and names."""
    top_dir = f"{box.directory}/measured"
    place, data = f"{top_dir}/disk", f"{top_dir}/m\u00fc\u00dfig und leer"
    image, socket, conf = f"{top_dir}/img", f"{top_dir}/s", f"{top_dir}/conf"
    shutil.rmtree(top_dir, ignore_errors=True)
    os.makedirs(place); os.makedirs(data)
    with open(conf, "w") as f: f.write(f"warren.data_dir = {data}\nwarren.control_socket = {socket}\nwarren.wal_file_bytes = 4MiB\ndisk_free_limit.absolute = 1MB\n{listeners(box)}")
    p = None
    try:
        for command in (["truncate", "-s", f"{SMALL_MB}M", image], ["mkfs.ext4", "-q", "-F", "-b", "1024", "-m", "20", image], ["mount", "-o", "loop", image, place],
                        ["mount", "--bind", place, data]):
            subprocess.run(command, check=True, capture_output=True)
        with open(f"{top_dir}/log", "w") as log: p = subprocess.Popen([f"{build}/warren", "--config", conf, "--node", "n1@localhost"], stdout=log, stderr=log)

        def reported():
            q = subprocess.run([f"{build}/warrenctl", "--socket", socket, "status", "--formatter", "json"], capture_output=True, text=True)
            return json.loads(q.stdout)["disk_free"] if q.returncode == 0 else None

        def differs():
            s, r = os.statvfs(data), reported()
            return None if isinstance(r, int) and abs(r - s.f_bavail * s.f_frsize) < 1 << 20 else f"{r} reported, available {s.f_bavail * s.f_frsize}, free {s.f_bfree * s.f_frsize}"

        wait_until(lambda: not differs(), step_s=0.2, details=lambda: [differs()] + open(f"{top_dir}/log").read().splitlines()[-5:])
        subprocess.run(["fallocate", "-l", "20M", f"{place}/fill"], check=True)
        wait_until(lambda: not differs(), step_s=0.2, details=differs)
    finally:
        if p: p.kill(); p.wait()
        for d in (data, place): subprocess.run(["umount", d], capture_output=True)
        shutil.rmtree(top_dir, ignore_errors=True)


def test_a_new_node_on_a_full_disk_waits_for_room_and_can_be_stopped(box):
    """A node without a past, on a disk without a byte left."""
    place = f"{box.directory}/blank"
    data, image, socket, conf, log = f"{place}/data", f"{box.directory}/blank.img", f"{place}/s", f"{box.directory}/blank.conf", f"{box.directory}/blank.log"
    shutil.rmtree(place, ignore_errors=True)
    os.makedirs(place)
    with open(conf, "w") as f: f.write(f"warren.data_dir = {data}\nwarren.control_socket = {socket}\nwarren.wal_file_bytes = 4MiB\n{listeners(box)}")
    p = None

    def begin(before=()):
        with open(log, "w") as f: return subprocess.Popen([*before, f"{build}/warren", "--config", conf, "--node", "n1@localhost"], stdout=f, stderr=f)

    def is_up(): return subprocess.run([f"{build}/warrenctl", "--socket", socket, "-q", "await_startup", "--timeout", "1"], capture_output=True).returncode == 0
    try:
        for command in (["truncate", "-s", f"{SMALL_MB}M", image], ["mkfs.ext4", "-q", "-F", "-m", "0", image], ["mount", "-o", "loop", image, place]):
            subprocess.run(command, check=True, capture_output=True)
        assert fill_up(place) == 0
        p = begin()
        wait_until(lambda: "waiting for room" in open(log).read(), details="does not say that it waits for room")
        p.terminate()
        assert p.wait(LIMIT_S) == 0, f"told to end it ended with {p.returncode}"
        p = begin(PENDING)  # As a process that starts itself again finds it.
        assert p.wait(LIMIT_S) == 0, "told to end before it waits"
        p = begin()
        wait_until(lambda: "waiting for room" in open(log).read(), details="the second time it does not say so")
        os.remove(f"{place}/fill")
        wait_until(is_up, step_s=0.2, details=lambda: open(log).read().splitlines()[-5:])
    finally:
        if p: p.kill(); p.wait()
        subprocess.run(["umount", place], capture_output=True)
        for path in (image, conf, log): os.path.exists(path) and os.remove(path)


@pytest.mark.smoke
def test_a_single_node_on_a_full_disk_delivers_and_settles(small_single):
    """A single node on a disk without a byte left and nothing in reserve: what it has is read and settled, in the file that the log has."""
    small_single.declare("n1", "alone")
    p = Told(small_single, "n1", "alone", size=2000, limit=1500)
    p.start()
    wait_until(lambda: len(p.confirmed) == 1500 or p.error, details=lambda: f"{len(p.confirmed)} confirmed")
    p.stop()
    small_single.do("kill", "n1")
    for pattern in RESERVES:
        for path in glob.glob(f"{small_single.root}/n1/{pattern}"): os.remove(path)
    assert fill_up(f"{small_single.root}/n1") == 0
    small_single.do("start", "n1")
    small_single.do("await", "n1")
    wait_until(lambda: alarms(small_single, "n1"), details="no alarm")
    k = Consumer(small_single, "n1", "alone")
    k.start()
    k.wait_for(p.confirmed)
    wait_until(lambda: small_single.json("n1", "list_queues", "name", "messages") == [{"name": "alone", "messages": 0}], details="not settled")
    more = Told(small_single, "n1", "alone", size=2000, limit=1600, start=1500)
    more.start()
    wait_until(lambda: more.told == ["low on disk"], details=lambda: f"not blocked: {more.told}")
    os.remove(f"{small_single.root}/n1/fill")
    wait_until(lambda: more.told == ["low on disk", "unblocked"] and len(more.confirmed) == 100, details=lambda: f"does not go on: {more.told}, {len(more.confirmed)}")
    k.wait_for(p.confirmed + more.confirmed)
    assert not check_deliveries(k.got, p.confirmed + more.confirmed, more.next)
    more.stop(); k.stop()


def test_room_taken_by_others_blocks_until_it_is_back(with_limit):
    """AL-01: somebody else's file takes the room and goes again."""
    with_limit.declare("n1", "other")
    p = Told(with_limit, "n2", "other", size=500, rate=500)
    p.start()
    p.await_ready()
    fill = f"{with_limit.root}/n1/fill"
    subprocess.run(["fallocate", "-l", str((room(with_limit, "n1") - 3) << 20), fill], check=True)
    wait_until(lambda: p.told == ["low on disk"], details=lambda: f"not blocked: {p.told}, room {room(with_limit, 'n1')} MB")
    os.remove(fill)
    freed = time.monotonic()
    wait_until(lambda: p.told == ["low on disk", "unblocked"], details=lambda: f"not unblocked: {p.told}, room {room(with_limit, 'n1')} MB")
    report_time("unblocked", time.monotonic() - freed, 10)
    assert p.drain(), f"{len(p.by_tag)} publishes were never confirmed"
    k = Consumer(with_limit, "n1", "other")
    k.start()
    k.wait_for(p.confirmed)
    assert not check_deliveries(k.got, p.confirmed, p.next)
    p.stop(); k.stop()


def test_three_full_disks_stop_publishing_until_the_queue_is_drained():
    with Cluster(3, conf=CONF.format(limit="0")) as c, Small(c, ["n1", "n2", "n3"]):
        fill_and_drain(c, ["n1", "n2", "n3"], "all", "n1", "n2")


def test_one_full_disk_of_three_stops_publishing_until_the_queue_is_drained(one_small):
    fill_and_drain(one_small, ["n1"], "one", "n1", "n2")


@pytest.mark.parametrize("run", range(ROUNDS))
def test_a_node_killed_while_its_disk_is_full_starts_again_on_it(one_small, run):
    restarted(one_small, f"restarted {run}")


@pytest.mark.parametrize("run", range(ROUNDS))
@pytest.mark.parametrize("used_up", [[], RESERVES], ids=["with reserves", "without reserves"])
def test_a_node_starts_on_a_disk_that_others_have_filled(one_small, used_up, run):
    filled_by_others(one_small, f"filled {len(used_up)} {run}", used_up)


def test_a_node_without_room_for_its_identity_waits_for_some(one_small):
    filled_by_others(one_small, "waits", [*RESERVES, "identity.spare"])
