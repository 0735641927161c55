"""Public set-ups for RabbitMQ clusters, run on the image `drop-in` in a real engine.

  python3 -m pytest tests/deploy/start_scripts.py

Each row of SET_UPS restates the steps of one set-up, with shorter pauses, and names the repository on
GitHub that has it. Nothing is compiled: the images are the Dockerfile's last stages with the programs under
test.
"""
import contextlib
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from base_image import NoBase
from containers import debian_base
from engine import Engine, NoEngine, run
from waiting import wait_until
from warren import PREVIOUS_RELEASE, build, release_build, top

pytestmark = pytest.mark.timeout(1800)
PREFIX = f"warren-scripts-{os.getpid()}"
BASE, IMAGE, OLD_IMAGE = (f"{PREFIX}-{kind}" for kind in ("base", "drop-in", "old"))
HOSTS = ("mq1", "mq2", "mq3")
COOKIE = {"RABBITMQ_ERLANG_COOKIE": "the-same-on-every-node"}
OWN_NAMES = {"WARREN_RABBITMQ_NAMES": ""}  # A new node is warren@HOST, as in the default image.
FINISHED = "the script has finished"

# Every script may use these. `finished` stands before the command that keeps the container running.
PRELUDE = f"""set -e
pid_file=/var/lib/rabbitmq/mnesia/rabbit@$HOSTNAME.pid
finished() {{ echo {FINISHED}; }}
is_first() {{ [ "$HOSTNAME" = mq1 ]; }}
first_only_serves() {{ if is_first; then finished; exec rabbitmq-server; fi; }}
join() {{ rabbitmqctl stop_app; rabbitmqctl join_cluster "$@" rabbit@mq1; rabbitmqctl start_app; }}
reset_and_join() {{
  rabbitmqctl stop_app; rabbitmqctl reset; rabbitmqctl join_cluster rabbit@mq1; rabbitmqctl start_app
}}
write_cookie() {{ echo from-a-script >~/.erlang.cookie; chmod "$1" ~/.erlang.cookie; }}
"""
RESET_UNLESS_MEMBER = """
    first_only_serves
    rabbitmq-server &
    until rabbitmq-diagnostics -q ping >/dev/null 2>&1; do :; done
    rabbitmqctl cluster_status | grep -q rabbit@mq1 || reset_and_join
    finished; wait"""


class SetUp(NamedTuple):
    script: str = "finished; exec rabbitmq-server"  # The command of each container.
    env: dict = COOKIE
    afterwards: str = ""  # Runs once in mq2 and then in mq3, as with `docker exec`.
    helper: str = ""  # Runs once in a fourth container.
    domain: str = ""
    always_resets: bool = False  # It deletes the classic queues of mq2 and mq3 at each start.


