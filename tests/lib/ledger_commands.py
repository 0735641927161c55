"""Commands that move, copy or delete messages, each checked against the ledger of `drawn_queues`.

A command is one subclass of Command. It draws its queues, says which messages it owes, and reads the
numbers from its own output. `check` then holds all of them to the same rules.
"""
import json
import random
import re
import signal
import subprocess
import time
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import drawn_queues as queues
from drawn_queues import Queue, Site
from waiting import LIMIT_S

STOPPED = 75


@dataclass
class Run:
    code: int
    output: dict | list
    text: str  # Standard error.


class Command:
    site: Site  # Where warrenctl runs.
    words: list[str]
    accepts_loss = False
    counts_loss_exactly = True  # Otherwise its report has an upper bound.
    must_be_interrupted = False  # It would wait for room that never comes.

    def owed(self) -> Counter[str]:
        """The messages that must exist afterwards."""
        raise NotImplementedError

    def found(self) -> Counter[str]:
        """Takes all messages from all queues. It is called once, before `owed` and `taken`."""
        raise NotImplementedError

    def taken(self) -> int:
        """How many messages the command has handled, by the ledger."""
        raise NotImplementedError

    def planned(self, plan: Run) -> int:
        return plan.output["counts"]["messages"]

    def reported(self, done: Run) -> int:
        raise NotImplementedError

    def planned_loss(self, plan: Run) -> int:
        return plan.output.get("lost", 0)

    def reported_loss(self, done: Run) -> int:
        named = done.text.partition("This has lost")[2]
        return sum(map(int, re.findall(r"(\d+) messages? \(", named)))

    def is_complete(self) -> bool:
        """By the ledger, it has done all that was asked."""
        raise NotImplementedError

    def continued(self, stopped: Run) -> list[list[str]]:
        """The commands that the output names for going on."""
        return [self.words]

    def run(self, words: list[str], interrupt_after_s: float | None = None) -> Run:
        cluster = self.site.broker
        command = [f"{cluster.env['WARREN_BUILD']}/warrenctl", "--socket", f"{cluster.root}/n1/control.sock",
                   "-p", self.site.vhost, "--formatter", "json", *words]
        started = time.monotonic()
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            if interrupt_after_s is not None:
                time.sleep(interrupt_after_s)
                process.send_signal(signal.SIGINT)
            out, err = process.communicate(timeout=5 * LIMIT_S)
        print(*words, f"-> {process.returncode} after {time.monotonic() - started:.1f} s", out, err)
        return Run(process.returncode, json.loads(out or "{}"), err)

    def close(self) -> None:
        self.site.delete()


def check(rng: random.Random, command: Command) -> None:
    plan = command.run([*command.words, "--dry-run"])
    is_interrupted = command.must_be_interrupted or rng.random() < 0.25
    runs = [command.run(command.words, rng.expovariate(30) if is_interrupted else None)]
    while runs[-1].code == -signal.SIGINT:  # The program had not begun, so it must have changed nothing.
        runs = [command.run(command.words, rng.uniform(0.1, 1) if command.must_be_interrupted else None)]
    if "interrupted" in runs[0].text and not command.must_be_interrupted:
        assert runs[0].code == STOPPED
        runs += [command.run(words) for words in command.continued(runs[0])]
    found = command.found()
    owed = command.owed()
    lost = (owed - found).total()
    assert not found - owed, f"these have appeared, or are there twice: {found - owed}"
    assert command.accepts_loss or lost == 0, f"lost, with exit code {runs[-1].code}: {[*(owed - found)]}"
    assert lost <= command.planned_loss(plan), "the dry run has not named the loss"
    if len(runs) == 1:
        unspent = command.reported_loss(runs[0]) - lost
        assert unspent == 0 or (unspent > 0 and not command.counts_loss_exactly), "the loss is misreported"
        assert command.reported(runs[0]) == command.taken(), f"it has really taken {command.taken()}"
    if not is_interrupted:
        not_taken = 0 if command.counts_loss_exactly else lost  # The source has dropped them.
        assert command.planned(plan) - not_taken == command.reported(runs[0]), "the dry run had another count"
        would_fail = plan.code != 0 or "would stop" in plan.text
        assert (runs[0].code != 0) == would_fail, "the dry run had another outcome"
    assert runs[-1].code != 0 or command.is_complete(), "it has exited with 0 before it was done"


