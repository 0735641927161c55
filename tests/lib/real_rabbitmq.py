"""A real RabbitMQ of a chosen version, from conda-forge, with the part of Cluster that clients need.

The first use of a version installs it in build/rabbitmq/VERSION, or below WARREN_RABBITMQ_DIR. That needs
`micromamba` on the PATH. Those in DEBIAN_SUITES come from Debian, which needs root and debootstrap.
The broker listens only on loopback, on the ports of a sandbox.
"""
import contextlib
import fcntl
import os
import shutil
import signal
import subprocess
from pathlib import Path

import sandbox
from commands import debian_mirror, run
from lone_node import with_mounts
from waiting import wait_until
from warren import Cluster

DEBIAN, DEBIAN_SUITES = "4.3", {"4.0": "trixie", "4.3": "forky"}
NEUTRAL_HOME = "/var/opt"
START_LIMIT_S = 600
ENDS_WITH_THE_TEST = ["setpriv", "--pdeathsig", "TERM"]
LISTENERS = {
    "rabbitmq_management": ("http", "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {}"),
    "rabbitmq_prometheus": ("prometheus", "prometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = {}"),
    "rabbitmq_stream": ("stream",
                        "stream.listeners.tcp.1 = 127.0.0.1:{}\nstream.advertised_host = localhost"),
    "rabbitmq_mqtt": ("mqtt", "mqtt.listeners.tcp.1 = 127.0.0.1:{}"),
    "rabbitmq_stomp": ("stomp", "stomp.listeners.tcp.1 = 127.0.0.1:{}"),
}


def install_from_debian(root: Path, suite: str) -> None:
    run("unshare", "--mount", "--pid", "--fork", "--kill-child", "debootstrap", "--variant=minbase",
        "--include=rabbitmq-server", suite, root, debian_mirror(), "sid")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")


def install(version: str) -> Path:
    """Returns the directory of that version, such as "3.13.7"."""
    parent = Path(os.environ.get("WARREN_RABBITMQ_DIR", Path(sandbox.TOP, "build", "rabbitmq")))
    parent.mkdir(parents=True, exist_ok=True)
    prefix = parent / version
    with open(parent / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (prefix / "installed").exists():
            shutil.rmtree(prefix, ignore_errors=True)
            if version in DEBIAN_SUITES:
                install_from_debian(prefix / "root", DEBIAN_SUITES[version])
            else:
                assert shutil.which("micromamba"), f"installing RabbitMQ {version} needs micromamba"
                subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", prefix,
                                "--channel", "conda-forge", f"rabbitmq-server={version}"], check=True)
            (prefix / "installed").touch()
    return prefix


