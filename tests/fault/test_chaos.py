"""Chaos (CL-11): nodes on hosts of their own are killed, stopped, paused, wiped, lose power, lose or slow their links, run out of disk,
one or several at a time, while clients on every node publish and consume and keep books (tests/ledger). Shovels, federation
links and MQTT clients run beside them, with books of their own (tests/lib/chaos_flows.py). After each healing
every queue must become usable on every node. `make bench-faults` allows it 5 s, to which the time is added in which the machine's own disk stood still.

CHAOS_S=n seconds of faults (10; the full form is 1800, `make chaos`), CHAOS_SEED=n runs the same schedule again,
CHAOS_FAULTS=kind,kind… only these, CHAOS_SKIP=kind,kind… all but these, CHAOS_KEEP=1 keeps the nodes' logs. The events stand in BUILD/chaos-SEED.log.
"""
import os, random, shutil, statistics, subprocess, time

import pytest

from chaos import ChaosCluster, Churn, Ledger, Machine
from chaos_flows import FLOWS_CONF, Flows
from sizes import size
from waiting import wait_until
from warren import IS_BENCH, QUORUM, build, report_time

CHAOS_S = size("CHAOS_S", 10.0, long=1800)
USABLE_S = 5.0
pytestmark = [pytest.mark.has_long_form, *([pytest.mark.timeout(CHAOS_S + 900)] if CHAOS_S > 10 else []),
              pytest.mark.keeps_vhost("the tests judge one run, which the fixture makes")]

# name:rate per publisher (one on each node):largest body:of 1,000 some large:prefetch:hold
QUEUES = ["many:300:3000:0:200:0", "large:30:1500:10:50:0", "small:100:200:0:300:0", "late:40:3000:0:100:60", "few:5:500:0:10:0", "hoard:60:3000:0:500:0"]
NAMES = [q.split(":")[0] for q in QUEUES]
KINDS = ["kill", "stop", "pause", "power", "power-all", "cut", "cut-one-way", "cut-partial", "cut-clients", "slow", "lossy", "wipe", "full-disk", "transfer", "kick", "restart-quick"]


