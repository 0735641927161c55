"""Applications that know the addresses of two brokers, and run on while their vhost is switched.

Celery's worker and its producer are processes that run this module.
"""
import contextlib
import itertools
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import amqp
import pika
from celery import Celery
from kombu.transport import pyamqp

from waiting import wait_until

PERSISTENT = pika.BasicProperties(delivery_mode=2)
STEP_S = 0.02

app = Celery("switched_applications", broker=os.environ.get("BROKER_URLS"), set_as_current=False)
app.conf.broker_transport_options = {"confirm_publish": True}
app.conf.task_acks_late = True
# The manual's line, without which Celery stays with a broker that refuses it.
if "BROKER_URLS" in os.environ:
    pyamqp.Transport.recoverable_connection_errors += (amqp.NotAllowed,)


@app.task(name="mark")
def mark(folder, number):
    Path(os.environ["MARKS"], folder, str(number)).touch()


def send_tasks():
    for number in itertools.count():
        with contextlib.suppress(mark.OperationalError, amqp.AMQPError, OSError):
            mark.apply_async(["done", number], countdown=number % 3 or None)
            mark("confirmed", number)
        time.sleep(5 * STEP_S)


class Applications:
    """Each role gets a new channel after every reconnect, and may return what it does at every step."""

    def __init__(self, urls, marks):
        self.urls, self.marks, self.is_over = urls, marks, False
        self.numbers = itertools.count()
        self.seen = {name: set() for name in ("jobs", "done", "events", "shared", "exclusive", "replies")}

    def __enter__(self):
        for folder in ("confirmed", "done"):
            (self.marks / folder).mkdir()
        env = dict(os.environ, BROKER_URLS=";".join(self.urls), MARKS=str(self.marks), C_FORCE_ROOT="1",
                   PYTHONPATH=str(Path(__file__).parent))
        worker = "-m celery -q -A switched_applications worker --concurrency 1 --loglevel error".split()
        self.processes = [subprocess.Popen([sys.executable, *words], env=env, start_new_session=True)
                          for words in (worker, [__file__])]
        self.threads = [threading.Thread(target=self.play, args=(role,)) for role in (
            self.publisher, self.worker, self.subscriber, self.server, self.caller)]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_over = True
        for process in self.processes:
            os.killpg(process.pid, 9)
            process.wait()
        for thread in self.threads:
            thread.join()

    def play(self, role):
        for url in itertools.takewhile(lambda _: not self.is_over, itertools.cycle(self.urls)):
            with (contextlib.suppress(pika.exceptions.AMQPConnectionError),
                  pika.BlockingConnection(pika.URLParameters(url)) as connection):
                step = role(connection.channel()) or (lambda: None)
                while not self.is_over:
                    step()
                    connection.sleep(STEP_S)
            time.sleep(5 * STEP_S)

    @staticmethod
    def declare(channel):
        for name in ("work", "retry", "events"):
            channel.exchange_declare(name, "topic", durable=True)
        channel.queue_declare("work", durable=True, arguments={
            "x-queue-type": "quorum", "x-dead-letter-exchange": "retry"})
        channel.queue_declare("retry", durable=True, arguments={
            "x-queue-type": "classic", "x-message-ttl": 1500, "x-dead-letter-exchange": "work"})
        for name in ("events", "requests"):
            channel.queue_declare(name, durable=True)
        for name in ("work", "retry", "events"):
            channel.queue_bind(name, name, "order.*")

    def note(self, name):
        def on_message(channel, method, _, body):
            self.seen[name].add(int(body))
            if name == "shared":
                channel.basic_ack(method.delivery_tag)
        return on_message

    def publisher(self, channel):
        def step():
            for exchange, name in (("work", "jobs"), ("events", "events")):
                number = next(self.numbers)
                channel.basic_publish(exchange, "order.paid", str(number), PERSISTENT, mandatory=True)
                self.seen[name].add(number)
        channel.confirm_delivery()
        return step

    def worker(self, channel):
        def on_job(_, method, properties, body):
            if "x-death" in (properties.headers or {}):
                self.seen["done"].add(int(body))
                channel.basic_ack(method.delivery_tag)
            else:
                channel.basic_reject(method.delivery_tag, requeue=False)
        channel.basic_consume("work", on_job)

    def subscriber(self, channel):
        own = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(own, "events", "#")
        channel.basic_consume(own, self.note("exclusive"), auto_ack=True)
        channel.basic_consume("events", self.note("shared"))

    def server(self, channel):
        channel.basic_consume("requests", lambda _, __, properties, body: channel.basic_publish(
            "", properties.reply_to, body), auto_ack=True)

    def caller(self, channel):
        channel.basic_consume("amq.rabbitmq.reply-to", self.note("replies"), auto_ack=True)
        return lambda: channel.basic_publish("", "requests", str(next(self.numbers)),
                                             pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))

    def tasks(self, folder):
        return set(os.listdir(self.marks / folder))

    def await_all_at_work(self):
        """Everyone handles something new, and all that has been confirmed by then gets done."""
        now, tasks = next(self.numbers), len(self.tasks("confirmed"))
        for name, numbers in self.seen.items():
            wait_until(lambda: max(numbers.copy(), default=0) > now, f"new {name}")
        wait_until(lambda: len(self.tasks("confirmed")) > tasks + 3, "new tasks")
        jobs, events, tasks = self.seen["jobs"].copy(), self.seen["events"].copy(), self.tasks("confirmed")

        def missing():
            return jobs - self.seen["done"], events - self.seen["shared"], tasks - self.tasks("done")
        wait_until(lambda: not any(missing()), "every confirmed job", details=missing)
        assert all(process.poll() is None for process in self.processes)


if __name__ == "__main__":
    send_tasks()