class RabbitMQ:
    """One node with the user guest. A context manager: up on entry, and gone with its data on exit.

    With `hides_paths` it sees its home at NEUTRAL_HOME, so that its files name no path of this machine.
    """
    nodes = 1
    name = "rabbit@localhost"

    def __init__(self, version: str, conf: str = "", plugins: tuple[str, ...] = ("rabbitmq_management",),
                 hides_paths: bool = False):
        self.hides_paths = hides_paths or version in DEBIAN_SUITES
        self.sandbox = sandbox.take()
        self.home = Path(self.sandbox.directory, "rabbitmq")
        self.data, self.output = self.home / "mnesia", self.home / "output.log"
        self.home.mkdir()
        lines = [f"listeners.tcp.1 = 127.0.0.1:{self.port('n1')}"]
        lines += [text.format(self.port("n1", kind)) for plugin, (kind, text) in LISTENERS.items()
                  if plugin in plugins]
        (self.home / "rabbitmq.conf").write_text("\n".join([*lines, conf, ""]))
        (self.home / "enabled_plugins").write_text(f"[{','.join(plugins)}].\n")
        # Schedulers that spin while they are idle would slow the rest of the test.
        erlang = "-kernel inet_dist_use_interface {127,0,0,1} +sbwt none +sbwtdcpu none +sbwtdio none"
        home = Path(NEUTRAL_HOME) if self.hides_paths else self.home
        self.env = {
            "HOME": str(home),
            "LANG": "C.UTF-8",
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(self.sandbox.spare_port()),
            "RABBITMQ_NODENAME": self.name,
            "RABBITMQ_DIST_PORT": str(self.port("n1", "cluster")),
            "RABBITMQ_MNESIA_BASE": str(home / "mnesia"),
            "RABBITMQ_LOG_BASE": str(home / "log"),
            "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "enabled_plugins"),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": erlang,
            "RABBITMQ_CTL_ERL_ARGS": erlang,
        }
        self.epmd = self.server = None
        self.use(version)

    def use(self, version: str) -> None:
        """Chooses the version of the next start."""
        self.version, prefix = version, install(version)
        if version in DEBIAN_SUITES:
            root = str(prefix / "root")
            mounts = {self.home: root + NEUTRAL_HOME, "/dev": f"{root}/dev", "/proc": f"{root}/proc"}
            self.wrap = [*with_mounts(mounts), "chroot", root]
            self.env["PATH"] = f"/usr/lib/rabbitmq/bin:{os.environ['PATH']}"
        else:
            self.wrap = with_mounts({self.home: NEUTRAL_HOME}) if self.hides_paths else []
            self.env["PATH"] = f"{prefix}/lib/rabbitmq/sbin:{prefix}/bin:{os.environ['PATH']}"

    def __enter__(self):
        try:
            # Erlang would otherwise start a port mapper that outlives the test.
            self.epmd = subprocess.Popen([*self.wrap, *ENDS_WITH_THE_TEST, "epmd"], env=self.env)
            wait_until(lambda: not subprocess.run([*self.wrap, "epmd", "-names"], env=self.env,
                                                  capture_output=True).returncode, "epmd to listen")
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, failure=None, *_):
        self.kill()
        if failure:
            for log in self.home.glob("log/*.log"):
                print(f"the end of {log.name}:\n{log.read_text(errors='replace')[-20_000:]}")
        if self.epmd:
            self.epmd.kill()
            self.epmd.wait()
        shutil.rmtree(self.home, ignore_errors=True)
        self.sandbox.release()

    def start(self) -> None:
        def is_up():
            assert self.server.poll() is None, self.output.read_text()
            return "completed with" in self.output.read_text()

        with self.output.open("w") as output:
            self.server = subprocess.Popen([*self.wrap, *ENDS_WITH_THE_TEST, "rabbitmq-server"], env=self.env,
                                           cwd=self.home, stdout=output, stderr=output,
                                           stdin=subprocess.DEVNULL, start_new_session=True)
        wait_until(is_up, f"RabbitMQ {self.version} to start", START_LIMIT_S, step_s=0.2)

    def stop(self) -> None:
        """Stops it in good order. Its data stays."""
        self.server.terminate()
        self.server.wait(START_LIMIT_S)

    def kill(self) -> None:
        if self.server and self.server.poll() is None:
            os.killpg(self.server.pid, signal.SIGKILL)
            self.server.wait()
            wait_until(lambda: sandbox.is_unused(self.port("n1", "cluster")), "Erlang to end")

    def elect_quorum_leaders(self):
        """After a kill that closely follows a declaration, RabbitMQ starts that queue without an election."""
        self.rabbitmqctl("eval", """
            [begin Server = amqqueue:get_pid(Q), ra:trigger_election(Server),
                   {ok, _, _} = ra:members(Server, 60000) end
             || Q <- rabbit_amqqueue:list(), amqqueue:get_type(Q) =:= rabbit_quorum_queue].""")

    def save_stream_coordinator(self):
        """RabbitMQ writes its coordinator's name to disk late. After an earlier kill it serves no stream."""
        self.rabbitmqctl("eval", """
            [_ | _] = [ok = dets:sync(Table) || Table <- dets:all(),
                       string:find(dets:info(Table, filename), "/coordination/") =/= nomatch].""")

    def rabbitmqctl(self, *words: str) -> str:
        done = subprocess.run([*self.wrap, "rabbitmqctl", *words], env=self.env, capture_output=True,
                              text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    port = Cluster.port
    parameters = Cluster.parameters
    connect = Cluster.connect


@contextlib.contextmanager
def rabbitmq_cluster(version: str, count: int, plugins: tuple[str, ...], conf: str = ""):
    """Gives the first node. Its `members` are all of them, each with its own ports."""
    with RabbitMQ(version, conf, plugins) as first, contextlib.ExitStack() as stack:
        first.members = [first]
        for name in (f"rabbit{number}@localhost" for number in range(2, count + 1)):
            node = stack.push(RabbitMQ(version, plugins=plugins, conf=(
                f"{conf}\ncluster_formation.classic_config.nodes.1 = {first.name}\n"
                f"cluster_formation.classic_config.nodes.2 = {name}")))
            node.name = name
            node.env.update(RABBITMQ_NODENAME=name, ERL_EPMD_PORT=first.env["ERL_EPMD_PORT"])
            shutil.copy(first.home / ".erlang.cookie", node.home)
            node.start()
            first.members.append(node)
        yield first
