"""The steps of RabbitMQ's cluster operator, of the CloudPirates chart and of deploy/kubernetes, on the image.

No Kubernetes runs here (tests/lib/pods.py). The users, mounts, variables and commands are those of the
operator at commit 06cda8e8 and of the chart's version 0.21.18, with the examples in deploy/ as their input.
"""
import io
import json
import re
import shutil
import socket
import tarfile
from pathlib import Path

import pika
import pytest
import yaml

from certificates import Identity
from commands import run
from containers import Image, Mount
from lone_node import round_trip
from pods import Load, Pods
from waiting import wait_until
from warren import CONNECTION_LIMITS, top

COOKIE = "a-cookie-of-this-test"


def example(path):
    return yaml.safe_load(Path(top, "deploy", path).read_text())


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    return Image(tmp_path_factory.mktemp("image"), is_on_debian=True)


def tls_secret(directory, *hosts):
    authority = Identity(directory, "ca")
    server = authority.issue("server", hosts=hosts)
    paths = {"ca.crt": authority.cert, "tls.crt": server.cert, "tls.key": server.key}
    return authority, {name: Path(path).read_text() for name, path in paths.items()}


class Operator(Pods):
    prefix, domain, fs_group = "mq-server", "mq-nodes.default", 0
    pre_stop = ["/bin/bash", "-c", 'if [ ! -z "$(cat /etc/pod-info/skipPreStopChecks)" ]; then exit 0; fi; '
                "rabbitmq-upgrade await_online_quorum_plus_one -t 604800 && "
                "rabbitmq-upgrade await_online_synchronized_mirror -t 604800 || true && "
                "rabbitmq-upgrade drain -t 604800"]
    legacy_probe = ["/bin/bash", "-c",
                    """[[ "true" == "$(rabbitmqctl eval 'rabbit_nodes:reached_target_cluster_size().')" ]]"""]

    def __init__(self, image, scratch):
        super().__init__(image, scratch)
        self.spec = example("operator/rabbitmq-cluster.yaml")["spec"]
        self.plugins = ["rabbitmq_peer_discovery_k8s", "rabbitmq_prometheus", "rabbitmq_management",
                        *self.spec["rabbitmq"]["additionalPlugins"]]
        self.tls = None  # With the files of a secret, there are no listeners without TLS.

    def configuration(self):
        defaults = ("log.console = true\nqueue_master_locator = min-masters\ndisk_free_limit.absolute = 2GB\n"
                    "cluster_partition_handling = pause_minority\n"
                    "cluster_formation.peer_discovery_backend = rabbit_peer_discovery_k8s\n"
                    "cluster_formation.k8s.host = kubernetes.default\n"
                    "cluster_formation.k8s.address_type = hostname\n"
                    f"cluster_formation.target_cluster_size_hint = {self.spec['replicas']}\n"
                    "cluster_name = mq\nauth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = AMQPLAIN\n")
        own = "total_memory_available_override_value = 429496730\n"
        own += self.spec["rabbitmq"]["additionalConfig"]
        if self.tls:
            for prefix in ("ssl_options", "management.ssl", "prometheus.ssl"):
                own += f"{prefix}.certfile = /etc/rabbitmq-tls/tls.crt\n"
                own += f"{prefix}.keyfile = /etc/rabbitmq-tls/tls.key\n"
            own += ("listeners.ssl.default = 5671\nmanagement.ssl.port = 15671\nprometheus.ssl.port = 15691\n"
                    "listeners.tcp = none\n")
        return {"10-operatorDefaults.conf": defaults, "90-userDefinedConfiguration.conf": own,
                "11-default_user.conf": "default_user = {}\ndefault_pass = {}\n".format(*self.login)}

    def set_up(self, pod, shared, conf):
        script = ("cp /tmp/erlang-cookie-secret/.erlang.cookie /var/lib/rabbitmq/.erlang.cookie "
                  "&& chmod 600 /var/lib/rabbitmq/.erlang.cookie ; "
                  "cp /tmp/rabbitmq-plugins/enabled_plugins /operator/enabled_plugins ; "
                  "echo '[default]' > /var/lib/rabbitmq/.rabbitmqadmin.conf "
                  "&& sed -e 's/default_user/username/' -e 's/default_pass/password/' /tmp/default_user.conf "
                  ">> /var/lib/rabbitmq/.rabbitmqadmin.conf "
                  "&& chmod 600 /var/lib/rabbitmq/.rabbitmqadmin.conf ; "
                  f"sleep {self.spec['delayStartSeconds']}")
        plugins = self.volume(pod.directory / "plugins", {"enabled_plugins": f"[{','.join(self.plugins)}]."})
        cookie = self.volume(pod.directory / "cookie", {".erlang.cookie": COOKIE})
        mounts = [*shared, Mount(plugins, "/tmp/rabbitmq-plugins", True),
                  Mount(cookie, "/tmp/erlang-cookie-secret", True),
                  Mount(conf / "11-default_user.conf", "/tmp/default_user.conf", True)]
        assert self.run_to_its_end(pod, mounts, {}, ["sh", "-c", script]).output("stderr") == ""

    def launch(self, pod, is_new=True):
        conf = self.volume(pod.directory / "conf", self.configuration())
        mounts = [Mount(self.volume(pod.directory / "home"), "/var/lib/rabbitmq"),
                  Mount(self.claim(pod), "/var/lib/rabbitmq/mnesia"),
                  Mount(self.volume(pod.directory / "operator"), "/operator")]
        if is_new:
            self.set_up(pod, mounts, conf)
        mounts += [Mount(file, f"/etc/rabbitmq/conf.d/{file.name}", True) for file in conf.iterdir()]
        mounts += [Mount(self.volume(pod.directory / "info", {"skipPreStopChecks": ""}), "/etc/pod-info",
                         True)]
        if self.tls:
            mounts += [Mount(self.volume(pod.directory / "tls", self.tls, 0o640), "/etc/rabbitmq-tls", True)]
        return self.container(pod, mounts, {
            "MY_POD_NAME": pod.name, "MY_POD_NAMESPACE": "default", "K8S_SERVICE_NAME": "mq-nodes",
            "RABBITMQ_ENABLED_PLUGINS_FILE": "/operator/enabled_plugins", "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_NODENAME": f"rabbit@{pod.name}.{self.domain}",
            "K8S_HOSTNAME_SUFFIX": f".{self.domain}"})

    def has_started(self, pod):
        port = 15671 if self.tls else 15672
        status, _ = pod.get(port, "/api/health/checks/reached-target-cluster-size", bool(self.tls))
        return status == 200 and pod.passes(*self.legacy_probe)

    def is_healthy(self, pod):
        return pod.accepts(5671 if self.tls else 5672)


