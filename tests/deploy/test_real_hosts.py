"""Warren installed into a clean Debian, on three hosts, set up with the commands of the manual.

A host is a chroot with a network namespace and a host name of its own. These tests need root.
"""
import contextlib
import glob
import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
from pathlib import Path

import pika
import pytest

from commands import debian_mirror, make_built, run
from namespaces import inside
from waiting import wait_until
from warren import QUORUM, Consumer, Publisher, build, check_deliveries, top

pytestmark = [pytest.mark.alone, pytest.mark.unsampled, pytest.mark.timeout(3600)]
HOSTS = ("host1", "host2", "host3")
PATH = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


def example(page, containing):
    """The first code block of a page of the manual that contains this text."""
    blocks = re.findall(r"```\w*\n(.*?)```", Path(top, "docs", page).read_text(), re.S)
    return re.sub(r"^\$ ", "", next(block for block in blocks if containing in block), flags=re.M)


def in_root(root, script):
    return run("chroot", root, "sh", "-ec", script, env={**PATH, "DEBIAN_FRONTEND": "noninteractive"})


@pytest.fixture
def scratch():
    path = Path(tempfile.mkdtemp(prefix="warren-hosts-", dir="/var/tmp"))
    path.chmod(0o755)
    yield path
    shutil.rmtree(path)


@pytest.fixture(scope="module")
def clean_debian():
    """A minimal root of this machine's release, kept as an archive because it takes longest to make."""
    archive = Path(build, "clean-debian.tar")
    if not archive.exists():
        release = re.search(r"VERSION_CODENAME=(\w+)", Path("/etc/os-release").read_text())[1]
        with tempfile.TemporaryDirectory(dir="/var/tmp") as root:
            run("unshare", "--mount", "debootstrap", "--variant=minbase", release, root, debian_mirror())
            os.chmod(root, 0o755)
            run("tar", "-C", root, "-cf", f"{archive}.part", ".")
        os.rename(f"{archive}.part", archive)
    return archive


def install_package(root, scratch):
    make_built("deb")
    shutil.copy(max(glob.glob(f"{build}/warren_*.deb"), key=os.path.getmtime), root / "tmp/warren.deb")
    in_root(root, "apt-get update -qq; apt-get install -y -qq --no-install-recommends /tmp/warren.deb")
    assert "warren" in in_root(root, "stat -c %U /var/lib/warren")


def install_from_clone(root, scratch):
    """Builds as an ordinary user, and without optimisation, which no other test does."""
    home = scratch / "builder"
    run("git", "clone", "--quiet", f"file://{top}", home / "warren")
    run("chown", "-R", "nobody", home)
    run("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "make", "-s", f"-j{os.cpu_count()}",
        "install", "CFLAGS=-O0 -g0", f"DESTDIR={home}/staged", cwd=home / "warren", env=PATH)
    run("cp", "-r", f"{home}/staged/.", root)
    programs = (home / "staged/usr/local/bin").iterdir()
    needed = set(re.findall(r"NEEDED +(\S+)", run("objdump", "-p", *programs)))
    packages = {run("dpkg-query", "--search", f"*-gnu/{name}").split(":")[0] for name in needed}
    shutil.rmtree(home)
    in_root(root, f"apt-get update -qq; apt-get install -y -qq --no-install-recommends {' '.join(packages)}\n"
                  "useradd --system warren; install -d -o warren -g warren /var/lib/warren")


@contextlib.contextmanager
def network():
    """Joins the hosts by a bridge, and moves this thread and its children next to them."""
    prefix = f"warren{os.getpid()}"
    switch = f"{prefix}switch"
    with contextlib.ExitStack() as stack:
        for name in ("switch", *HOSTS):
            run("ip", "netns", "add", prefix + name)
            stack.callback(run, "ip", "netns", "delete", prefix + name)
            run("ip", "-n", prefix + name, "link", "set", "lo", "up")
        run("ip", "-n", switch, "link", "add", "br0", "up", "type", "bridge")
        run("ip", "-n", switch, "address", "add", "10.78.0.100/24", "dev", "br0")
        for host in HOSTS:
            ip = ("ip", "-n", prefix + host)
            run(*ip, "link", "add", "eth0", "type", "veth", "peer", host, "netns", switch)
            run(*ip, "address", "add", f"10.78.0.{host[-1]}/24", "dev", "eth0")
            run(*ip, "link", "set", "eth0", "up")
            run("ip", "-n", switch, "link", "set", host, "master", "br0", "up")
        stack.enter_context(inside(switch))
        yield prefix


