"""Builds the image and runs docker-compose.yaml with a real Docker engine. Not part of `make test`; about ten minutes.

  python3 -m pytest -s tests/deploy/compose.py

Uses the engine that DOCKER_HOST or the default socket leads to. Where none runs, root starts one of its own (lib/engine.py).
The image is built on debian:12-slim if the running engine can pull it, else on a base made with debootstrap from the package mirror of
this machine (kept as BUILD/compose-base.tar, because it takes longest; BUILD is build or WARREN_BUILD). WARREN_BASE names
another base image. Where no engine can start everything is skipped with the reason.
"""
import contextlib, json, os, re, socket, time
from pathlib import Path

import pika
import pytest

from base_image import NoBase
from commands import make_built
from engine import BASE, Engine, NoEngine, has, run
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, Consumer, Publisher, build, check_deliveries, report_time

IMAGE, NODES = "warren-compose-test", ("n1", "n2", "n3")
DROP_IN, DERIVED, PREVIOUS = (f"{IMAGE}-{kind}" for kind in ("drop-in", "derived", "previous"))
ADDED_BYTES_MAX = 40 * 1000 * 1000  # On top of the base.
pytestmark = [pytest.mark.timeout(3600), pytest.mark.keeps_vhost("steps in the life of one cluster")]


# ---- the cluster -----------------------------------------------------------------------------------------------------

class Compose(Cluster):
    """docker-compose.yaml under the interface of the local cluster, as a project and on ports of its own."""

    def __init__(self):
        self.user = ("guest", "guest")
        self.command = ["docker", "compose"]
        if run(*self.command, "version", check=False).returncode:
            self.command = ["docker-compose"]
        if not has(self.command[0]):
            raise NoEngine("no docker-compose; on Debian: apt-get install --no-install-recommends docker-compose")
        sockets = [socket.socket() for _ in NODES * 2]
        for s in sockets:
            s.bind(("127.0.0.1", 0))
        self.ports = {n: s.getsockname()[1] for n, s in zip(NODES, sockets)}
        stream_ports = {n: s.getsockname()[1] for n, s in zip(NODES, sockets[len(NODES):])}
        for s in sockets:
            s.close()
        self.env = dict(os.environ, COMPOSE_PROJECT_NAME=f"warrentest{os.getpid()}", WARREN_IMAGE=IMAGE)
        self.env.update({f"WARREN_PORT_{n.upper()}": str(p) for n, p in self.ports.items()})
        self.env.update({f"WARREN_STREAM_PORT_{n.upper()}": str(p) for n, p in stream_ports.items()})
        self.env.update({f"WARREN_{kind}_PORT_{n.upper()}": "0" for kind in ("STOMP", "WEB_STOMP", "MQTT", "WEB_MQTT")
                         for n in NODES})  # Docker picks.

    def compose(self, *args, **more):
        return run(*self.command, *args, env=self.env, **more)

    def do(self, *args, check=True, timeout=120, env=None):
        if args[0] == "ctl":
            return self.compose("exec", "-T", args[1], "warrenctl", *args[2:], check=check, timeout=timeout)
        return self.compose(*args, check=check, timeout=timeout)

    def port(self, node):
        return self.ports[node]

    def parameters(self, node, **more):
        defaults = dict(heartbeat=60, blocked_connection_timeout=60, credentials=pika.PlainCredentials(*self.user))
        return pika.ConnectionParameters("127.0.0.1", self.port(node), **dict(defaults, **more))

    def container(self, node):
        return self.compose("ps", "-a", "-q", node, check=False).stdout.strip() or self.compose("ps", "-q", node).stdout.strip()

    def inspect(self, node, what):
        return run("docker", "inspect", "--format", "{{" + what + "}}", self.container(node)).stdout.strip()

    def is_healthy(self):
        return all(self.inspect(n, ".State.Health.Status") == "healthy" for n in NODES)

    def running_nodes(self, node="n1"):
        p = self.ctl(node, "cluster_status", "--formatter", "json", check=False)
        return sorted(json.loads(p.stdout)["running_nodes"]) if p.returncode == 0 else []

    def log_ends(self):
        return self.compose("logs", "--no-color", "--tail", "12", check=False).stdout

    def await_all(self):
        wait_until(lambda: all(self.running_nodes(n) == [f"warren@{k}" for k in NODES] for n in NODES), "three running nodes", step_s=0.2)

    def leader(self, node, queue):
        queues = self.json(node, "list_queues", "name", "leader")
        return next((q["leader"].split("@")[1] for q in queues if q["name"] == queue), None)

    def lead(self, queue, node):
        def is_led():
            self.ctl("n1", "-q", "transfer_leadership", queue, f"warren@{node}", check=False)
            return self.leader("n1", queue) == node
        wait_until(is_led, f"{node} to lead {queue}", step_s=0.1)