class Chart(Pods):
    prefix, domain = "mq-rabbitmq", "mq-rabbitmq-headless.default"
    values = example("chart/values.yaml")
    pre_stop = values["customScripts"]["preStop"]["command"]
    # The optional hook after the start, without its messages.
    post_start = ["/bin/bash", "-c", """set -eo pipefail
        echo "$(date '+%Y-%m-%d %H:%M:%S') [QUEUE-REBALANCE]" >> /proc/1/fd/1
        until rabbitmqctl node_health_check >/dev/null 2>&1; do sleep 5; done
        rabbitmqctl list_vhosts -q | grep -q '^/$'
        rabbitmq-queues rebalance all -p /"""]

    def configuration(self):
        return {"enabled_plugins": "[rabbitmq_peer_discovery_k8s,rabbitmq_management,rabbitmq_prometheus].\n",
                "rabbitmq.conf": (
                    "loopback_users.guest = false\nlisteners.tcp.default = 5672\n"
                    "management.tcp.port = 15672\ncluster_name = mq-rabbitmq-cluster\n"
                    "cluster_formation.peer_discovery_backend = rabbit_peer_discovery_k8s\n"
                    "cluster_formation.k8s.host = kubernetes.default.svc.cluster.local\n"
                    "cluster_formation.k8s.address_type = hostname\n"
                    "cluster_formation.k8s.service_name = mq-rabbitmq-headless\n"
                    f"cluster_formation.k8s.hostname_suffix = .{self.domain}.svc.cluster.local\n"
                    "prometheus.tcp.port = 15692\ndefinitions.import_backend = local_filesystem\n"
                    "definitions.local.path = /etc/rabbitmq-definitions/defs.json\n"
                    "log.console = true\nlog.console.level = info\nlog.file = false\n"
                    + self.values["config"]["extraConfiguration"])}

    def definitions(self):
        name, password = self.login
        return json.dumps({
            "users": [{"name": name, "password": password, "tags": "administrator"}],
            "vhosts": [{"name": "/"}],
            "permissions": [{"user": name, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]})

    def launch(self, pod, is_new=True):
        data = Mount(self.claim(pod), "/var/lib/rabbitmq")
        env = {"RABBITMQ_ERLANG_COOKIE": COOKIE}
        if is_new:
            # The first runs in busybox, and the second in the broker's image if plugins are downloaded.
            self.run_to_its_end(pod, [data], env, ["sh", "-c", """cd /var/lib/rabbitmq
                echo "$RABBITMQ_ERLANG_COOKIE" > .erlang.cookie; chmod 400 .erlang.cookie"""])
            self.run_to_its_end(pod, [Mount(self.volume(pod.directory / "plugins"), "/tmp/plugins")], {},
                                ["sh", "-c", "cp -r /opt/rabbitmq/plugins/* /tmp/plugins/"])
        definitions = self.volume(pod.directory / "definitions", {"defs.json": self.definitions()})
        mounts = [data,
                  Mount(self.volume(pod.directory / "conf", self.configuration()), "/etc/rabbitmq", True),
                  Mount(self.volume(pod.directory / "logs"), "/var/log/rabbitmq"),
                  Mount(definitions / "defs.json", "/etc/rabbitmq-definitions/defs.json", True)]
        return self.container(pod, mounts, env | {
            "RABBITMQ_DEFAULT_USER": self.login[0], "RABBITMQ_DEFAULT_PASS": self.login[1],
            "RABBITMQ_USE_LONGNAME": "true", "NODE_NAME": pod.name,
            "RABBITMQ_NODENAME": f"rabbit@{pod.name}.{self.domain}.svc.cluster.local"})

    def has_started(self, pod):
        return True

    def is_healthy(self, pod):
        return pod.passes("/bin/bash", "-ec", "rabbitmq-diagnostics -q check_running")


def ask(pod, *command):
    return json.loads(pod.container.execute(*command, "--formatter", "json").stdout)


def await_running_nodes(pods, count):
    for pod in pods.pods.values():
        wait_until(lambda: len(ask(pod, "rabbitmqctl", "cluster_status")["running_nodes"]) == count,
                   f"{pod.name} to see {count} running nodes", step_s=0.2)


def restart_one_by_one(pods, load, does_hook_wait):
    pods.delete(2)
    pods.create(2)
    load.await_progress()

    pods.delete(1)  # It stays down, as if it could not be scheduled.
    await_running_nodes(pods, 2)
    load.await_progress(300)
    pods.crash(0)  # It must pass its start-up probe although a member is missing.
    load.await_progress()
    if does_hook_wait:
        hook = pods.begin_deletion(0)
        load.await_progress(300)
        assert hook.poll() is None, "the hook lets the majority go"
        pods.create(1)
        pods.finish_deletion(0, hook)
    else:
        pods.create(1)
        pods.delete(0)
    pods.create(0)
    await_running_nodes(pods, 3)
    load.await_progress()


def grow_to_five(pods, load):
    pods.create(3, 4)
    await_running_nodes(pods, 5)
    pods[4].container.execute("rabbitmq-queues", "grow", pods[4].container.env["RABBITMQ_NODENAME"], "all")
    load.await_progress()


def copy_a_backup_out(pod, path):
    """As `kubectl cp` does."""
    pod.container.execute("warrenctl", "backup", path)
    with tarfile.open(fileobj=io.BytesIO(pod.container.execute("tar", "cf", "-", path,
                                                               text=False).stdout)) as tar:
        (pod.directory / "copy").write_bytes(tar.extractfile(path[1:]).read())
    run(pod.container.image.files / "usr/bin/warrenctl", "restore", "--check", pod.directory / "copy")


def running_plugins(pod):
    return {plugin["name"] for plugin in ask(pod, "rabbitmq-plugins", "list")["plugins"] if plugin["running"]}


@pytest.mark.long
def test_the_operators_cluster_restarts_and_grows_without_loss(image, tmp_path):
    with Operator(image, tmp_path) as pods:
        pods.create(0, 1, 2)
        pods[0].container.execute("bash", "-c", "rabbitmqctl enable_feature_flag all")
        with Load(pods) as load:
            restart_one_by_one(pods, load, does_hook_wait=True)
            pods[0].container.execute("sh", "-c", "rabbitmq-queues rebalance all")
            pods.plugins[-1:] = ["rabbitmq_mqtt", "rabbitmq_top"]  # Warren lacks the second.
            for pod in pods.pods.values():
                pod.container.execute("sh", "-c", f"rabbitmq-plugins set {' '.join(pods.plugins)}")
            pods.spec["replicas"] = 5
            grow_to_five(pods, load)
            assert running_plugins(pods[0]) == running_plugins(pods[4]) >= {"rabbitmq_mqtt"}
            copy_a_backup_out(pods[1], "/var/lib/rabbitmq/mq.backup")
            load.check_that_nothing_is_lost()
        assert pods.probes > 0 and pods.failed_probes == []
        for ordinal in range(5):  # The whole cluster is deleted.
            (pods[ordinal].directory / "info/skipPreStopChecks").write_text("true")
            assert pods[ordinal].container.execute("sh", "-c", "cat /etc/pod-info/skipPreStopChecks").stdout
            pods.delete(ordinal)


@pytest.mark.long
def test_the_charts_cluster_restarts_and_grows_without_loss(image, tmp_path):
    with Chart(image, tmp_path) as pods:
        pods.create(*range(pods.values["replicaCount"]))
        with Load(pods) as load:
            restart_one_by_one(pods, load, does_hook_wait=False)
            grow_to_five(pods, load)
            pods[4].container.execute(*pods.post_start)
            copy_a_backup_out(pods[1], "/var/lib/rabbitmq/mq.backup")
            load.check_that_nothing_is_lost()
        assert pods.probes > 0 and pods.failed_probes == []


def test_one_pod_of_the_operator_serves_only_tls(tmp_path):
    with Operator(Image(tmp_path), tmp_path) as pods:
        pods.spec["replicas"], pods.plugins = 1, pods.plugins[:3]
        _, pods.tls = tls_secret(tmp_path, "127.0.0.1")
        pods.create(0)
        listeners = ask(pods[0], "rabbitmq-diagnostics", "listeners")["listeners"]
        assert {listener["port"] for listener in listeners} == {5671, 15671, 15691, 25672}
        # The login comes from the file that the init container has written.
        pods[0].container.execute("rabbitmqadmin", "--ssl", "--ssl-ca-cert-file=/etc/rabbitmq-tls/ca.crt",
                                  "-H", "127.0.0.1", "-P", "15671", "declare", "queue", "name=q")
        pods.delete(0)


# ---- deploy/kubernetes ----

def with_all_components(scratch):
    """The objects by their kind and name. The name of the ConfigMap ends with a hash."""
    if not shutil.which("kubectl"):
        pytest.skip("it needs `kubectl kustomize`, from version 1.21 on")
    folder = shutil.copytree(Path(top, "deploy/kubernetes"), scratch / "kubernetes")
    file = folder / "kustomization.yaml"
    file.write_text(re.sub(r"^#(  - )", r"\1", file.read_text(), flags=re.M))
    return {(o["kind"], o["metadata"]["name"]): o
            for o in yaml.safe_load_all(run("kubectl", "kustomize", folder))}


class Manifests(Pods):
    prefix, domain = "warren", "warren-nodes.default"

    def __init__(self, image, scratch):
        super().__init__(image, scratch)
        self.objects = with_all_components(scratch)
        self.template = self.objects["StatefulSet", "warren"]["spec"]["template"]
        self.main = self.template["spec"]["containers"][0]
        self.pre_stop = self.main["lifecycle"]["preStop"]["exec"]["command"]
        self.authority, tls = tls_secret(scratch, "*.warren-nodes.default", "warren.default")
        self.secrets = {"warren-tls": tls,
                        "warren": {"cluster-secret": COOKIE, "username": self.login[0],
                                   "password": self.login[1]}}

    def env_of(self, pod, container):
        env, fields = {}, {"metadata.name": pod.name, "metadata.namespace": "default"}
        for variable in container["env"]:
            source = variable.get("valueFrom", {})
            if secret := source.get("secretKeyRef"):
                env[variable["name"]] = self.secrets[secret["name"]][secret["key"]]
            elif source:
                env[variable["name"]] = fields.get(source["fieldRef"]["fieldPath"], "")
            else:
                env[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], variable["value"])
        return env

    def mounts_of(self, pod, spec):
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in spec["containers"][0]["volumeMounts"]:
            volume, folder = volumes.get(mount["name"], {}), pod.directory / mount["name"]
            if "configMap" in volume:
                self.volume(folder, self.objects["ConfigMap", volume["configMap"]["name"]]["data"])
            elif secret := volume.get("secret"):
                self.volume(folder, self.secrets[secret["secretName"]], secret["defaultMode"])
            else:
                folder = self.claim(pod)
            yield Mount(folder, mount["mountPath"], mount.get("readOnly", False))

    def launch(self, pod, is_new=True):
        return self.container(pod, list(self.mounts_of(pod, self.template["spec"])),
                              self.env_of(pod, self.main))

    def has_started(self, pod):
        return pod.passes(*self.main["startupProbe"]["exec"]["command"])

    def is_healthy(self, pod):
        return all(pod.passes(*self.main[probe]["exec"]["command"])
                   for probe in ("livenessProbe", "readinessProbe"))

    def back_up(self, pod):
        spec = self.objects["CronJob", "warren-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        job = spec["containers"][0]
        assert job["image"] == self.main["image"]
        return self.container(pod, list(self.mounts_of(pod, spec)), self.env_of(pod, job), job["command"])


@pytest.mark.long
def test_the_manifests_serve_tls_and_metrics_and_take_backups(image, tmp_path):
    with Manifests(image, tmp_path) as pods:
        pods.create(0, 1, 2)
        ports = {port["name"]: port["port"] for port in pods.objects["Service", "warren"]["spec"]["ports"]}
        assert {1883, 8883, 61613, 61614, 5671} < set(ports.values())
        assert [name for name, port in ports.items() if not pods[1].accepts(port)] == []
        context = pods.authority.client_context()
        for name in ("mqtts", "stomps", "stream-tls", "management-tls"):
            context.wrap_socket(socket.create_connection((pods[1].address, ports[name])),
                                server_hostname="warren.default").close()
        with pika.BlockingConnection(pika.ConnectionParameters(
                pods[1].address, ports["amqps"], credentials=pika.PlainCredentials(*pods.login),
                ssl_options=pika.SSLOptions(context, "warren.default"), **CONNECTION_LIMITS)) as connection:
            round_trip(connection)

        monitored = pods.objects["PodMonitor", "warren"]["spec"]["podMetricsEndpoints"][0]["port"]
        scraped = int(pods.template["metadata"]["annotations"]["prometheus.io/port"])
        assert {"name": monitored, "containerPort": scraped} in pods.main["ports"]
        assert "rabbitmq_queues " in pods[0].get(scraped, "/metrics")[1]

        job = pods.new_pod("backup")
        old = [f"warren-2020010{day}T031700Z.backup" for day in range(1, 8)]
        folder = pods.volume(pods.claim(job), dict.fromkeys(old, ""))
        pods.delete(0)  # The job goes on to the next pod.
        with pods.back_up(job) as container:
            assert container.wait() == 0
        *kept, new = sorted(path.name for path in folder.iterdir())
        assert kept == old[1:] and b"round-trip" in (folder / new).read_bytes()

        assert pods.failed_probes == []
        pods.pre_stop = ["true"]
        pods.delete(1)
        pods.delete(2)
        with pods.back_up(job) as container:
            assert container.wait() == 1
        assert sorted(path.name for path in folder.iterdir()) == [*kept, new]
