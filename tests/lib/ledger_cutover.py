"""A cutover as a command of `ledger_commands`. The other broker is a RabbitMQ, or a second Warren."""
import random
import time
from collections import Counter

import drawn_queues as queues
from drawn_queues import Queue, Site
from http_api import path
from ledger_commands import Command, Run
from waiting import wait_until

BRIEF_S = 6


class Cutover(Command):
    """Consumers hold messages while it runs. Sometimes a queue expires within seconds of its last use."""

    def __init__(self, rng: random.Random, warren: Site, other: Site):
        self.site, self.other = warren, other
        way = rng.choice(["--from", "--to"])
        self.source, self.target = (other, warren) if way == "--from" else (warren, other)
        if way == "--from":
            warren.delete()  # Otherwise it would count as open before the cutover has begun.
        self.accepts_loss = rng.random() < 0.4
        self.counts_loss_exactly = False  # RabbitMQ does not tell what a queue has dropped.
        url = f"http://guest:guest@127.0.0.1:{other.broker.port('n1', 'http')}"
        self.command = ["migrate", way, url, "--keep-existing", "--skip-unsupported"]
        self.words = [*self.command, "--cutover", *["--accept-loss"] * self.accepts_loss]
        kinds = ("classic", "quorum", "classic", "quorum", "stream")
        drawn = [queues.draw_queue(rng, f"q{i}", kinds, self.source.is_warren) for i in range(3)]
        self.queues = [queues.fill(rng, self.source, queue) for queue in drawn]
        self.brief = self.add_brief_queue(rng) if rng.random() < 0.15 else None
        wait_until(self.statistics_agree, "the source's statistics", step_s=0.2)
        self.prepared_at = self.ended_at = time.monotonic()
        self.copied_ahead = 0
        if self.brief or rng.random() < 0.5:
            prepared = self.run([*self.command, "--prepare"])
            assert prepared.code == 0
            self.copied_ahead = self.count(prepared, "copy")

    def add_brief_queue(self, rng: random.Random) -> Queue:
        """Its consumer keeps it alive until the cutover."""
        queue = Queue("brief", rng.choice(["classic", "quorum"]), {"expires": BRIEF_S * 1000})
        queues.declare(rng, self.source, queue)
        channel = self.source.channel()
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume(queue.name, lambda *_: None)
        queues.publish(rng, self.source, queue, 5)
        self.queues.insert(0, queue)
        return queue

    def statistics_agree(self) -> bool:
        """The plan can only be as good as they are."""
        listed = {q["name"]: q for q in self.source.api.get(path("queues", self.source.vhost))}
        return all(listed.get(q.name, {}).get("messages") == len(q.bodies)
                   and (q is self.brief or listed[q.name].get("messages_unacknowledged") == len(q.held))
                   for q in self.queues if not q.delayed)

    def run(self, words: list[str], interrupt_after_s: float | None = None) -> Run:
        if self.brief and words == self.words:
            time.sleep(max(0.0, self.prepared_at + 0.8 * BRIEF_S - time.monotonic()))
        done = super().run(words, interrupt_after_s and 10 * interrupt_after_s)
        self.ended_at, self.last_error = time.monotonic(), done.text
        return done

    def found(self) -> Counter[str]:
        vhosts = {vhost["name"]: vhost["state"] for vhost in self.site.api.get("vhosts")}
        state = vhosts.get(self.site.vhost, "closed")
        assert state in ("open", "closed"), f"both brokers are closed: {self.last_error}"
        serving = self.site if state == "open" else self.other
        self.has_moved = serving is self.target
        if self.brief and self.has_moved:
            time.sleep(max(0.0, self.prepared_at + 1.1 * BRIEF_S - time.monotonic()))
        self.arrived: Counter[str] = Counter()
        for queue in self.queues:
            self.arrived += queues.finish_held(queue) + queues.drain(serving, queue)
            # The test's consumer may still hold one, and on a slow machine the queue expires by rights.
            if queue is self.brief and (not self.has_moved or time.monotonic() > self.ended_at + BRIEF_S / 2):
                self.arrived |= Counter(queue.bodies)
            elif queue is self.brief and not self.arrived:
                status = serving.api.request("GET", path("queues", serving.vhost, queue.name)).status
                assert status != 404, "a queue has expired just after the cutover, with its messages"
        return self.arrived

    def owed(self) -> Counter[str]:
        return Counter(body for queue in self.queues for body in queue.bodies)

    def taken(self) -> int:
        return self.arrived.total() if self.has_moved else 0

    def is_complete(self) -> bool:
        return self.has_moved

    def count(self, done: Run, *actions: str) -> int:
        rows = done.output if isinstance(done.output, list) else []
        return sum(row["messages"] or 0 for row in rows if row["action"] in actions)

    def planned(self, plan: Run) -> int:
        return self.reported(plan)

    def reported(self, done: Run) -> int:
        return self.copied_ahead + self.count(done, "move", "copy") if done.code == 0 else 0

    def planned_loss(self, plan: Run) -> int:
        return self.count(plan, "lose")

    def reported_loss(self, done: Run) -> int:
        return self.count(done, "lose")

    def close(self) -> None:
        self.site.delete()
        self.other.delete()
        self.other.api.request("DELETE", path("global-parameters", f"warren-cutover-{self.other.vhost}"))