SET_UPS = {
    # serkodev/rabbitmq-cluster-docker
    "wait_for_the_pid_file_and_join": SetUp(env={}, script="""
        write_cookie 400
        if is_first; then docker-entrypoint.sh rabbitmq-server & else rabbitmq-server -detached; fi
        sleep 1
        rabbitmqctl wait "$pid_file"
        is_first || join
        finished; tail -f /dev/null"""),
    # pardahlman/docker-rabbitmq-cluster
    "join_detached_and_start_again": SetUp("""
        first_only_serves
        /usr/local/bin/docker-entrypoint.sh rabbitmq-server -detached
        rabbitmqctl stop_app
        rabbitmqctl join_cluster rabbit@mq1
        rabbitmqctl stop
        sleep 1
        finished; rabbitmq-server"""),
    # elie29/rabbitmq-cluster-multi-site
    "reset_at_every_start": SetUp(env={}, always_resets=True, script="""
        write_cookie 400
        rabbitmq-server -detached
        sleep 1
        rabbitmqctl wait "$pid_file"
        is_first || reset_and_join
        finished; tail -f /dev/null"""),
    # cploutarchou/docker-rabbitmq-cluster
    "join_unless_member": SetUp("""
        first_only_serves
        rabbitmq-server -detached
        rabbitmqctl wait "$pid_file"
        rabbitmqctl cluster_status | grep -q rabbit@mq1 || join
        finished; tail -f /dev/null"""),
    # harbur/docker-rabbitmq-cluster
    "ram_nodes_that_follow_their_log": SetUp(env={}, script="""
        write_cookie 700
        first_only_serves
        rabbitmq-server -detached
        join --ram
        finished; tail -f /var/log/rabbitmq/*"""),
    # bijukunjummen/docker-rabbitmq-cluster, whose image logs to files
    "wait_at_once": SetUp(env=COOKIE | {"RABBITMQ_LOG_BASE": "/var/log/rabbitmq"}, script="""
        rabbitmq-server &
        rabbitmqctl wait "$pid_file"
        is_first || join
        finished; tail -f "/var/log/rabbitmq/rabbit@$HOSTNAME.log" """),
    # Zerpet/docker-rabbitmq-cluster, without its test of a format that RabbitMQ no longer prints
    "a_background_job_joins": SetUp("""
        first_only_serves
        (rabbitmqctl wait "$pid_file"; sleep 1; join; finished) &
        docker-entrypoint.sh rabbitmq-server"""),
    # paunin/docker-rabbitmq-cluster
    "wait_for_the_cluster_port": SetUp("""
        first_only_serves
        (sleep 1; until : </dev/tcp/mq1/25672; do sleep 1; done
         rabbitmqctl wait "$pid_file"; join; finished) &
        rabbitmq-server"""),
    # HernanSaltiveri/VagrantEnvironment
    "join_by_hand": SetUp(afterwards="reset_and_join"),
    # lukebakken/docker-rabbitmq-cluster, form-cluster.sh
    "join_by_hand_while_running": SetUp(afterwards="rabbitmqctl join_cluster rabbit@mq1"),
    # lukebakken/docker-rabbitmq-cluster, rmq/rabbitmq.conf
    "a_list_of_long_names": SetUp(domain=".local", env=COOKIE | {"RABBITMQ_USE_LONGNAME": "true"}, script="""
        { echo cluster_formation.peer_discovery_backend = classic_config
          echo cluster_partition_handling = pause_minority
          for i in 1 2 3; do echo "cluster_formation.classic_config.nodes.$i = rabbit@mq$i.local"; done
        } >/etc/rabbitmq/rabbitmq.conf
        finished; exec rabbitmq-server"""),
    # The others were found without the names of their repositories.
    "ping_join_stop_and_start_at_once": SetUp("""
        export RABBITMQ_NODENAME=rabbit@$HOSTNAME
        first_only_serves
        rabbitmq-server -detached
        until rabbitmq-diagnostics -q ping; do sleep 1; done
        rabbitmqctl cluster_status | tr -d '\\n' | grep -q rabbit@mq1 || join
        rabbitmqctl stop
        finished; exec rabbitmq-server"""),
    "a_file_marks_the_first_start": SetUp("""
        first_only_serves
        if [ ! -f /has-joined ]; then
          touch /has-joined
          rabbitmq-server -detached
          rabbitmqctl stop_app; rabbitmqctl join_cluster rabbit@mq1; rabbitmqctl stop
        fi
        finished; rabbitmq-server"""),
    "reset_unless_member": SetUp(RESET_UNLESS_MEMBER),
    "another_container_joins_them": SetUp(helper="""
        for node in rabbit@mq2 rabbit@mq3; do
          for step in stop_app reset "join_cluster rabbit@mq1" start_app; do rabbitmqctl -n $node $step; done
        done"""),
}


# ---- Images ----

# The base has the accounts and the configuration of this version, and each image needs those of its own.
UNDO_BASE = ("rm -r /etc/warren /etc/rabbitmq /var/log/rabbitmq && "
             "sed -Ei '/^(rabbitmq|warren):/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow")


def build_image(name, tree, programs, folder):
    """Runs the Dockerfile of `tree` without the steps that compile Warren and install packages."""
    folder.mkdir()
    run("env", "-C", tree, "deploy/image/assemble", programs, folder / "image")
    stages = Path(tree, "Dockerfile").read_text().partition("FROM ${BASE} AS files\n")[2]
    run("install", "-D", Path(tree, "deploy/image/prepare-base"), folder / "deploy/image/prepare-base")
    stages = stages.replace("RUN /tmp/prepare-base", f"RUN {UNDO_BASE} && /tmp/prepare-base --no-packages")
    stages = stages.replace("--from=build /image/", "image/")
    (folder / "Dockerfile").write_text(f"FROM {BASE} AS files\n{stages}")
    run("docker", "build", "--network", "none", "--target", "drop-in", "-t", name, folder, timeout=900)


def programs_of(release, folder):
    """Only the node and warrenctl of a release are built, so its image gets the other programs of today."""
    folder.mkdir()
    for name in ("warren", "warrenctl", "warren-migrate", "warren-admin", "warren-import", "console"):
        source = release if name in ("warren", "warrenctl") else build
        (folder / name).symlink_to(Path(source, name).absolute())
    return folder