# ---- the tests -------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def cluster():
    """The image is built. The tests start its containers, and run in order."""
    with contextlib.ExitStack() as stack:
        try:
            engine = Engine()
            stack.callback(engine.stop)
            if not engine.is_ours: stack.callback(run, "docker", "image", "rm", "-f", IMAGE, DROP_IN, DERIVED, PREVIOUS, BASE, check=False)
            info = run("docker", "info", "--format", "{{.ServerVersion}}, storage {{.Driver}}, cgroup v{{.CgroupVersion}}").stdout.strip()
            print(f"# engine: {'our own' if engine.is_ours else 'the one that runs'}, {info}", flush=True)
            c = Compose()
            stack.callback(c.compose, "down", "-v", "-t", "5", check=False, timeout=180)
            base = engine.base()
        except (NoEngine, NoBase) as reason:
            pytest.skip(str(reason))
        # With the host's network the build reaches the package mirror that the host reaches; an engine of our own has no other.
        c.base, c.build_options = base, ["--network", "host", "--build-arg", f"BASE={base}"]
        run("docker", "build", *c.build_options, "-t", IMAGE, ".", timeout=1800)
        run("docker", "build", *c.build_options, "--target", "drop-in", "-t", DROP_IN, ".", timeout=1800)
        yield c


def test_the_image_is_small_and_not_root(cluster):
    size, user = run("docker", "image", "inspect", "--format", "{{.Size}} {{.Config.User}}", IMAGE).stdout.split()
    print(f"# the image has {int(size) / 1e6:.1f} MB and runs as {user}")
    added = int(size) - int(run("docker", "image", "inspect", "--format", "{{.Size}}", cluster.base).stdout)
    print(f"# that is {added / 1e6:.1f} MB more than its base")
    assert added <= ADDED_BYTES_MAX
    assert user.split(":")[0] not in ("", "0", "root"), f"user '{user}'"


def test_the_cluster_forms(cluster):
    begin = time.monotonic()
    cluster.compose("up", "-d", *NODES, timeout=300)
    cluster.await_all()
    print(f"# three nodes {time.monotonic() - begin:.1f} s after the beginning of `up`")
    wait_until(cluster.is_healthy, "healthy containers", step_s=0.5)


def test_no_process_is_root(cluster):
    rows = [run("docker", "top", cluster.container(n), "-eo", "pid,uid,args").stdout.splitlines()[1:] for n in NODES]
    assert not [r for row in rows for r in (row or ["no process"]) if not re.match(r" *\d+ +[1-9]\d* ", r)]


def test_round_trip(cluster):
    cluster.declare("n1", "hello")
    a, b = cluster.connect("n1"), cluster.connect("n3")
    ch = a.channel()
    ch.confirm_delivery()
    ch.basic_publish("", "hello", b"from the host", pika.BasicProperties(delivery_mode=2), mandatory=True)
    got = b.channel().basic_get("hello", auto_ack=True)
    a.close(); b.close()
    assert got[2] == b"from the host", f"got {got}"


def test_the_leader_is_killed(cluster):
    cluster.declare("n1", "kill")
    cluster.lead("kill", "n2")
    consumer = Consumer(cluster, "n3", "kill")
    publisher = Publisher(cluster, "n1", "kill", rate=1000, size=1000)
    consumer.start(); publisher.start()
    consumer.await_ready(); publisher.await_ready()
    wait_until(lambda: len(publisher.confirmed) >= 1000)
    before, begin = len(publisher.confirmed), time.monotonic()
    run("docker", "kill", cluster.container("n2"))
    wait_until(lambda: publisher.next >= 5000)
    assert publisher.drain()
    consumer.wait_for(publisher.confirmed)
    print(f"# {len(publisher.confirmed)} confirmed, {before} of them before the kill; longest time without a confirm "
          f"{publisher.longest_gap(begin - 0.2) * 1000:.0f} ms")
    assert not check_deliveries(consumer.got, publisher.confirmed, publisher.next)
    assert not publisher.error and not consumer.error, f"a client was disturbed: {publisher.error} {consumer.error}"
    assert 1000 <= before < len(publisher.confirmed), f"the kill was not in mid-load: {before} confirmed before it"
    assert cluster.inspect("n2", ".State.Running") == "false", "the container still runs"
    publisher.stop(); consumer.stop()