# ---- within one vhost ----

class ChosenMessages(Command):
    """A command on the messages of `source` that a random filter chooses."""

    def choose(self, rng: random.Random, candidates: list[str]) -> list[str]:
        text = rng.choice([None, None, "-1", "2."])
        self.chosen = [body for body in candidates if text is None or text in body]
        self.limit = rng.choice([None, None, rng.randint(1, 20)])
        self.wanted = min(len(self.chosen), self.limit or len(self.chosen))
        choice = ["--body=" + text] if text else ["--all"]
        return [*choice, "--limit", str(self.limit)] if self.limit else choice

    def reported(self, done: Run) -> int:
        if done.output.get("result") == "error":
            return int(re.search(r"stopped after (\d+)", done.text)[1])
        return done.output.get("replayed", done.output.get("removed"))

    def is_complete(self) -> bool:
        return self.wanted == self.taken()

    def continued(self, stopped: Run) -> list[list[str]]:
        advice = re.search(r"(?:with ((?:--\S+ [\d.]+ ?)+))?: it was interrupted", stopped.text)[1] or ""
        words = self.words[:self.words.index("--limit")] if "--limit" in advice else self.words
        return [words + advice.split()]


class Delete(ChosenMessages):
    def __init__(self, rng: random.Random, site: Site, _directory: Path):
        self.site, self.source = site, queues.fill(rng, site, queues.draw_queue(rng, "source"))
        self.words = ["delete_messages", "source", *self.choose(rng, self.source.ready + self.source.delayed)]

    def found(self) -> Counter[str]:
        found = queues.finish_held(self.source) + queues.drain(self.site, self.source)
        self.gone = [body for body in self.chosen if body not in found][:self.wanted]
        return found

    def owed(self) -> Counter[str]:
        return Counter(self.source.bodies) - Counter(self.gone)

    def taken(self) -> int:
        return len(self.gone)


class Copying(ChosenMessages):
    def draw_source(self, rng: random.Random, *kinds: str) -> Queue:
        """It rarely has a limit, so that it often has more than the target can take."""
        source = queues.draw_queue(rng, "source", kinds)
        if rng.random() < 0.7:
            source.settings, source.by_policy = {}, set()
        return source

    def draw_target(self, rng: random.Random) -> list[str]:
        self.target = queues.draw_queue(rng, "target", ("classic", "quorum", "classic", "quorum", "stream"))
        queues.fill(rng, self.site, self.target, 25)
        self.accepts_loss = rng.random() < 0.3
        limits = self.target.settings
        if "max-length" in limits and not self.accepts_loss and rng.random() < 0.2:
            self.stall_target()
        return ["--accept-loss"] if self.accepts_loss else []

    def stall_target(self) -> None:
        """Gives it a consumer that takes one message and keeps it."""
        self.stalled = self.site.channel()
        self.stalled.basic_qos(prefetch_count=1)
        self.stalled_got = []
        self.stalled.basic_consume("target", lambda _, d, __, body: self.stalled_got.append((d, body)))
        self.must_be_interrupted = True

    def found_in_target(self) -> Counter[str]:
        found = queues.finish_held(self.target)
        if self.must_be_interrupted:
            self.stalled.basic_qos(prefetch_count=1)  # Its delivery comes before this answer.
            self.stalled.connection.process_data_events(0)
            self.stalled.basic_cancel(self.stalled.consumer_tags[0])
            found.update(body.decode() for _, body in self.stalled_got)
        return found + queues.drain(self.site, self.target)


class Move(Copying):
    def __init__(self, rng: random.Random, site: Site, _directory: Path):
        self.site, self.source = site, queues.fill(rng, site, self.draw_source(rng, "classic", "quorum"))
        self.words = ["move_messages", "source", "target", *self.draw_target(rng),
                      *self.choose(rng, self.source.ready + self.source.delayed)]

    def found(self) -> Counter[str]:
        left = queues.finish_held(self.source) + queues.drain(self.site, self.source)
        self.moved = [body for body in self.source.bodies if body not in left]
        assert set(self.moved) <= set(self.chosen)
        return left + self.found_in_target()

    def owed(self) -> Counter[str]:
        return Counter(self.source.bodies + self.target.bodies)

    def taken(self) -> int:
        return len(self.moved)