class Chaos:
    def __init__(self, c, seed):
        self.c, self.rng = c, random.Random(seed)
        self.begun = time.monotonic()
        self.path = os.path.join(build, f"chaos-{seed}.log")
        self.file = open(self.path, "w")
        self.recent = []
        self.deck = []
        self.undo = []          # (text, function) of this round.
        self.counts = {}
        self.usable = []
        self.wrong = {k: [] for k in ("usable", "clients", "flows")}
        self.wiped = None
        self.last = {}
        chosen = os.environ.get("CHAOS_FAULTS")
        skipped = os.environ.get("CHAOS_SKIP", "").split(",")
        self.kinds = [k for k in (chosen.split(",") if chosen else KINDS) if k not in skipped]

    def log(self, text):
        line = f"{time.monotonic() - self.begun:8.3f} {text}"
        self.file.write(line + "\n")
        self.file.flush()
        self.recent = self.recent[-400:] + [line]

    def on_line(self, line):
        who, why = line.get("client"), line.get("why")
        if line["event"] == "down" and self.last.get(who) == why and why.startswith("cannot connect: "): return  # Once is enough.
        self.last[who] = why
        if line["event"] != "status": self.log("  client: " + " ".join(f"{k}={v}" for k, v in line.items() if k not in ("t",)))

    def next_kind(self):
        if not self.deck:
            self.deck = list(self.kinds)
            self.rng.shuffle(self.deck)
        return self.deck.pop()

    def nodes(self, count):
        names = self.c.names()
        self.rng.shuffle(names)
        return names[:count]

    def break_one(self, kind, n):
        """One fault; `n` is the node it hits if it hits one. What undoes it is noted."""
        c, r = self.c, self.rng
        self.counts[kind] = self.counts.get(kind, 0) + 1
        amount = r.random()
        others = [m for m in c.names() if m != n]
        r.shuffle(others)
        if kind in ("kill", "stop", "power") and c.is_up(n):
            self.log(f"{kind} {n}")
            took = c.end(n, kind)
            if kind == "stop": report_time(f"stop of {n}", took, 10)
            self.undo.append((f"start {n}", lambda: c.start(n)))
        elif kind == "power-all":
            self.log("power of all nodes")
            for m in [m for m in c.names() if c.is_up(m)]:
                c.end(m, "power")
                self.undo.append((f"start {m}", lambda m=m: c.start(m)))
        elif kind == "restart-quick" and c.is_up(n):
            self.log(f"kill and start {n}")
            c.end(n, "kill")
            c.start(n)
        elif kind == "pause" and c.is_up(n):
            self.log(f"pause {n}")
            c.pause(n)
            self.undo.append((f"resume {n}", lambda: c.resume(n)))
        elif kind == "wipe" and self.wiped is None:
            self.log(f"wipe {n}")
            c.wipe(n)
            self.wiped = n
            self.undo.append((f"start {n}", lambda: c.start(n)))
        elif kind == "cut":
            self.log(f"cut off {n}")
            c.isolate(n)
            self.undo.append(("heal links", c.heal))
        elif kind == "cut-one-way":
            to_all = amount < 0.5
            self.log(f"{n} is {'mute' if to_all else 'deaf'}")
            for m in others: c.cut(n, m, one_way=True) if to_all else c.cut(m, n, one_way=True)
            self.undo.append(("heal links", c.heal))
        elif kind == "cut-partial":
            one_way = amount < 0.3
            self.log(f"cut {n} {'->' if one_way else '<->'} {others[0]}")
            c.cut(n, others[0], one_way=one_way)
            self.undo.append(("heal links", c.heal))
        elif kind == "cut-clients":
            self.log(f"cut clients -> {n}")
            c.cut_clients(n)
            self.undo.append(("heal links", c.heal))
        elif kind == "slow":
            delay, rate = r.choice(((5, 20000), (30, 2000), (100, 500)))
            self.log(f"slow {n}: {delay} ms each way, {rate} kB/s")
            c.slow(n, delay, rate)
            self.undo.append((f"unslow {n}", lambda: c.unslow(n)))
        elif kind == "lossy":
            share = r.choice((0.02, 0.1, 0.3))
            self.log(f"lossy {n}: {share}")
            c.lossy(n, share)
            self.undo.append(("heal links", c.heal))
        elif kind == "full-disk":
            full = [n] if amount < 0.7 else c.names()
            left = r.choice((0, 0, 4, 30))
            self.log(f"disk of {' '.join(full)} full but for {left} MiB")
            for m in full:
                c.fill_disk(m, left)
                self.undo.append((f"room on {m}", lambda m=m: c.empty_disk(m)))
        elif kind == "transfer":
            for q in NAMES:
                to = r.choice(c.names())
                self.log(f"transfer {q} to {to}")
                try: c.ctl(next((m for m in c.names() if c.is_up(m)), n), "-q", "transfer_leadership", q, f"{to}@localhost", check=False, timeout=5)
                except subprocess.TimeoutExpired: pass  # Its node is paused.
        elif kind == "kick":
            self.log("kick 10")
            self.ledger.send("kick 10")

    def round(self, number):
        r, c = self.rng, self.c
        kinds = [self.next_kind() for _ in range(r.choice((1, 1, 1, 2, 2, 3)))]
        hold = r.choice((0.2, 0.5, 1.0, 2.0, 4.0, 7.0))
        targets = [r.choice(c.names()) for _ in kinds]
        for kind, n in zip(kinds, targets):
            self.break_one(kind, n)
            time.sleep(r.random() * 0.5)
        time.sleep(hold)
        c.look()
        r.shuffle(self.undo)
        for text, fn in self.undo:
            self.log(text)
            fn()
            time.sleep(r.random() * 0.3)
        self.undo = []
        c.look()
        if c.ended: return
        self.log(f"healed; probe {number}")
        healed = time.monotonic()
        p = self.ledger.probe(number)
        slowest = max(p["confirm_s"], p["get_s"])
        unusable = [m for m in p["missing"] if "no progress" not in m]
        stalled = self.machine.stalled(healed, healed + slowest)
        if stalled > 0: self.log(f"the machine's own disk stood still for {stalled:.1f} s of this")
        if unusable or (IS_BENCH and slowest > USABLE_S + stalled):
            self.wrong["usable"].append(f"round {number} ({', '.join(kinds)}): {slowest:.1f} s; {p['missing']}")
        idle = [m for m in p["missing"] if "no progress" in m]
        if idle or (IS_BENCH and p["clients_s"] > 20): self.wrong["clients"].append(f"round {number} ({', '.join(kinds)}): {p['clients_s']:.1f} s; {idle}")
        self.usable.append(slowest)
        self.log(f"usable after confirm {p['confirm_s']:.2f} s, get {p['get_s']:.2f} s, clients {p['clients_s']:.2f} s")
        stuck = self.flows.await_progress()
        self.log(f"links and MQTT clients {'stuck: ' + str(stuck) if stuck else 'move'} after {time.monotonic() - healed:.2f} s")
        if stuck:
            self.wrong["flows"].append(f"round {number} ({', '.join(kinds)}): {stuck}")
            for text in self.flows.describe():
                self.log(text)
        if self.wiped and not c.ended: self.await_filled()
        self.wiped = None  # Until then no other is wiped: two of three that lost their memory lose messages by right.
        s = self.ledger.status()
        self.log("  " + " ".join(f"{k}={v}" for k, v in s.items() if k not in ("event", "t")))
        c.look()
        if number % 4 == 1: self.ledger.send("pause hoard")
        if number % 4 == 3: self.ledger.send("resume hoard")
        time.sleep(r.random() * 1.0)

    def await_filled(self):
        """A wiped node is a voter of every queue again, before anything else may lose its memory."""
        def filled():
            try:
                for vhost, q in [("/", name) for name in NAMES] + self.flows.queues:
                    rows = self.c.json(self.wiped, "quorum_status", "-p", vhost, q)
                    if len([x for x in rows if x.get("Membership") == "voter"]) != self.c.nodes: return False
                return True
            except Exception: return False
        wait_until(filled, f"{self.wiped} to be filled again", step_s=0.1)
        self.log(f"{self.wiped} is filled again")