def test_the_killed_node_returns(cluster):
    cluster.compose("up", "-d", *NODES, timeout=120)
    cluster.await_all()


def test_hung_node_is_unhealthy(cluster):
    run("docker", "kill", "--signal", "STOP", cluster.container("n3"))
    wait_until(lambda: cluster.inspect("n3", ".State.Health.Status") == "unhealthy", step_s=0.5)
    run("docker", "kill", "--signal", "CONT", cluster.container("n3"))
    wait_until(cluster.is_healthy, "healthy containers", step_s=0.5)
    cluster.await_all()


def test_stops_in_good_order(cluster):
    begin = time.monotonic()
    cluster.compose("stop", timeout=180)
    report_time("docker-compose stop", time.monotonic() - begin, 30)
    for n in NODES:
        code, log = cluster.inspect(n, ".State.ExitCode"), run("docker", "logs", cluster.container(n))
        lines = (log.stdout + log.stderr).splitlines()
        assert code == "0", f"{n} ended with {code}"
        assert f"node warren@{n} has stopped" in lines[-1], f"{n}'s last word: {lines[-1]}"
        for plugins in re.findall(r"Server startup complete; (\d+) plugins", log.stdout):
            lines.remove(f"  Starting broker... completed with {plugins} plugins.")  # Each start must print RabbitMQ's banner.
        assert not [f"{n}'s log holds: {l}" for l in lines if not re.match(rf"\d{{4}}-\d\d-\d\d [\d:.]+\+00:00 \[[a-z]+\] <warren@{n}> \S", l)][:3]
        assert not [f"{n}'s log holds: {l}" for l in lines if re.search(r"\[(error|critical)\]", l)][:3]


def test_data_outlives_the_containers(cluster):
    cluster.compose("start", *NODES)
    cluster.await_all()
    cluster.ctl("n1", "add_user", "app", "secret")
    cluster.ctl("n1", "set_permissions", "app", ".*", ".*", ".*")
    cluster.declare("n2", "kept")
    publisher = Publisher(cluster, "n2", "kept", limit=2000, size=1000)
    publisher.start()
    wait_until(lambda: len(publisher.confirmed) == 2000)
    publisher.stop()
    before = {n: cluster.container(n) for n in NODES}
    cluster.compose("down", timeout=180)
    cluster.compose("up", "-d", *NODES, timeout=180)
    cluster.await_all()
    assert not [f"{n} is the same container as before" for n in NODES if before[n] == cluster.container(n)]
    cluster.connect("n3", credentials=pika.PlainCredentials("app", "secret")).close()
    cluster.ctl("n3", "delete_user", "guest")  # As containers.md advises; it must not come back with the next start.
    cluster.compose("restart", "n1")
    cluster.await_all()
    for n in NODES:
        try:
            cluster.connect(n, connection_attempts=1).close()
            pytest.fail(f"{n} lets the deleted user in")
        except pika.exceptions.ProbableAuthenticationError:
            pass
    cluster.user = ("app", "secret")
    consumer = Consumer(cluster, "n3", "kept")
    consumer.start()
    consumer.wait_for(range(2000))
    consumer.stop()
    assert len(publisher.confirmed) == 2000, f"only {len(publisher.confirmed)} of 2000 were confirmed"
    assert not check_deliveries(consumer.got, publisher.confirmed, 2000)


# ---- files that were written for RabbitMQ's image, and for the previous release --------------------------------------