class Replay(Copying):
    """The source is a stream, or a queue that has kept what was purged from it."""

    def __init__(self, rng: random.Random, site: Site, _directory: Path):
        self.site, self.source = site, self.draw_source(rng, "classic", "quorum", "stream")
        if self.source.kind != "stream":
            self.source.settings["keep-for"] = "1h"
            self.source.by_policy.add("keep-for")
        queues.fill(rng, site, self.source)
        if self.source.kind != "stream":
            site.channel().queue_purge("source")
        originals = sorted(self.source.ready + self.source.delayed, key=lambda body: int(body[7:].strip(".")))
        self.words = ["replay", "source", "--to", "target", *self.draw_target(rng),
                      *self.choose(rng, originals)]
        self.copied = 0

    def run(self, words: list[str], interrupt_after_s: float | None = None) -> Run:
        done = super().run(words, interrupt_after_s)
        if "--dry-run" not in words and done.output:
            self.copied += self.reported(done)
        return done

    def found(self) -> Counter[str]:
        return self.found_in_target()

    def owed(self) -> Counter[str]:
        """Only the report tells a copy that was dropped from one that was never made."""
        return Counter(self.target.bodies + self.chosen[:self.copied])

    def taken(self) -> int:
        return self.copied


# ---- a backup ----

class Restore(Command):
    """The queues have gone since the backup, or have got other messages."""

    def __init__(self, rng: random.Random, site: Site, directory: Path):
        self.site, self.mode = site, rng.choice(["", "", "--overwrite", "--keep-existing", "--append"])
        kinds = ("classic", "quorum") if self.mode == "--append" else ("classic", "quorum", "stream")
        self.saved = [queues.fill(rng, site, queues.draw_queue(rng, f"q{i}", kinds)) for i in range(3)]
        file = str(directory / f"{site.vhost}.backup")
        assert self.run(["backup", file]).code == 0
        site.delete()
        site.create()
        self.present: dict[str, Queue] = {}
        for old in self.saved:
            if rng.random() < 0.4:
                new = replace(old, ready=[], delayed=[], held={}, holder=None)
                queues.declare(rng, site, new)
                queues.publish(rng, site, new, rng.randint(0, 5))
                self.present[old.name] = new
        names = [queue.name for queue in self.saved] if self.mode == "--append" else []
        if names:  # It brings no policies along.
            for old in self.saved:
                if old.name not in self.present:
                    queues.declare(rng, site, old)
        self.words = ["restore", file, *names, *self.mode.split()]
        self.accepts_loss = self.mode == "--overwrite"

    def conflicts(self, old: Queue) -> bool:
        """A queue or stream that was saved empty gets no messages, so it may have others by now."""
        return bool(old.bodies and old.name in self.present and self.present[old.name].bodies)

    def restored(self) -> list[str]:
        if not self.mode and any(map(self.conflicts, self.saved)):
            return []
        spared = self.conflicts if self.mode == "--keep-existing" else lambda _: False
        return [body for old in self.saved if not spared(old) for body in old.bodies]

    def found(self) -> Counter[str]:
        self.arrived = sum((queues.drain(self.site, old) for old in self.saved), Counter())
        return self.arrived

    def owed(self) -> Counter[str]:
        return Counter(self.restored() + [body for new in self.present.values() for body in new.bodies])

    def taken(self) -> int:
        return sum(self.arrived[body] for old in self.saved for body in old.bodies)

    def is_complete(self) -> bool:
        return len(self.restored()) == self.taken()

    def rows(self, plan: Run, kind: str, *actions: str) -> int:
        chosen = [row for row in plan.output if row["kind"] == kind and row["action"] in actions]
        return sum(row["messages"] or 0 for row in chosen)

    def planned(self, plan: Run) -> int:
        return 0 if plan.code == 65 else self.rows(plan, "queues", "create", "fill", "replace")

    def planned_loss(self, plan: Run) -> int:
        return self.rows(plan, "backlog", "delete", "cut")

    def reported(self, done: Run) -> int:
        return done.output.get("messages", 0)

    def continued(self, stopped: Run) -> list[list[str]]:
        advice = stopped.output["message"]
        names = re.findall(r"\* '(\w+)'", advice)
        rest = [[*self.words[:2], "--keep-existing"]] if "--keep-existing" in advice else []
        by_name = [*self.words[:2], *names, "--append" if self.mode == "--append" else "--overwrite"]
        return rest + [by_name] * bool(names)
