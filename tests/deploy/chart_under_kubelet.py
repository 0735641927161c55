"""deploy/chart/values.yaml in the CloudPirates chart, under a real kubelet.

  make test-kubernetes CHART=FOLDER PYTEST_FLAGS="-k chart"

The tests fetch no chart. FOLDER is one that `helm pull --untar` has made.
"""
import json
import os
import shlex
from pathlib import Path

import pytest

from kubelet import Namespace, await_true, kubernetes
from pods import Load
from warren import top

pytestmark = pytest.mark.timeout(3600)
PODS = [f"mq-rabbitmq-{i}" for i in range(3)]


@pytest.fixture
def kube(tmp_path):
    with kubernetes() as folder, Namespace.new(folder, tmp_path) as namespace:
        yield namespace


def install(kube, values):
    (kube.directory / "values.yaml").write_text(values)
    chart = shlex.quote(os.path.abspath(os.environ["WARREN_CHART"]))
    kube.shell(f"helm upgrade --install mq {chart} -f values.yaml --set auth.password=a-password "
               "--set image.registry=,initContainer.image.registry= "
               "--set initContainer.image.repository=debian,initContainer.image.tag=12-slim")
    kube.kubectl("rollout", "status", "statefulset/mq-rabbitmq")
    kube.use_service("mq-rabbitmq", ("admin", "a-password"))


def evict(kube, pod):
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    return kube.attempt("create", "--raw", f"/api/v1/namespaces/{kube.name}/pods/{pod}/eviction", "-f", "-",
                        input=json.dumps(eviction))


def test_the_chart_refuses_a_second_eviction_and_restarts_for_a_setting(kube):
    values = Path(top, "deploy/chart/values.yaml").read_text()
    install(kube, values)
    assert len(kube.items("pods")[PODS[0]]["spec"]["topologySpreadConstraints"]) == 2
    with Load(kube) as load:
        load.await_progress()
        old = kube.ready_pods()
        await_true(lambda: evict(kube, PODS[1]).returncode == 0, "the budget to allow one eviction")
        assert "disruption budget" in evict(kube, PODS[2]).stderr
        kube.await_ready(1, replaced=old.values())

        old = kube.ready_pods()
        install(kube, values.replace("= raft\n", "= raft\n    channel_max = 77\n"))
        kube.await_ready(3, replaced=old.values())
        for pod in PODS:
            settings = kube.kubectl("exec", pod, "--", "warrenctl", "-s", "environment", "key", "value")
            assert "channel_max\t77\n" in settings
        load.await_progress()
        load.check_that_nothing_is_lost()
    kube.await_healthy(PODS)
    kube.assert_majority_was_kept()