class Single:
    """One container without a network. A context manager that removes it."""

    def __init__(self, image, *options):
        self.name = run("docker", "create", "--network", "none", *options, image).stdout.strip()

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        run("docker", "rm", "-f", "-v", self.name)

    def start(self):
        """Waits as Testcontainers does."""
        def is_started():
            log = run("docker", "logs", self.name)
            assert run("docker", "inspect", "--format", "{{.State.Running}}", self.name).stdout == "true\n", log.stdout + log.stderr
            return "Server startup complete" in log.stdout
        run("docker", "start", self.name)
        wait_until(is_started, "the end of the start on standard output", step_s=0.1)
        return self

    def execute(self, *command, options=(), check=True):
        return run("docker", "exec", *options, self.name, *command, check=check).stdout

    def node_user(self):
        return re.search(r"^Uid:(.*)", self.execute("cat", "/proc/1/status"), re.M)[1].split()


def test_drop_in_starts_on_a_folder_that_the_engine_has_made(cluster, tmp_path):
    options = ("--hostname", "mq", "-v", f"{tmp_path}/data:/var/lib/rabbitmq")
    with Single(IMAGE, *options) as mq:
        done = run("docker", "start", "-a", mq.name, check=False)
        assert done.returncode == 69 and "Permission denied (running as uid 999)" in done.stdout
    with Single(DROP_IN, *options) as mq:
        assert mq.start().node_user() == ["999"] * 4
        mq.execute("rabbitmqctl", "add_vhost", "kept")
        wait_until(lambda: "healthy" == run("docker", "inspect", "--format", "{{.State.Health.Status}}", mq.name).stdout.strip(), step_s=0.5)
    assert {path.lstat().st_uid for path in (tmp_path / "data").rglob("*")} == {999}
    with Single(IMAGE, *options, "--read-only", "--cap-drop", "ALL") as mq:
        assert "kept" in mq.start().execute("rabbitmqctl", "-q", "list_vhosts")


@pytest.mark.parametrize("image", [IMAGE, DROP_IN])
@pytest.mark.parametrize("user, uid", [("rabbitmq", "999"), ("1000660000", "1000660000")])
def test_users_can_be_named(cluster, image, user, uid):
    with Single(image, "--user", user) as mq:
        assert mq.start().node_user() == [uid] * 4
        assert mq.execute("sh", "-c", "rabbitmq-diagnostics -q ping >/dev/null && id -un", options=("-u", "root")) == "root\n"


def test_an_image_can_be_built_on_drop_in(cluster, tmp_path):
    (tmp_path / "own.conf").write_text("heartbeat = 7\n")
    (tmp_path / "own.conf").chmod(0o600)
    (tmp_path / "Dockerfile").write_text(f"""FROM {DROP_IN}
COPY --chown=rabbitmq:rabbitmq own.conf /etc/rabbitmq/conf.d/
RUN echo 'channel_max = 77' >> /etc/rabbitmq/rabbitmq.conf
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends netcat-openbsd
RUN rabbitmq-plugins enable --offline rabbitmq_mqtt
""")
    run("docker", "build", "--network", "host", "-t", DERIVED, tmp_path, timeout=600)
    with Single(DERIVED) as mq:
        assert mq.start().node_user() == ["999"] * 4
        settings = mq.execute("rabbitmqctl", "-s", "environment", "key", "value")
        assert "heartbeat\t7\n" in settings and "channel_max\t77\n" in settings
        mq.execute("nc", "-z", "127.0.0.1", "1883")


def test_files_can_be_copied_in_before_the_start(cluster, tmp_path):
    """As Testcontainers does."""
    (tmp_path / "custom.conf").write_text("heartbeat = 7\n")
    with Single(IMAGE, "-e", "RABBITMQ_CONFIG_FILE=/etc/rabbitmq/custom.conf") as mq:
        run("docker", "cp", tmp_path / "custom.conf", f"{mq.name}:/etc/rabbitmq/")
        assert "heartbeat\t7\n" in mq.start().execute("rabbitmqctl", "-s", "environment", "key", "value")
        assert mq.execute("rabbitmqadmin", "declare", "queue", "name=q") == "queue declared\n"


