"""A real Celery worker with rpc results, events and remote control, also while a node is killed."""
import contextlib
import os
import signal
import subprocess
import sys
import time

import kombu.pools
import pytest

import celery_app
from waiting import wait_until
from warren import Cluster, report_time

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def fresh_connection_pools():
    """Kombu keeps connections by address, and the next cluster may get the same ports."""
    yield
    kombu.pools.reset()


def urls(cluster, *nodes):
    return ";".join(f"amqp://guest:guest@127.0.0.1:{cluster.port(node)}//" for node in nodes)


@contextlib.contextmanager
def worker(cluster, log, *nodes, name="w@test"):
    command = [sys.executable, "-m", "celery", "-A", "celery_app", "worker", "--pool", "solo", "-n", name]
    env = {
        **os.environ,
        "PYTHONPATH": os.path.dirname(celery_app.__file__),
        "WARREN_CELERY_BROKERS": urls(cluster, *nodes),
    }
    with open(log, "w") as output:
        process = subprocess.Popen([*command, "-l", "info"], env=env, stdout=output, stderr=output)
    try:
        wait_until(lambda: f"{name} ready" in log.read_text() or process.poll() is not None, limit_s=90)
        assert process.poll() is None
        yield process
    finally:
        process.kill()
        process.wait()
        print(log.read_text()[-4000:])


def answers_ping(app):
    pong = [{"w@test": {"ok": "pong"}}]
    return wait_until(lambda: app.control.ping(timeout=2, limit=1) == pong, "a pong", limit_s=90)


def check_tasks(app, count=20):
    results = [app.send_task("add", (n, n)) for n in range(count)]
    assert [result.get(timeout=60) for result in results] == [2 * n for n in range(count)]


def events_of_a_task(app):
    seen = []
    with app.connection_for_read() as template:
        receiver = app.events.Receiver(template, handlers={"*": seen.append})
        with receiver.consumer_context(wakeup=False) as (connection, _, _):
            task = app.send_task("add", (1, 2))
            while not any(event["type"] == "task-succeeded" and event["uuid"] == task.id for event in seen):
                connection.drain_events(timeout=60)
    return [event["type"] for event in seen if event.get("uuid") == task.id]


# Celery's defaults need classic queues for its reply and control queues, and work with either type for tasks.
# It asks for a shared prefetch count, which only classic queues support where it is permitted.
@pytest.mark.parametrize("default_queue_type, global_qos", [("classic", "true"), ("quorum", "false")])
def test_tasks_events_and_remote_control(tmp_path, default_queue_type, global_qos):
    conf = f"default_queue_type = {default_queue_type}\ndeprecated_features.permit.global_qos = {global_qos}"
    with (
        Cluster(3, conf=conf + "\n") as cluster,
        worker(cluster, tmp_path / "worker.log", "n1") as process,
        celery_app.make_app(urls(cluster, "n2")) as app,
    ):
        assert answers_ping(app)
        check_tasks(app)
        assert events_of_a_task(app) == ["task-received", "task-started", "task-succeeded"]
        queues = app.control.inspect(timeout=30, limit=1).active_queues()
        assert [queue["name"] for queue in queues["w@test"]] == ["celery"]
        app.control.shutdown()
        assert process.wait(60) == 0


def test_four_workers_together_keep_to_the_rate_of_a_policy(tmp_path):
    rate, count = 20, 60
    logs = [tmp_path / f"worker{number}.log" for number in range(4)]
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        cluster.ctl("n1", "set_policy", "rate", "^celery$", f'{{"delivery-rate": {rate}}}')
        for log, node in zip(logs, ("n1", "n2", "n3", "n1")):
            stack.enter_context(worker(cluster, log, node, name=f"{log.stem}@test"))
        app = stack.enter_context(celery_app.make_app(urls(cluster, "n2")))
        start = time.monotonic()

        def all_have_run():
            done = sum(log.read_text().count("succeeded in") for log in logs)
            assert done <= 1 + rate * (time.monotonic() - start + 0.1)
            return done == count

        results = [app.send_task("add", (n, n)) for n in range(count)]
        wait_until(all_have_run, "the tasks")
        assert [result.get(timeout=60) for result in results] == [2 * n for n in range(count)]
        assert all("succeeded in" in log.read_text() for log in logs)


@pytest.mark.parametrize("backlog", [5000, pytest.param(100000, marks=pytest.mark.long)])
def test_a_policy_lets_a_tenants_task_pass_the_backlog_of_another(tmp_path, backlog):
    log = tmp_path / "worker.log"
    with Cluster(1) as node, celery_app.make_app(urls(node, "n1")) as app:
        node.ctl("n1", "set_policy", "tenants", "^celery$",
                 '{"message-group-by": "header:tenant", "message-group-mode": "fair"}',
                 "--apply-to", "queues")
        app.send_task("add", (1, 1), headers={"tenant": "large"}, ignore_result=True)
        with node.connect("n1") as connection:  # Celery itself would take minutes to send so many.
            channel = connection.channel()
            _, properties, body = channel.basic_get("celery", auto_ack=True)
            for number in range(backlog):
                properties.headers["id"] = properties.correlation_id = f"large-{number}"
                channel.basic_publish("", "celery", body, properties)
        with worker(node, log, "n1") as process:
            wait_until(lambda: "succeeded" in log.read_text(), "work on the backlog")
            process.send_signal(signal.SIGSTOP)
            task = app.send_task("add", (2, 3), headers={"tenant": "small"})
            before, resumed_at = log.read_text().count("succeeded"), time.monotonic()
            process.send_signal(signal.SIGCONT)
            assert task.get(timeout=60, interval=0.01) == 5
            report_time("the small tenant's task", time.monotonic() - resumed_at, 1)
            wait_until(lambda: f"{task.id}] succeeded" in log.read_text(), "its line in the log")
            passed_by = log.read_text().partition(f"{task.id}] succeeded")[0].count("succeeded") - before
        prefetch = os.cpu_count() * app.conf.worker_prefetch_multiplier
        assert passed_by <= 2 * prefetch < backlog - before - passed_by


def test_the_worker_carries_on_when_its_node_is_killed(tmp_path):
    with (
        Cluster(3) as cluster,
        worker(cluster, tmp_path / "worker.log", "n1", "n2"),
        celery_app.make_app(urls(cluster, "n3")) as app,
    ):
        check_tasks(app)
        cluster.lead("celery", "n1")
        for n in range(50):  # Work in progress. Celery does not confirm results, so one of these may be lost.
            app.send_task("add", (n, 1))
        cluster.do("kill", "n1")
        check_tasks(app)
        assert answers_ping(app)
        assert events_of_a_task(app)[-1] == "task-succeeded"
