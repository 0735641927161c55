# SPDX-License-Identifier: Apache-2.0
"""Old applications run on a mirrored RabbitMQ 3.13, are moved by one migrate, and go on with a new address.

The first run installs Python 3.8 from conda-forge, Celery 4.4 and amqplib 0.10.4 in build/old-clients.
"""
import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pika
import pytest
from proton import Message
from proton.utils import BlockingConnection

import sandbox
from commands import run
from http_api import Api
from real_rabbitmq import RabbitMQ
from waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.alone
HERE = Path(__file__).parent
CLIENTS = Path(sandbox.TOP, "build", "old-clients")
PYTHON = str(CLIENTS / "python" / "bin" / "python")
HOURS = [f"later{number}:36000" for number in range(10)]
LARGE = bytes(20 << 20)


@pytest.fixture(scope="module", autouse=True)
def old_clients():
    if not (CLIENTS / "installed").exists():
        run("micromamba", "create", "--yes", "--quiet", "--no-pyc", "--prefix", str(CLIENTS / "python"),
            "--channel", "conda-forge", "python=3.8", "pip<24.1")
        run(PYTHON, "-m", "pip", "install", "--no-compile", "celery==4.4.7")
        run("npm", "install", "--no-audit", "--prefix", str(CLIENTS), "amqplib@0.10.4")
        (CLIENTS / "installed").touch()


@contextlib.contextmanager
def two_mirrored_nodes():
    plugins = ("rabbitmq_management", "rabbitmq_amqp1_0")
    with RabbitMQ("3.13.7", plugins=plugins) as first, contextlib.ExitStack() as stack:
        second = stack.push(RabbitMQ("3.13.7", plugins=("rabbitmq_management_agent",), conf=(
            f"cluster_formation.classic_config.nodes.1 = {first.name}\n"
            "cluster_formation.classic_config.nodes.2 = second@localhost")))
        second.env.update(RABBITMQ_NODENAME="second@localhost", ERL_EPMD_PORT=first.env["ERL_EPMD_PORT"])
        shutil.copy(first.home / ".erlang.cookie", second.home)
        second.start()
        Api(first).put("policies/%2F/ha", {"pattern": "", "definition": {
            "ha-mode": "exactly", "ha-params": 2, "ha-sync-mode": "automatic"}})
        yield first


class Applications:
    """They know only the address of a node."""

    def __init__(self, broker, node, marks):
        self.url, self.marks = f"amqp://guest:guest@127.0.0.1:{broker.port(node)}", marks
        self.env = dict(
            os.environ, BROKER_URL=self.url, MARKS=str(marks), C_FORCE_ROOT="1", PYTHONPATH=str(HERE))

    @contextlib.contextmanager
    def channel(self):
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield channel

    def amqp10(self):
        return contextlib.closing(
            BlockingConnection(self.url, timeout=LIMIT_S, allowed_mechs="PLAIN", allow_insecure_mechs=True))

    def send_tasks(self, *tasks):
        subprocess.run([PYTHON, HERE / "old_celery_app.py", *tasks], env=self.env, check=True)

    def work_until(self, *names):
        words = "-m celery -A old_celery_app worker --concurrency 1 --loglevel warning".split()
        with subprocess.Popen([PYTHON, *words], env=self.env) as worker:
            try:
                wait_until(
                    lambda: all((self.marks / name).exists() for name in names), f"the tasks {names}", 180)
            finally:
                worker.terminate()

    def orders(self, count, *bodies):
        return run("node", str(HERE / "old_amqplib_client.js"), str(CLIENTS / "node_modules" / "amqplib"),
                   self.url, str(count), *bodies).split()

    def retry(self, is_new=False):
        """Sends the job round once more, and returns how often it had waited."""
        with self.channel() as channel:
            channel.queue_declare("work", durable=True)
            channel.queue_declare("wait", durable=True, arguments={
                "x-message-ttl": 10, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"})
            if is_new:
                channel.basic_publish("", "wait", b"job", pika.BasicProperties(delivery_mode=2))
            method, properties, body = wait_until(
                lambda: (got := channel.basic_get("work"))[0] and got, "the job")
            channel.basic_publish("", "wait", body, properties)
            channel.basic_ack(method.delivery_tag)
            self.await_ready("work", 1)
            self.await_ready("wait", 0)
            return properties.headers["x-death"][0]["count"]

    def await_ready(self, queue, count):
        with self.channel() as channel:
            wait_until(lambda: channel.queue_declare(queue, passive=True).method.message_count == count,
                       f"{count} messages in {queue}")


def test_old_applications_go_on_after_one_migrate_and_survive_any_node(cluster, tmp_path):
    with two_mirrored_nodes() as rabbitmq:
        old = Applications(rabbitmq, "n1", tmp_path)
        old.send_tasks(*HOURS, "before:0")
        old.work_until("before")
        old.send_tasks("moved:0")
        assert old.orders(1, "before", "moved") == ["before"]
        assert [old.retry(is_new=True), old.retry()] == [1, 2]
        with old.amqp10() as connection:
            connection.create_sender("/queue/events").send(Message("text", subject="s", properties={"a": 1}))
        with old.channel() as channel:
            channel.queue_declare("large", durable=True)
            channel.basic_publish("", "large", LARGE)
        wait_until(lambda: Api(rabbitmq).get("queues/%2F/celery").get("synchronised_slave_nodes"), "a mirror")
        old.await_ready("orders", 1)
        done = cluster.ctl(
            "n1", "migrate", "--from", f"http://guest:guest@127.0.0.1:{rabbitmq.port('n1', 'http')}")
    assert done.stdout.count("gets compatibility 3") == 1

    new = Applications(cluster, "n2", tmp_path)
    assert Api(cluster).get("queues/%2F/orders")["messages"] == 1, done.stdout
    new.work_until("moved")
    assert new.orders(1) == ["moved"] and new.retry() == 3
    with new.amqp10() as connection:
        event = connection.create_receiver("/queue/events").receive()
    assert (event.body, event.subject, event.properties) == ("text", "s", {"a": 1})
    with new.channel() as channel:
        assert len(channel.basic_get("large", auto_ack=True)[2]) == len(LARGE)
    used = {(row["behaviour"], row["client"].split(" ")[0])
            for row in cluster.json("n1", "compatibility_report")}
    assert {("global_qos", "py-amqp"), ("republished_x_death", "Pika")} <= used

    for count, (victim, other) in enumerate((("n1", "n2"), ("n2", "n3"), ("n3", "n1")), 4):
        before, after = Applications(cluster, victim, tmp_path), Applications(cluster, other, tmp_path)
        before.send_tasks(f"{victim}:0")
        before.orders(0, victim)
        cluster.do("kill", victim)
        after.work_until(victim)
        assert after.orders(1) == [victim] and after.retry() == count
        after.await_ready("celery", len(HOURS))
        cluster.do("start", victim)
        cluster.do("await", victim)


def test_messages_of_queues_on_another_node_of_the_source_arrive_once(single, tmp_path):
    with two_mirrored_nodes() as rabbitmq:
        with Applications(rabbitmq, "n1", tmp_path).channel() as channel:
            for name in map(str, range(200)):
                channel.queue_declare(name, durable=True, arguments={"x-queue-master-locator": "min-masters"})
                channel.basic_publish("", name, bytes(10000), pika.BasicProperties(delivery_mode=2))
        source = f"http://guest:guest@127.0.0.1:{rabbitmq.port('n1', 'http')}"
        single.ctl("n1", "migrate", "--from", source, timeout=300)
    assert [q["messages"] for q in single.json("n1", "list_queues", "messages")] == [1] * 200