@pytest.fixture(scope="module", autouse=True)
def images(tmp_path_factory):
    scratch, old = tmp_path_factory.mktemp("images"), release_build(PREVIOUS_RELEASE)
    with contextlib.ExitStack() as stack:
        try:
            stack.callback(Engine(is_isolated=True).stop)
            root = debian_base()
        except (NoEngine, NoBase) as reason:
            pytest.skip(str(reason))
        stack.callback(run, "docker", "image", "rm", "-f", IMAGE, OLD_IMAGE, BASE, check=False)
        with subprocess.Popen(["tar", "-C", root, "-c", "."], stdout=subprocess.PIPE) as tar:
            subprocess.run(["docker", "import", "-", BASE], stdin=tar.stdout, check=True, capture_output=True)
        build_image(IMAGE, top, build, scratch / "new")
        build_image(OLD_IMAGE, os.path.dirname(old), programs_of(old, scratch / "programs"), scratch / "old")
        yield


# ---- Containers ----

class Project:
    """Three containers with named volumes on a network of their own. A context manager that removes them."""

    def __init__(self, set_up):
        self.set_up, self.starts = set_up, {}

    def __enter__(self):
        run("docker", "network", "create", PREFIX)
        return self

    def __exit__(self, kind, value, traceback):
        for host in self.starts if kind else ():
            print(f"---- {host}", *self.output(host).splitlines()[-60:], sep="\n")
        for host in HOSTS:
            self.remove(host, with_volume=True)
        run("docker", "network", "rm", PREFIX)

    def options(self, env):
        variables = self.set_up.env | env
        return ["--network", PREFIX, *(f"--env={name}={value}" for name, value in variables.items())]

    def create(self, host, image=IMAGE, **env):
        name = host + self.set_up.domain
        run("docker", "run", "-d", "--name", f"{PREFIX}-{host}", "--hostname", name, "--network-alias", name,
            "-v", f"{PREFIX}-{host}:/var/lib/rabbitmq", *self.options(env), "--no-healthcheck",
            "--entrypoint", "bash", image, "-c", PRELUDE + self.set_up.script)
        self.starts[host] = 1

    def remove(self, host, with_volume=False):
        run("docker", "rm", "-f", "-v", f"{PREFIX}-{host}", check=False)
        if with_volume:
            run("docker", "volume", "rm", "-f", f"{PREFIX}-{host}")

    def stop(self, *hosts):
        """Most scripts do not pass SIGTERM on, so their nodes are killed."""
        run("docker", "stop", "-t", "2", *(f"{PREFIX}-{host}" for host in hosts))

    def restart(self, *hosts):
        self.stop(*hosts)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda host: run("docker", "start", f"{PREFIX}-{host}"), hosts))
        for host in hosts:
            self.starts[host] += 1

    def execute(self, host, *command, check=True):
        return run("docker", "exec", f"{PREFIX}-{host}", *command, check=check, timeout=600)

    def json(self, host, *command):
        done = self.execute(host, "rabbitmqctl", "-q", *command, "--formatter", "json", check=False)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def output(self, host):
        done = run("docker", "logs", f"{PREFIX}-{host}", check=False)
        return done.stdout + done.stderr

    def is_running(self, host):
        return "true" in run("docker", "inspect", "--format", "{{.State.Running}}", f"{PREFIX}-{host}").stdout

    def await_ready(self, *hosts):
        def is_ready(host):
            assert self.is_running(host), f"{host} has ended"
            return (self.output(host).count(FINISHED) == self.starts[host]
                    and self.execute(host, "warrenctl", "check_ready", check=False).returncode == 0)
        for host in hosts or HOSTS:
            wait_until(lambda host=host: is_ready(host), f"{host} and its script", limit_s=150, step_s=0.5)

    def form(self, image=IMAGE, **env):
        for host in HOSTS:
            self.create(host, image, **env)
        self.await_ready()
        for host in HOSTS[1:] if self.set_up.afterwards else ():
            self.execute(host, "bash", "-c", PRELUDE + self.set_up.afterwards)
        if self.set_up.helper:
            run("docker", "run", "--rm", *self.options({}), IMAGE, "bash", "-ec", self.set_up.helper,
                timeout=600)

    def await_cluster(self, running, down=()):
        self.await_ready()
        for host in HOSTS:
            self.execute(host, "rabbitmqctl", "await_online_nodes", "3", "--timeout", "60")
            status = self.json(host, "cluster_status")
            assert sorted(status["running_nodes"]) == sorted(running)
            assert sorted(status["disk_nodes"]) == sorted([*running, *down])

    def fill(self):
        """Gives each node a classic queue, and the cluster a quorum queue. Returns their lengths."""
        queues = [(host, f"on-{host}", "classic") for host in HOSTS] + [("mq2", "everywhere", "quorum")]
        for host, name, kind in queues:
            self.execute(host, "warrenctl", "publish", name, "kept", "-c", "5", "--declare",
                         "--queue-type", kind)
        return {name: 5 for _, name, _ in queues}

    def await_queues(self, expected):
        def counts():
            rows = self.json("mq3", "list_queues", "name", "messages") or ()
            return {row["name"]: row["messages"] for row in rows}
        wait_until(lambda: counts() == expected, expected, step_s=0.5, details=counts)


