"""The image's files, run in a chroot, and the compose and Kubernetes files, checked against the programs.

No container engine is used here. test_image.py builds the image, and compose.py runs an engine.
"""
import os
import re
import subprocess
import shlex

import pytest
import yaml

from commands import run
from lone_node import Node, round_trip, with_mounts
from warren import build, top

WARREN = os.path.join(build, "warren")


def read(path):
    with open(os.path.join(top, path)) as f:
        return f.read()


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    if "WARREN_SANITIZED" in os.environ:
        pytest.skip("the image is made of ordinary builds")
    root = tmp_path_factory.mktemp("image") / "root"
    run("deploy/image/assemble", build, root)
    for name in ("proc", "dev", "var/lib/warren", "var/lib/rabbitmq"):
        (root / name).mkdir()
    return root


def test_the_image_adds_at_most_40_mb_to_a_c_library_and_a_shell(image):
    base = re.compile(r"lib[cm]\.so|ld-linux|sh$")
    assert sum(path.lstat().st_size for path in image.rglob("*") if not base.match(path.name)) < 40_000_000


def test_the_image_has_what_the_back_ends_load_on_demand(image):
    for pattern in ("libcurl.so.4", "libldap*.so.*"):
        assert list(image.rglob(pattern)), pattern
    assert "BEGIN CERTIFICATE" in (image / "etc/ssl/certs/ca-certificates.crt").read_text()


@pytest.mark.parametrize("program", ["warren", "warrenctl"])
def test_the_programs_do_not_load_those_libraries_at_their_start(program):
    needed = run("ldd", os.path.join(build, program))
    assert "libssl" in needed and not re.search("libcurl|libldap", needed)


def test_the_image_can_migrate(image):
    done = subprocess.run(["unshare", "--map-root-user", "chroot", image, "/usr/bin/warren-migrate"],
                          capture_output=True, text=True)
    assert "warrenctl migrate --from URL" in done.stderr


@pytest.mark.parametrize("arguments", [[], ["rabbitmq-server"]])
def test_the_image_follows_the_conventions_of_rabbitmqs(image, box, arguments):
    variables = re.findall(r"^ENV (\S+)$", read("Dockerfile"), re.M)
    mounts = with_mounts({"/proc": image / "proc", "/dev": image / "dev"})
    volume = ["sh", "-c", f'mount -t tmpfs tmpfs {image}/var/lib/rabbitmq && exec "$@"', "sh"]
    chroot = ["/usr/sbin/chroot", *(["--userspec=999:999"] if os.geteuid() == 0 else []), image]
    entry_point = re.search(r'^ENTRYPOINT \["(.*)"\]', read("Dockerfile"), re.M)[1]
    command = ["env", *variables, "RABBITMQ_DEFAULT_VHOST=app", *chroot, f"/usr/bin/{entry_point}"]
    # As an image that is built on this one does.
    run(*mounts, *command, "rabbitmq-plugins", "enable", "--offline", "rabbitmq_management")
    command += arguments
    with Node(box) as node:
        # Nothing listens at these addresses. The node starts only if it can load libcurl and libldap.
        logins = ("auth_backends.1 = internal\nauth_backends.2 = oauth2\nauth_backends.3 = ldap\n"
                  f"auth_ldap.servers.1 = 127.0.0.1\nauth_ldap.port = {box.spare_port()}\n"
                  "auth_oauth2.resource_server_id = mq\n"
                  f"auth_oauth2.jwks_uri = https://127.0.0.1:{box.spare_port()}/keys\n")
        basics = re.sub(r"warren.data_dir.*\n", "", node.basics)
        (image / "etc/rabbitmq/rabbitmq.conf").write_text(basics + logins)
        node.command = lambda: [*mounts, *volume, *command]
        node.launch()
        node.await_log(f"node {node.name} is up")
        node.await_log("Failed to connect to 127.0.0.1")
        round_trip(node.connect(virtual_host="app"))

        def execute(script):
            user = [] if os.geteuid() == 0 else ["--user", "--preserve-credentials"]
            return run("nsenter", "-t", node.process.pid, "--mount", "--root", *user, "/bin/sh", "-c", script,
                       env=dict(variable.split("=") for variable in variables))

        health = re.search(r"^HEALTHCHECK .* CMD \[(.*)\]", read("Dockerfile"), re.M)[1].replace(",", "")
        execute(f"{health} && rabbitmq-diagnostics -q ping")
        settings = execute("rabbitmqctl -s environment key value")
        assert f"warren.data_dir\t/var/lib/rabbitmq/mnesia/{node.name}\n" in settings
        assert "loopback_users.guest\tfalse\n" in settings
        assert execute("rabbitmq-plugins -q list -E -m") == "rabbitmq_management\n"
        assert node.stop() == 0


