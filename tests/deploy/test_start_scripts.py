"""What start scripts for RabbitMQ's image rely on. start_scripts.py runs whole scripts in a real engine."""
import json
import signal
import subprocess
from contextlib import ExitStack

import pytest

from containers import Container, Image, Mount
from netns import PREFIX, hosts

PID_FILE = "/var/lib/rabbitmq/mnesia/rabbit@mq.pid"
OWN_NAMES = {"WARREN_RABBITMQ_NAMES": ""}  # A new node is warren@HOST, as in the default image.


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    return Image(tmp_path_factory.mktemp("image"))


@pytest.fixture
def container(image, tmp_path):
    """Makes a container of the image drop-in, with the volume of its host name."""
    def make(hostname="mq", command=(), folder="/var/lib/rabbitmq", env=None, **more):
        (tmp_path / hostname).mkdir(exist_ok=True)
        return Container(image, tmp_path, command, target="drop-in", hostname=hostname,
                         env={"RABBITMQ_ERLANG_COOKIE": "secret"} | (env or {}),
                         mounts=[Mount(tmp_path / hostname, folder)], **more)
    return make


def ctl(container, *args, check=True):
    return container.execute("rabbitmqctl", *args, check=check)


def name_of(container, *options):
    return json.loads(ctl(container, *options, "status", "--formatter", "json").stdout)["node"]


def fill(container, queue):
    container.execute("warrenctl", "publish", queue, "kept", "--declare", "--queue-type", "classic")


def test_a_new_node_is_called_rabbit_and_commands_take_either_form(container):
    with container() as mq:
        mq.await_line()
        assert "rabbit@mq" in ctl(mq, "cluster_status").stdout.splitlines()
        for name in ("rabbit", "rabbit@mq", "warren", "warren@mq"):
            assert name_of(mq, "-n", name) == "rabbit@mq"


@pytest.mark.parametrize("folder, env", [("/var/lib/rabbitmq", {}), ("/var/lib/warren", {}),
                                         ("/var/lib/warren", {"WARREN_DATA_DIR": "/var/lib/warren/data"})])
def test_a_node_with_data_keeps_its_name_and_scripts_find_it_as_rabbit(container, folder, env):
    with container(folder=folder, env=env | OWN_NAMES) as mq:
        fill(mq.await_line(), "q")
    with container(folder=folder, env=env) as mq:
        ctl(mq, "wait", PID_FILE, "--timeout", "60")
        assert name_of(mq) == "warren@mq"
        assert ctl(mq, "-s", "list_queues").stdout == "q\t1\n"
        members, _, running = ctl(mq, "cluster_status").stdout.partition("Running Nodes")
        assert "rabbit@mq" in members and "rabbit@mq" not in running


@pytest.mark.parametrize("env, conf", [
    ({"RABBITMQ_NODENAME": "warren"}, ""),
    ({}, "cluster_formation.classic_config.nodes.1 = warren@mq"),
    ({}, "cluster_formation.peer_discovery_backend = dns\ncluster_formation.dns.hostname = mq")])
def test_a_new_node_takes_the_name_that_its_cluster_expects(container, tmp_path, env, conf):
    (tmp_path / "conf").write_text(conf)
    with container(env=env, files={"/etc/rabbitmq/rabbitmq.conf": tmp_path / "conf"}) as mq:
        mq.await_line("starting node warren@mq ")


def test_wait_outlasts_the_pid_file_of_a_killed_node(container, tmp_path):
    with container() as mq:
        ctl(mq, "wait", PID_FILE, "--timeout", "60")
        mq.stop(signal.SIGKILL)
    (tmp_path / "mq/mnesia/rabbit@mq.pid").write_text("31000\n")  # No process of the next container has it.
    with container(command=["sleep", "infinity"]) as mq:
        done = ctl(mq, "wait", PID_FILE, "--timeout", "1", check=False)
        assert done.returncode == 69 and "process_not_running" in done.stderr
        with mq.spawn("rabbitmqctl", "wait", PID_FILE, "--timeout", "60") as waiting:
            with pytest.raises(subprocess.TimeoutExpired):
                waiting.wait(0.3)
            mq.execute("rabbitmq-server", "-detached")
            assert waiting.wait() == 0


def test_a_script_needs_no_pauses_and_reset_names_the_queues(container):
    script = """
        rabbitmq-server -detached
        rabbitmqctl await_startup
        rabbitmqctl add_vhost app
        warrenctl publish -p app "it's a queue" kept --declare --queue-type classic
        rabbitmqctl stop
        rabbitmq-server -detached
        rabbitmqctl cluster_status
        rabbitmqctl stop
        rabbitmq-server -detached
        rabbitmqctl stop_app
        rabbitmqctl reset
        rabbitmqctl reset
        rabbitmqctl stop
        grep -c "reset: .*it's a queue" /var/log/rabbitmq/*.log"""
    with container(command=["bash", "-ec", script]) as mq:
        assert mq.wait() == 0
        assert mq.output().count("'it's a queue' in vhost 'app'\n") == 1 and mq.output().endswith("\n1\n")


def test_a_read_only_container_does_without_the_pid_file(image, tmp_path):
    (tmp_path / "volume").mkdir()
    (tmp_path / "volume").chmod(0o777)
    mounts = [Mount(tmp_path / "volume", "/var/lib/warren")]
    with Container(image, tmp_path, is_confined=True, mounts=mounts) as mq:
        assert "pid file" not in mq.await_line().output()


@pytest.mark.parametrize("env", [{}, OWN_NAMES | {"WARREN_DATA_DIR": "/var/lib/rabbitmq/data"}])
def test_whoever_has_the_secret_moves_a_node_in_and_out_of_a_cluster(container, tmp_path, env):
    names = tmp_path / "hosts"
    names.write_text("127.0.0.1 localhost\n" + "".join(f"10.77.0.{i} mq{i}\n" for i in (1, 2, 3)))
    with hosts(3), ExitStack() as stack:
        first, second, third = (
            stack.enter_context(container(f"mq{i}", env=env, hosts=names, network=f"{PREFIX}n{i}"))
            for i in (1, 2, 3))
        for mq in (first, second, third):
            mq.await_line()
        for step in (["stop_app"], ["reset"], ["join_cluster", "rabbit@mq1"], ["start_app"]):
            ctl(first, "-n", "rabbit@mq2", "--timeout", "60", *step)
        ctl(third, "join_cluster", "--ram", "warren@mq1")
        ctl(first, "await_online_nodes", "3")
        fill(first, "stays")
        fill(second, "goes")

        ctl(first, "-n", "warren@mq2", "stop_app")
        third.await_line(f"node {name_of(second)} is dead")  # It does not count as cut off.
        refused = ctl(first, "-n", "rabbit@mq2", "--erlang-cookie", "wrong", "reset", check=False)
        assert refused.returncode == 69
        said = ctl(first, "-n", "rabbit@mq2", "reset").stdout
        assert "'goes'" in said and "stays" not in said
        ctl(first, "-n", "rabbit@mq2", "start_app")
        assert "mq2" not in ctl(first, "cluster_status").stdout
        assert ctl(second, "-s", "list_queues").stdout == ""
