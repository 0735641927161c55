"""A real Kubernetes of one node, in namespaces of its own (tests/deploy/kubernetes-node). It needs root."""
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pika
import pytest

import netns
from commands import run
from kubelet_files import PROGRAMS, unpack_programs, write_images
from waiting import wait_until
from warren import CONNECTION_LIMITS, top

LIMIT_S = 900  # For anything that the control plane does. It is slow on a busy machine.
VOLUMES = 8    # That one test may claim.


def await_true(condition, what, details=None):
    return wait_until(condition, what, LIMIT_S, 0.5, details)


def machine_settings():
    """What Kubernetes changes on a machine that it has to itself."""
    files = ["kernel/panic", "kernel/panic_on_oops", "kernel/hostname", "vm/overcommit_memory",
             "net/ipv4/ip_forward", "net/ipv4/conf/all/route_localnet"]
    return ({name: Path("/proc/sys", name).read_text() for name in files},
            [line for line in run("iptables-save").splitlines() if line.startswith("-")])


@contextlib.contextmanager
def kubernetes():
    """Yields the node's folder. Meanwhile this thread, and all that it starts, are in the node's network."""
    if why := netns.can_run():
        pytest.skip(f"no network namespaces: {why}")
    if Path("/sys/fs/cgroup/cgroup.controllers").exists():
        pytest.skip("the kubelet gets control groups of its own only under cgroup v1")
    unpack_programs()
    before = machine_settings()
    with tempfile.TemporaryDirectory(prefix="kubernetes-node-", dir=PROGRAMS.parent) as name:
        folder = Path(name)
        write_images(folder / "images.tar", folder)
        with open(folder / "output", "w") as output:
            node = subprocess.Popen([Path(top, "tests/deploy/kubernetes-node"), PROGRAMS, folder],
                                    stdin=subprocess.PIPE, stdout=output, stderr=output,
                                    start_new_session=True)

        def log_ends():
            return run("tail", "-n", "8", folder / "output", *folder.glob("log/*.log"))

        try:
            await_true(lambda: (folder / "started").exists() or node.poll() is not None, "the API", log_ends)
            assert node.poll() is None, log_ends()
            with netns.inside(f"/proc/{int((folder / 'pid').read_text())}/ns/net"):
                system = Namespace(folder, "default", folder)
                await_true(lambda: " Ready " in system.kubectl("get", "nodes"), "the kubelet", log_ends)
                system.create({
                    "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
                    "metadata": {"name": "local",
                                 "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
                    "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True})
                yield folder
        finally:
            node.stdin.close()
            node.wait(LIMIT_S)
    assert machine_settings() == before
    assert not run("find", "/sys/fs/cgroup", "-ignore_readdir_race", "-name", f"warren-kubernetes-{node.pid}")


class Namespace:
    """A user's shell with a namespace of Kubernetes, and a folder in which the commands run."""

    numbers = itertools.count(1)

    def __init__(self, node_folder, name, directory):
        self.node_folder, self.name, self.directory = node_folder, name, directory
        self.login = self.service_address = None
        config = directory / f"{name}.kubeconfig"
        config.write_text((node_folder / "kubeconfig").read_text().replace(
            "user: admin}", f"user: admin, namespace: {name}}}"))
        self.env = {"PATH": f"{PROGRAMS}/conda/bin:{os.environ['PATH']}", "KUBECONFIG": str(config),
                    "HOME": str(node_folder / "home")}

    @classmethod
    @contextlib.contextmanager
    def new(cls, node_folder, directory):
        """It comes with empty volumes."""
        self = cls(node_folder, f"test-{next(cls.numbers)}", directory)
        self.kubectl("create", "namespace", self.name)
        self.create(*(self.volume(f"{self.name}-{i}") for i in range(VOLUMES)))
        await_true(lambda: self.items("serviceaccounts"), "the namespace's account")
        try:
            yield self
        finally:
            self.kubectl("delete", "statefulsets,cronjobs,jobs", "--all", "--cascade=orphan")
            self.kubectl("delete", "pods", "--all", "--grace-period=1")
            self.kubectl("delete", "namespace", self.name, "--wait=false")
            self.kubectl("delete", "pv", "--all", "--wait=false")
            shutil.rmtree(node_folder / "volumes")

    def volume(self, name):
        (self.node_folder / "volumes" / name).mkdir(parents=True)
        on_the_node = {"key": "kubernetes.io/hostname", "operator": "Exists"}
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "storageClassName": "local", "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/run/node/volumes/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_the_node]}]}}}}

    # ---- Commands ----

    def shell(self, script):
        return run("bash", "-eo", "pipefail", "-c", script, env=self.env, cwd=self.directory,
                   timeout=LIMIT_S, stdin=subprocess.DEVNULL)

    def attempt(self, *args, **more):
        """A kubectl that may fail."""
        return subprocess.run([PROGRAMS / "conda/bin/kubectl", *args], env=self.env, cwd=self.directory,
                              text=True, capture_output=True, timeout=LIMIT_S, **more)

    def kubectl(self, *args, **more):
        done = self.attempt(*args, **more)
        assert done.returncode == 0, f"{args}: {done.stdout}{done.stderr}"
        return done.stdout

    def create(self, *objects):
        self.kubectl("create", "-f", "-", input="\n".join(map(json.dumps, objects)))

    def items(self, kind):
        found = json.loads(self.kubectl("get", kind, "-o", "json"))["items"]
        return {item["metadata"]["name"]: item for item in found}

    def ask(self, pod, *args):
        """The answer of a pod's warrenctl, or {} if there is none."""
        said = self.attempt("exec", pod, "--", "warrenctl", *args, "--formatter", "json").stdout
        return json.loads(said or "{}")

    def describe(self):
        return self.shell("kubectl get pods,pvc -o wide; kubectl get events | tail -n 30; "
                          "for pod in $(kubectl get pods -o name); do "
                          "kubectl logs --prefix --tail 40 $pod || true; done")

    # ---- Pods ----

    def ready_pods(self):
        """The id of each pod that is ready and not being deleted."""
        def is_ready(pod):
            conditions = {found["type"]: found["status"] for found in pod["status"].get("conditions", ())}
            return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

        return {name: pod["metadata"]["uid"] for name, pod in self.items("pods").items() if is_ready(pod)}

    def await_ready(self, count, replaced=()):
        """`replaced` has the ids of pods that do not count."""
        await_true(lambda: len(set(self.ready_pods().values()) - set(replaced)) == count,
                   f"{count} ready pods")

    def await_healthy(self, pods):
        """doctor must find nothing but slow syncs, which other work on the machine causes."""
        def findings(pod):
            found = self.ask(pod, "doctor").get("findings", [{"check": "no answer"}])
            return [finding for finding in found if finding["check"] != "slow_sync"]

        self.await_ready(len(pods))
        for pod in pods:
            wait_until(lambda: not findings(pod), f"no finding on {pod}", 180, 1, lambda: findings(pod))
            assert len(self.ask(pod, "cluster_status")["running_nodes"]) == len(pods)

    def assert_majority_was_kept(self):
        """Since the present pods started."""
        for pod in self.items("pods"):
            log = self.kubectl("logs", pod)
            assert "majority regained" not in log, log

    @contextlib.contextmanager
    def cut_off(self, pod):
        """Drops what the pod and the other pods send each other, by a rule in the node's own network."""
        address = self.items("pods")[pod]["status"]["podIP"]
        rules = [["FORWARD", side, address, "-j", "DROP"] for side in ("-s", "-d")]
        for rule in rules:
            run("iptables", "-w", "-I", *rule)
        try:
            yield
        finally:
            for rule in rules:
                run("iptables", "-w", "-D", *rule)

    # ---- Clients ----

    def use_service(self, name, login):
        self.login, self.service_address = login, self.items("services")[name]["spec"]["clusterIP"]

    def connect(self, turn=0, **more):
        """It has the signature that pods.Load expects. The service chooses the pod."""
        return pika.BlockingConnection(pika.ConnectionParameters(
            self.service_address, credentials=pika.PlainCredentials(*self.login),
            **CONNECTION_LIMITS, **more))
