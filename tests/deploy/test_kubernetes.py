"""The steps of RabbitMQ's cluster operator and of the CloudPirates chart, imitated without Kubernetes."""
import io
import tarfile

import pytest

from commands import run
from containers import Image
from deployed_pods import Chart, Operator, ask, await_running_nodes, tls_secret
from pods import Load


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    return Image(tmp_path_factory.mktemp("image"), is_on_debian=True)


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
        del pods.spec["override"]  # The operator's own hook must work too.
        _, pods.tls = tls_secret(tmp_path, "127.0.0.1")
        pods.create(0)
        listeners = ask(pods[0], "rabbitmq-diagnostics", "listeners")["listeners"]
        assert {listener["port"] for listener in listeners} == {5671, 15671, 15691, 25672}
        # The login comes from the file that the init container has written.
        pods[0].container.execute("rabbitmqadmin", "--ssl", "--ssl-ca-cert-file=/etc/rabbitmq-tls/ca.crt",
                                  "-H", "127.0.0.1", "-P", "15671", "declare", "queue", "name=q")
        pods.delete(0)