@pytest.mark.parametrize("folder", ["/var/lib/rabbitmq", "/var/lib/warren"])
def test_a_new_container_without_a_host_name_goes_on_with_its_volume(cluster, folder):
    volume = f"warrentest{os.getpid()}-nameless"
    try:
        with Single(IMAGE, "-v", f"{volume}:{folder}") as mq:
            mq.start().execute("rabbitmqadmin", "declare", "queue", "name=kept", "queue_type=quorum")
            host = mq.execute("hostname").strip()
        with Single(IMAGE, "-v", f"{volume}:{folder}") as mq:
            assert mq.start().execute("hostname").strip() != host
            assert mq.execute("rabbitmqctl", "-s", "list_queues", "name", "state") == "kept\trunning\n"
        with Single(IMAGE, "-v", f"{volume}:{folder}", "-e", "RABBITMQ_NODENAME=other@localhost") as mq:
            assert f"warren@{host}" in mq.start().execute("warrenctl", "doctor", check=False)
            assert f"warren@{host}" in run("docker", "logs", mq.name).stdout
    finally:
        run("docker", "volume", "rm", "-f", volume)


def build_previous_image(folder, options):
    """Unpacks the previous release, and builds its image with its own Dockerfile."""
    run("git", "archive", "-o", folder / "files.tar", PREVIOUS_RELEASE)
    run("tar", "-C", folder, "-xf", folder / "files.tar")
    run("docker", "build", *options, "-t", PREVIOUS, folder, timeout=1800)


def test_the_confined_services_of_the_previous_release_start_with_their_data(cluster, tmp_path):
    build_previous_image(tmp_path, cluster.build_options)
    old = Compose()
    old.command += ["-f", tmp_path / "docker-compose.yaml"]
    old.env.update(COMPOSE_PROJECT_NAME=f"warrenold{os.getpid()}", WARREN_IMAGE=PREVIOUS)
    cluster.compose("down", timeout=180)
    try:
        old.compose("up", "-d", *NODES, timeout=300)
        old.await_all()
        old.declare("n1", "kept")
        publisher = Publisher(old, "n2", "kept", limit=2000, size=1000)
        publisher.start()
        wait_until(lambda: len(publisher.confirmed) == 2000)
        publisher.stop()
        before = old.ctl("n1", "--version").stdout
        old.compose("down", timeout=180)
        old.env["WARREN_IMAGE"] = IMAGE
        old.compose("up", "-d", *NODES, timeout=300)
        old.await_all()
        wait_until(old.is_healthy, "healthy containers", step_s=0.5)
        assert old.ctl("n1", "--version").stdout != before
        assert (old.inspect("n1", ".HostConfig.ReadonlyRootfs"), old.inspect("n1", ".HostConfig.CapDrop")) == ("true", "[ALL]")
        consumer = Consumer(old, "n3", "kept")
        consumer.start()
        consumer.wait_for(range(2000))
        consumer.stop()
        assert not check_deliveries(consumer.got, publisher.confirmed, 2000)
    finally:
        old.compose("down", "-v", "-t", "5", check=False, timeout=180)


def test_make_dist_writes_the_files_of_a_release(cluster):
    if run("git", "status", "--porcelain").stdout:
        pytest.skip("make dist needs a checkout without changes")
    version, arch = run(f"{build}/warren", "--version").stdout.split()[1], run("dpkg", "--print-architecture").stdout.strip()
    tags, dist = [f"{IMAGE}:{version}", f"{IMAGE}:{version}-drop-in"], Path(build, "dist")
    source, package, image = f"warren-{version}.tar.gz", f"warren_{version}_{arch}.deb", f"warren-{version}-image-{arch}.tar.gz"
    try:
        make_built("dist", f"IMAGE={IMAGE}", f"IMAGE_FLAGS={' '.join(cluster.build_options)}")
        checked = run("env", "-C", dist, "sha256sum", "-c", "SHA256SUMS").stdout
        portable = f"warren-{version}-linux-{os.uname().machine}.tar.gz", f"warren-{version}-1.{os.uname().machine}.rpm"
        manual = f"warren-{version}-manual.tar.gz"
        assert sorted(checked.splitlines()) == sorted(f"{name}: OK" for name in (source, package, image, manual, *portable))
        assert f"warren-{version}-manual/index.html" in run("tar", "-tf", dist / manual).stdout.split()
        assert f"warren-{version}/Makefile" in run("tar", "-tf", dist / source).stdout.split()
        run("docker", "image", "rm", *tags)
        run("docker", "load", "-i", dist / image, timeout=600)
        for tag, user in zip(tags, ("999\n", "0\n")):
            with Single(tag) as mq:
                assert mq.start().execute("id", "-u") == user
    finally:
        run("docker", "image", "rm", "-f", *tags, check=False)
