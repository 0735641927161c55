"""Puppet, Salt and pifpaf set a node up, and a second run changes nothing.

The tools are unpacked below build/ and run in a container that has only loopback. So they reach neither this
host's services and packages nor a cloud's metadata.
"""
import json
import re
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from base_image import one_at_a_time
from commands import run
from containers import Container, Image, Mount
from waiting import wait_until
from warren import build, top

pytestmark = pytest.mark.alone


def unpack_puppet(folder):
    plan = run("apt-get", "--simulate", "--no-install-recommends", "install", "--reinstall", "puppet-agent",
               "puppet-module-puppetlabs-rabbitmq", "puppet-module-puppetlabs-stdlib")
    with tempfile.TemporaryDirectory() as packages:
        run("apt-get", "download", *re.findall(r"^Inst (\S+)", plan, re.M), cwd=packages)
        for package in Path(packages).iterdir():
            run("dpkg-deb", "--extract", package, folder)
    modules = folder / "usr/share/puppet/modules"
    modules.mkdir(exist_ok=True)
    for name in ("rabbitmq", "stdlib"):
        (modules / name).symlink_to(f"../modules.available/puppetlabs-{name}")


def unpack_python_tools(folder):
    """The container has only the Python of this host's /usr."""
    run(sys.executable, "-m", "pip", "--python", "/usr/bin/python3", "install", "--no-compile", "--target",
        folder, "salt==3008.4", "pifpaf==3.4.0")


@one_at_a_time("tools")
def unpacked(name, unpack):
    folder = Path(build, "tools", name)
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        unpack(partial)
        partial.rename(folder)
    return folder


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    made = Image(tmp_path_factory.mktemp("image"))
    run("cp", "-a", unpacked("puppet", unpack_puppet) / "usr", made.files)
    run("ln", "-sf", "warren", made.files / "usr/bin/rabbitmq-server")  # As in the package.
    return made


@pytest.fixture
def host(image, tmp_path):
    mounts = [Mount(unpacked("salt-3008", unpack_python_tools), "/opt/python"),
              Mount(Path(__file__).with_name("managed"), "/srv/managed", True)]
    env = {"PYTHONPATH": "/opt/python", "WARREN_DEFAULTS_FILE": ""}
    files = {path: path for path in ("/etc/os-release", "/etc/debian_version")}
    with Container(image, tmp_path, ["sleep", "infinity"], user="0:0", env=env, mounts=mounts,
                   files=files) as container:
        container.execute("mkdir", "-p", "/var/lib/dpkg", "/var/lib/puppet", "/etc/default", "/root", "/run",
                          "/sys/block")
        container.execute("touch", "/var/lib/dpkg/status")
        yield container


def install_empty_package(host):
    manual = Path(top, "docs/reference/configuration-management.md").read_text()
    commands = re.findall(r"^\$ (?:sudo )?(.*)", manual, re.M)
    host.execute("sh", "-ec", "\n".join(["cd /tmp", *commands]))


def start_node(host):
    host.execute("env", "RABBITMQ_PID_FILE=/tmp/pid", "rabbitmq-server", "-detached")
    host.execute("rabbitmqctl", "wait", "/tmp/pid", "--timeout", "120")


def check_result(host, shovels):
    def ctl(*args):
        return host.execute("rabbitmqctl", "-q", *args).stdout

    saved = json.loads(ctl("export_definitions", "-"))
    assert {user["name"]: sorted(user["tags"]) for user in saved["users"]}["ann"] == ["administrator", "ops"]
    assert [(p["vhost"], p["pattern"], p["priority"]) for p in saved["policies"]] == [
        ("shop", r"^(?!amq\.).*", 1)]
    ctl("authenticate_user", "ann", "hush-1")
    assert "port: 61613," in ctl("listeners") and "port: 5552," not in ctl("listeners")
    wait_until(lambda: [row["state"] for row in json.loads(ctl("shovel_status", "--formatter", "json"))]
               == ["running"] * shovels, "the shovels", step_s=0.5, details=lambda: ctl("shovel_status"))


def test_puppet(host):
    def apply(manifest):
        done = host.execute("puppet", "apply", "--detailed-exitcodes", "--color=false", "--modulepath",
                            "/usr/share/puppet/modules", f"/srv/managed/{manifest}", check=False)
        output = done.stdout + done.stderr
        assert done.returncode in (0, 2) and "hush" not in output, output
        return re.findall(r"^Notice: /Stage\S*/(\w+\[.*?\]/\w+):", output, re.M)

    install_empty_package(host)
    assert apply("node.pp")
    start_node(host)
    assert apply("objects.pp")
    assert apply("") == []
    host.execute("rabbitmqctl", "change_password", "ann", "other")
    assert apply("objects.pp") == ["Rabbitmq_user[ann]/password"]
    check_result(host, shovels=2)


def test_salt(host):
    def apply():
        done = host.execute("/opt/python/bin/salt-call", "--local", "--id=mq", "--file-root=/srv/managed",
                            "--out=json", "--retcode-passthrough", "state.apply", "objects")
        return [state["__id__"] for state in json.loads(done.stdout)["local"].values() if state["changes"]]

    install_empty_package(host)
    start_node(host)
    assert len(apply()) == 7
    assert apply() == []
    check_result(host, shovels=1)


@pytest.mark.parametrize("options, nodes", [([], 1), (["--cluster"], 3)])
def test_pifpaf(host, options, nodes):
    script = ('export HOME=$PIFPAF_RABBITMQ_HOME RABBITMQ_MNESIA_BASE=$PIFPAF_RABBITMQ_HOME\n'
              f'rabbitmqctl -n "$PIFPAF_RABBITMQ_NODENAME" await_online_nodes {nodes}\n'
              'url=amqp://pifpaf:secret@localhost:$PIFPAF_RABBITMQ_PORT\n'
              'amqp-declare-queue --url "$url" --durable --queue made')
    done = host.execute("/opt/python/bin/pifpaf", "run", "rabbitmq", *options, "--", "sh", "-ec", script)
    assert done.stdout.endswith("made\n")
