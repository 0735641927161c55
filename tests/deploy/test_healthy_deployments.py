"""doctor on the clusters that `warren init`, the compose file and the Kubernetes manifests make."""
import contextlib
import json
import os
import re
from pathlib import Path

import pytest
import yaml

import netns
from containers import Container, Image, Mount
from package_hosts import AS_WARREN, INIT, TLS, UID, Host, hosts_folder
from waiting import wait_until
from warren import top

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to run a node as another user")

# What the machine of the tests may cause: a busy disk, and temporary folders in memory.
OF_THE_MACHINE = ("slow_sync", "file_system")
SIZES = ["", "warren.workers = 2\nvm_memory_high_watermark.absolute = 400MB\nmax_connections = 900\n",
         "total_memory_available_override_value = 1GB\ndisk_free_limit.absolute = 200MB\n"]


def problems(said):
    return [f["problem"] for f in json.loads(said)["findings"] if f["check"] not in OF_THE_MACHINE]


def await_health(doctor):
    wait_until(lambda: not problems(doctor()), "a cluster without findings", step_s=0.5, details=doctor)


@pytest.fixture
def directory(box):
    with hosts_folder(box) as path:
        yield path


def test_init_and_join_on_hosts_of_different_zones_and_sizes_also_after_growing(directory):
    with netns.hosts(4):
        hosts = [Host(directory / f"host{i}", f"host{i}", i) for i in (1, 2, 3, 4)]
        for host, zone, size in zip(hosts, "abca", [*SIZES, ""]):
            host.write("etc/warren/conf.d/host.conf", f"warren.zone = {zone}\n{size}")
        token = hosts[0].shell(INIT).stdout
        for host in hosts[1:3]:
            host.shell("warren join", typed=token)
        hosts[0].shell("warrenctl await_online_nodes 3")
        await_health(lambda: hosts[0].shell("warrenctl doctor --formatter json; true").stdout)
        hosts[3].shell("warren join && warrenctl await_online_nodes 4",
                       typed=hosts[0].shell("warrenctl join_token host4").stdout)
        await_health(lambda: hosts[3].shell("warrenctl doctor --formatter json; true").stdout)


def test_the_checks_read_a_key_as_the_services_user(directory):
    with netns.hosts(1):
        host = Host(directory / "host", number=1)
        host.add_certificate()
        host.write("etc/warren/conf.d/name.conf", "cluster_tags.site = $(SITE)\n")
        host.write("etc/warren/warren.env", "SITE=north\n")
        host.shell(f"warren init host1 {TLS} && warrenctl await_startup && warren --check-config")
        key = host.root / "etc/warren/tls/node.key"
        os.chown(key, 0, 0)
        wait_until(lambda: "would not come back" in host.shell("warrenctl doctor").stdout, "the finding")
        cause = f"node.key, the value of '[a-z_.]*keyfile': Permission denied \\(running as uid {UID}\\)"
        assert re.search(cause, host.shell("warrenctl doctor").stdout)
        assert re.search(cause, host.shell("warren --check-config", 78).stderr)
        host.kill()
        for command in "warren --check-config", "warren --check-host", f"{AS_WARREN} warren":
            assert re.search(cause, host.shell(command, 78).stderr)

        os.chown(key, UID, UID)
        (host.root / "etc/warren/warren.env").chmod(0o600)  # systemd reads it as root.
        assert "cluster_tags.site = north" in host.shell("warren --check-config").stdout
        host.write("run/draft.conf", "heartbeat = 30\n").chmod(0o600)
        assert "could not read /run/draft.conf" in host.shell("warren --check-config /run/draft.conf").stderr
        os.chown(next(host.root.glob("var-lib/warren/*@*/meta")), 0, 0)
        assert "meta: Permission denied" in host.shell("warren --check-config", 78).stderr


def compose_nodes():
    text = Path(top, "docker-compose.yaml").read_text().replace(":-compose-trial}", f":-{'s' * 32}}}")
    for service in yaml.safe_load(re.sub(r"\$\{\w+:-([^}]*)\}", r"\1", text))["services"].values():
        if "hostname" in service:
            files = [v.split(":")[:2] for v in service["volumes"] if v.startswith(".")]
            env = {key: str(value) for key, value in service["environment"].items()}
            yield service["hostname"], env, files


def pods():
    spec = yaml.safe_load(Path(top, "deploy/kubernetes/statefulset.yaml").read_text())["spec"]
    for i in range(spec["replicas"]):
        env = {"POD_NAME": f"warren-{i}", "POD_NAMESPACE": "default", "WARREN_ZONE": f"zone-{i}"}
        for variable in spec["template"]["spec"]["containers"][0]["env"]:
            value = variable.get("value", "from-a-secret" * 3)
            env.setdefault(variable["name"], re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], value))
        files = [("deploy/kubernetes/warren.conf", "/etc/warren/conf.d/warren.conf")]
        yield env["WARREN_NODENAME"].split("@")[1], env, files


@pytest.mark.parametrize("deployment", [compose_nodes, pods])
def test_containers(deployment, tmp_path):
    image, nodes = Image(tmp_path), list(deployment())
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n" +
                     "".join(f"10.77.0.{i} {node[0]}\n" for i, node in enumerate(nodes, 1)))
    with netns.hosts(len(nodes)), contextlib.ExitStack() as running:
        for i, ((host, env, files), size) in enumerate(zip(nodes, SIZES), 1):
            (tmp_path / f"size{i}.conf").write_text(size)
            mounts = [Mount(Path(top, source), target, True) for source, target in files]
            mounts.append(Mount(tmp_path / f"size{i}.conf", "/etc/warren/conf.d/z.conf", True))
            last = running.enter_context(Container(
                image, tmp_path, env=env, mounts=mounts, hosts=hosts, hostname=host.split(".")[0],
                network=f"{netns.PREFIX}n{i}"))
        last.await_line().execute("warrenctl", "await_online_nodes", "3")
        if deployment is compose_nodes:  # The file says that more than a trial needs this.
            last.execute("warrenctl", "change_password", "guest", "another")
        await_health(lambda: last.execute("warrenctl", "doctor", "--formatter", "json", check=False).stdout)