def declare(c):
    k = c.connect("n1")
    ch = k.channel()
    for i, q in enumerate(NAMES):
        ch.queue_declare(q, durable=True, arguments=dict(QUORUM, **{"x-delivery-limit": -1}))
        ch.queue_bind(q, "amq.fanout", "")
    k.close()
    for i, q in enumerate(NAMES): c.lead(q, c.names()[i % c.nodes])


@pytest.fixture(scope="module")
def run(request):
    """The faults themselves. A wiped node must be filled again by itself before the next round."""
    seed = int(os.environ.get("CHAOS_SEED", random.SystemRandom().randrange(1, 1000000)))
    rng = random.Random(seed)
    conf = f"warren.workers = {rng.choice((1, 2))}\nwarren.wal_file_bytes = {rng.choice((4, 16, 64)) << 20}\nwarren.memtable_bytes = {rng.choice((8, 32)) << 20}\n"
    print(f"# CHAOS_SEED={seed} CHAOS_S={CHAOS_S:.0f}: " + conf.replace("\n", ", "), flush=True)
    with ChaosCluster(3, conf=conf + FLOWS_CONF, disk_mib=1024) as c, Machine(os.path.join(c.root, "machine")) as machine:
        chaos = Chaos(c, seed)
        chaos.machine = machine
        declare(c)
        flows = chaos.flows = Flows(c, seed)
        ledger = chaos.ledger = Ledger([(n, c.host(n)) for n in c.names()], QUEUES, seed, chaos.on_line)
        chaos.churns = [Churn(c, n, seed) for n in c.names()]
        for churn in chaos.churns: churn.start()
        failed_before, chaos.report = request.session.testsfailed, None
        try:
            chaos.log(f"begins: {ledger.probe(0)}")
            flows.start()
            end = time.monotonic() + CHAOS_S
            while time.monotonic() < end and not ledger.violations and not c.ended and not chaos.wrong["flows"]:
                chaos.round(len(chaos.usable) + 1)
            assert not c.ended, f"{c.ended}; see {chaos.path}"
            chaos.books = flows.stop()
            print(f"# links and MQTT clients: {chaos.books}")
            for churn in chaos.churns: churn.stop()
            chaos.report = ledger.stop(60)
            chaos.log(f"report: {chaos.report}")
            c.look()
            print(f"# {len(chaos.usable)} rounds: " + ", ".join(f"{k} {n}" for k, n in sorted(chaos.counts.items())))
            print(f"# usable after healing: median {statistics.median(chaos.usable):.2f} s, worst {max(chaos.usable):.2f} s; {chaos.report}")
            print("# reasons of ends: " + ", ".join(f"{k}: {n}" for k, n in sorted(ledger.reasons.items(), key=lambda x: -x[1])[:12]))
            print("# violations:", [v["text"] for v in ledger.violations])
            yield chaos
        finally:
            for churn in chaos.churns: churn.over.set()
            flows.abandon()
            ledger.kill()
            if not chaos.report or request.session.testsfailed > failed_before or "CHAOS_KEEP" in os.environ: keep_logs(chaos, seed)