class Hosts:
    def __init__(self, scratch, prefix):
        self.scratch, self.prefix = scratch, prefix
        self.servers = {}

    def command(self, host, script):
        root = self.scratch / host
        enter = f'hostname {host} && mount -t proc proc {root}/proc && exec chroot {root} sh -ec "$0"'
        return ["nsenter", f"--net=/run/netns/{self.prefix}{host}", "unshare", "--uts", "--mount", "sh", "-c",
                enter, script]

    def shell(self, host, script):
        return run(*self.command(host, script), env=PATH)

    def start(self, host):
        script = "exec setpriv --reuid=warren --regid=warren --init-groups warren"
        self.servers[host] = subprocess.Popen(self.command(host, script), env=PATH, start_new_session=True)

    def parameters(self, host):
        context = ssl.create_default_context(cafile=self.scratch / host / "etc/warren/tls/ca.pem")
        return pika.ConnectionParameters(f"10.78.0.{host[-1]}", 5671,
                                         ssl_options=pika.SSLOptions(context, host),
                                         credentials=pika.PlainCredentials("app", "a password"))


def set_up(hosts, root):
    in_root(root, example("operating/cluster.md", "--trial-certificates"))
    (root / "etc/hosts").write_text("".join(f"10.78.0.{host[-1]} {host}\n" for host in HOSTS))
    for host in HOSTS:
        run("cp", "-a", root, hosts.scratch / host)
        hosts.shell(host, example("operating/cluster.md", "install -d"))
        etc = hosts.scratch / host / "etc/warren"
        (etc / "conf.d/tls.conf").write_text(example("operating/cluster.md", "warren.cluster.tls.cacertfile"))
        (etc / "warren.conf").write_text(
            example("operating/cluster.md", "classic_config").replace("a-long-random-string", "5f3a9c1e" * 4))
        hosts.shell(host, "warren --check-config")
        hosts.start(host)
    wait_until(lambda: subprocess.run(hosts.command("host1", "warrenctl -q await_online_nodes 3 -t 5"),
                                      env=PATH).returncode == 0, "the cluster")
    hosts.shell("host1", example("operating/cluster.md", "add_user"))


def kill_the_leader_under_load(hosts):
    with pika.BlockingConnection(hosts.parameters("host1")) as connection:
        connection.channel().queue_declare("orders", durable=True, arguments=QUORUM)
    queues = json.loads(hosts.shell("host1", "warrenctl list_queues leader members --formatter json"))
    assert queues[0]["leader"] == "warren@host1" and len(queues[0]["members"]) == 3
    publisher = Publisher(hosts, "host2", "orders", rate=2000)
    publisher.start()
    wait_until(lambda: len(publisher.confirmed) > 2000, "confirms")
    hosts.servers["host1"].kill()
    before = len(publisher.confirmed)
    wait_until(lambda: len(publisher.confirmed) > before + 4000, "confirms from the new leader")
    assert publisher.drain(60)
    publisher.stop()
    consumer = Consumer(hosts, "host3", "orders")
    consumer.start()
    assert consumer.wait_for(publisher.confirmed, 60)
    consumer.stop()
    assert check_deliveries(consumer.got, publisher.confirmed, publisher.next) == []


@pytest.mark.parametrize("install", [install_package, install_from_clone])
def test_three_hosts_form_a_tls_cluster_and_lose_nothing_with_the_leader(clean_debian, scratch, install):
    root = scratch / "root"
    root.mkdir()
    run("tar", "-C", root, "-xf", clean_debian)
    install(root, scratch)
    with network() as prefix:
        hosts = Hosts(scratch, prefix)
        try:
            set_up(hosts, root)
            kill_the_leader_under_load(hosts)
        finally:
            for server in hosts.servers.values():
                server.kill()
                server.wait()
    if install is install_package:
        in_root(scratch / "host2", "rabbitmq-server --version && rabbitmqctl version && dpkg --purge warren")
        assert not list((scratch / "host2/usr/sbin").glob("rabbitmq*"))
        assert (scratch / "host2/var/lib/warren/warren@host2/identity").exists()