# ---- Tests ----

def follow_resets(project, restarted, queues):
    """Takes the queues that reset has named out of `queues`.

    Two nodes that reset at once leave no majority, so reset may refuse and end the script. The containers are
    then made again without that step, as the manual advises.
    """
    outputs = {}
    for host in set(restarted) - {"mq1"}:
        wait_until(lambda host=host: project.output(host).count("Resetting node") == project.starts[host],
                   f"the reset of {host}", limit_s=150, step_s=0.5)
        outputs[host] = project.output(host)
        if f"'on-{host}' in vhost '/'" in outputs[host]:
            queues.pop(f"on-{host}", None)
    if any("the node's data was kept" in output for output in outputs.values()):
        assert len(restarted) > 1
        project.set_up = SET_UPS["wait_for_the_pid_file_and_join"]
        for host in HOSTS:
            project.remove(host)
        project.form()


@pytest.mark.parametrize("name", SET_UPS)
def test_the_cluster_keeps_its_messages_through_restarts(name):
    set_up = SET_UPS[name]
    nodes = [f"rabbit@{host}{set_up.domain}" for host in HOSTS]
    with Project(set_up) as project:
        project.form()
        project.await_cluster(nodes)
        queues = project.fill()
        for hosts in (["mq2"], ["mq1"], HOSTS):
            project.restart(*hosts)
            if set_up.always_resets:
                follow_resets(project, hosts, queues)
            project.await_cluster(nodes)
            project.await_queues(queues)


def test_a_cluster_of_the_previous_release_upgrades_one_container_at_a_time():
    """Its script would reset a node at each start if cluster_status had only the nodes' own names."""
    nodes = [f"warren@{host}" for host in HOSTS]
    with Project(SET_UPS["join_by_hand"]) as project:
        project.form(OLD_IMAGE, **OWN_NAMES)
        project.await_cluster(nodes)
        queues = project.fill()
        project.set_up = SetUp(RESET_UNLESS_MEMBER)
        for host in ("mq2", "mq1", "mq3"):
            project.stop(host)
            project.remove(host)
            project.create(host)
            project.await_cluster(nodes)
            project.await_queues(queues)
            project.execute(host, "bash", "-c", PRELUDE + 'rabbitmqctl wait "$pid_file"')
        project.restart(*HOSTS)
        project.await_cluster(nodes)
        project.await_queues(queues)


@pytest.mark.parametrize("named_by", ["nodename", "list", "nothing"])
def test_a_fresh_container_replaces_a_member_called_warren_only_if_it_has_that_name(named_by):
    nodes = [f"warren@{host}" for host in HOSTS]
    listing = "".join(
        f"echo cluster_formation.classic_config.nodes.{i} = {node} >>/etc/rabbitmq/rabbitmq.conf\n"
        for i, node in enumerate(nodes, 1))
    with Project(SET_UPS["join_by_hand"]) as project:
        project.form(**OWN_NAMES)
        project.await_cluster(nodes)
        project.execute("mq1", "warrenctl", "publish", "q", "kept", "--declare", "--queue-type", "quorum")
        project.remove("mq2", with_volume=True)
        project.set_up = SetUp(listing + SetUp().script if named_by == "list" else RESET_UNLESS_MEMBER)
        project.create("mq2", **{"RABBITMQ_NODENAME": "warren"} if named_by == "nodename" else {})
        if named_by == "nothing":
            project.await_cluster(["warren@mq1", "rabbit@mq2", "warren@mq3"], down=["warren@mq2"])
            project.execute("mq1", "rabbitmqctl", "forget_cluster_node", "warren@mq2")
            nodes[1] = "rabbit@mq2"
        project.await_cluster(nodes)
        project.await_queues({"q": 1})