def keep_logs(chaos, seed):
    quiet = [l for l in chaos.recent if "event=down" not in l]
    print(f"# the last events of {chaos.path}:", *("#   " + l[:300] for l in quiet[-30:]), sep="\n")
    keep = os.path.join(build, f"chaos-{seed}-logs")
    shutil.rmtree(keep, ignore_errors=True)
    os.makedirs(keep)
    for n in chaos.c.names(): shutil.copy(f"{chaos.c.root}/{n}.log", keep)
    chosen = "".join(f"{k}={os.environ[k]} " for k in ("CHAOS_FAULTS", "CHAOS_SKIP") if k in os.environ)
    print(f"# run it again: {chosen}make chaos CHAOS_SEED={seed} CHAOS_S={CHAOS_S:.0f}; the nodes' logs are in {keep}")


def test_the_run_comes_to_its_end(run):
    assert run.usable and not run.ledger.violations, run.path


def test_nothing_confirmed_is_lost(run):
    assert run.report["confirmed"] > 100 and run.report["lost"] == run.report["missing"] == 0, run.path


def test_nothing_is_invented_changed_or_returned(run):
    assert run.report["invented"] == run.report["corrupt"] == run.report["returned"] == 0, run.path


def test_duplicates_carry_the_redelivered_flag(run):
    assert run.report["duplicates"] == 0, run.path


def test_each_publishers_order_is_kept(run):
    assert run.report["disordered"] == 0, run.path


def test_every_queue_takes_and_gives_messages_on_every_node_after_healing(run):
    assert not run.wrong["usable"], run.path


def test_clients_that_were_there_before_go_on(run):
    assert not run.wrong["clients"], run.path


def test_shovels_federation_and_mqtt_clients_go_on_after_healing(run):
    assert not run.wrong["flows"], run.path


def test_shovels_federation_and_mqtt_lose_and_invent_nothing(run):
    assert not {name: book for name, book in run.books.items() if book["lost"] or book["invented"] or not book["confirmed"]}, run.path


def test_mqtt_sessions_outlast_the_faults(run):
    assert not run.flows.lost_sessions, run.path


def test_clients_see_only_documented_errors(run):
    assert not run.ledger.errors, run.path


def test_no_node_ends_by_itself_or_fails_to_stop(run):
    assert not run.c.ended, run.path


def test_in_the_end_every_node_says_that_the_queues_are_empty(run):
    def left():
        return [f"{n}: {q['name']} has {q['messages']}" for n in run.c.names() for q in run.c.json(n, "list_queues", "name", "messages")
                if q["name"] in NAMES and q["messages"] != 0]

    wait_until(lambda: not left(), "the queues to be empty", step_s=0.2, details=left)


def test_queues_declared_and_deleted_meanwhile_are_as_was_answered(run):
    assert not [complaint for churn in run.churns for complaint in churn.wrong()], run.path
