"""The parts of a recording that are links and standbys (recorded_parts.py)."""
import sandbox
from recorded_parts import VARIES, Part
from shovels import ShovelSite
from standby_sites import KINDS, StandbySite, bodies
from warren import Cluster


class Shovel(Part):
    """A shovel that has read a stream. It goes on behind its saved offset."""
    first_level = 4
    kinds = ("stream",)
    is_in_backups = False  # A restored shovel begins again.

    def make(self):
        site = ShovelSite(self.cluster, "/")
        self.declare(self.name)
        self.declare(f"{self.name}-copy", "quorum")
        self.put(self.name, b"1", b"2")
        site.shovel(self.name, **site.side("src", "local", self.name),
                    **site.side("dest", "local", f"{self.name}-copy"),
                    src_consumer_args={"x-stream-offset": "first"})
        site.await_shovel(self.name, lambda row: row.get("next_offset") == 2)

    def check(self):
        self.put(self.name, b"3")
        assert [self.get(f"{self.name}-copy")[1] for _ in range(3)] == [b"1", b"2", b"3"]


class Federation(Part):
    """A federated exchange, with the queue and the bindings that its link has made upstream."""
    first_level = 4
    kinds = ("quorum",)

    def sites(self):
        return [ShovelSite(self.cluster, f"{self.name}-{side}-{VARIES}") for side in ("up", "down")]

    def make(self):
        up, down = self.sites()
        for site in (up, down):
            site.exchange("news")
        down.queue("reader", "news", "sport.#")
        down.upstream("up", up.local)
        down.policy("^news$")
        up.await_keys("news", "sport.#")
        up.publish("news", "sport.golf", b"before")
        down.await_ready("reader", 1)

    def check(self):
        up, down = self.sites()
        down.await_links(1)
        # A restored link finds the original's binding by RabbitMQ's suffixes or, from level 8, by its outlet.
        has_former_binding = self.is_restored and 5 <= self.notes["level"] < 8
        up.await_keys("news", *["sport.#"] * (2 if has_former_binding else 1))
        up.publish("news", "sport.golf", b"after", b"last")
        with down.connect() as connection:
            deliveries = connection.channel().consume("reader", auto_ack=True, inactivity_timeout=60)
            assert [next(deliveries)[2] for _ in range(3)] == [b"before", b"after", b"last"]


class Standby(Part):
    """A standby with a copy of each type of queue. Its primary is gone."""
    first_level = 7
    kinds = ("all",)
    is_in_backups = False

    def make(self):
        # The link keeps the primary's address, so that lies in the second half of the recording's ports.
        box = sandbox.Sandbox((self.cluster.sandbox.base + sandbox.BLOCK // 2, None))
        env = {key: self.cluster.env[key] for key in ("WARREN_BUILD", "WARREN_WRAP")}
        with Cluster(1, "warren.wal_file_bytes = 1MiB\n", env, box) as far:
            primary, standby = StandbySite(far, self.name), StandbySite(self.cluster, self.name)
            for kind in KINDS:
                primary.queue(kind, kind=kind)
                primary.publish("", kind, *bodies(5))
            standby.ctl("start_standby", "--uri", primary.uri(), "--interval", "0.1")
            standby.catch_up()

    def check(self):
        self.ctl("promote_standby", "-p", self.name, "--force")
        standby = StandbySite(self.cluster, self.name)
        for kind in KINDS:
            assert standby.contents(kind) == bodies(5)