def test_the_image_has_every_folder_that_a_volume_may_cover():
    """A volume on a folder that the image lacks belongs to root. test_image.py starts a node on one."""
    owned = re.findall(r"^COPY .*--chown=999:999 /empty/ (\S+)/$", read("Dockerfile"), re.M)
    named = re.findall(r"^(?:VOLUME |ENV WARREN_OPTIONAL_VOLUME=|ENV HOME=)(\S+)$", read("Dockerfile"), re.M)
    assert len(named) == 3 and {*named, "/var/log/rabbitmq", "/var/log/warren"} <= set(owned)


def test_one_service_of_the_compose_file_builds_the_image_for_all_nodes():
    services = yaml.safe_load(read("docker-compose.yaml"))["services"].values()
    builder, *others = [service for service in services if "WARREN_IMAGE" in service["image"]]
    assert [service for service in services if "build" in service] == [builder]
    assert [service["pull_policy"] for service in others] == ["never", "never"]


def test_every_node_of_the_compose_file_has_a_valid_configuration(tmp_path):
    services = yaml.safe_load(re.sub(r"\$\{\w+:-([^}]*)\}", r"\1", read("docker-compose.yaml")))["services"]
    ports = [port.split(":")[1] for service in services.values() for port in service["ports"]]
    assert len(ports) == len(set(ports))
    (tmp_path / "conf.d").mkdir()
    for service in services.values():
        for source, target, _ in (v.split(":") for v in service["volumes"] if v.startswith(".")):
            text = read(source)
            if target.startswith("/etc/warren/"):
                (tmp_path / target.removeprefix("/etc/warren/")).write_text(text)
        if "hostname" in service:
            env = {key: str(value) for key, value in service["environment"].items()}
            values = run(WARREN, "--check-config", tmp_path / "warren.conf", env=env)
            assert f"= warren@{service['hostname']} " in values
            assert f"stream.advertised_port = {service['ports'][1].split(':')[1]} " in values
            inner = {port.split(":")[2] for port in service["ports"]}
            for key, port in (("stomp.listeners.tcp.default", "61613"), ("web_stomp.tcp.port", "15674"),
                              ("mqtt.listeners.tcp.default", "1883"), ("web_mqtt.tcp.port", "15675")):
                assert f"\n{key} = {port} " in values and port in inner


def test_the_kubernetes_manifests_fit_each_other_and_the_programs():
    resources = yaml.safe_load(read("deploy/kubernetes/kustomization.yaml"))["resources"]
    objects = {(o["kind"], o["metadata"]["name"]): o["spec"]
               for name in resources for o in yaml.safe_load_all(read(f"deploy/kubernetes/{name}"))}
    stateful = objects["StatefulSet", "warren"]
    labels = stateful["template"]["metadata"]["labels"]
    headless = objects["Service", stateful["serviceName"]]
    assert headless["publishNotReadyAddresses"] and headless["selector"] == labels
    assert objects["PodDisruptionBudget", "warren"]["selector"]["matchLabels"] == labels

    container = stateful["template"]["spec"]["containers"][0]
    env = {"POD_NAME": "warren-1", "POD_NAMESPACE": "default"}
    for variable in container["env"]:
        value = re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], variable.get("value", "from-a-secret"))
        env.setdefault(variable["name"], value)
    values = run(WARREN, "--check-config", "deploy/kubernetes/warren.conf", env=env)
    assert f"nodename = warren@warren-1.{stateful['serviceName']}.default " in values
    assert f"target_cluster_size_hint = {stateful['replicas']} " in values

    commands = [container[f"{kind}Probe"]["exec"]["command"] for kind in ("startup", "liveness", "readiness")]
    commands += map(shlex.split, container["lifecycle"]["preStop"]["exec"]["command"][2].split(";"))
    for program, *args in commands:
        run(os.path.join(build, program), "--dry-run", *args)
