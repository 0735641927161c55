"""Teams of workers that have a backlog, and are in the middle of a job when an operation begins.

A team's workers are channels of one pika connection. They take one job each in turn, and only while the test
lets them. So a pause of the broker or of the test delays all alike, and their costs do not depend on speed.
"""
import contextlib
import itertools
import socket
from collections import Counter, deque
from dataclasses import dataclass, field

import pika

from waiting import LIMIT_S, wait_until

PREFETCH = 20
TURN_S = 0.02
PERSISTENT = pika.BasicProperties(delivery_mode=2)
# pika raises ValueError for a reset just after the TCP handshake.
CONNECTION_ERRORS = (pika.exceptions.AMQPError, ValueError)


@dataclass
class Costs:
    """What one step of an operation has cost an application."""
    out_of_order: int = 0  # Jobs that ran after a later one.
    repeats: int = 0  # How often one job ran again, at most.
    disconnects: int = 0  # Lost connections and cancelled consumers.
    share: int = 100  # The jobs of the worker that did the fewest, in percent of an equal share.

    def worst(self, other: "Costs") -> "Costs":
        return Costs(max(self.out_of_order, other.out_of_order), max(self.repeats, other.repeats),
                     max(self.disconnects, other.disconnects), min(self.share, other.share))


def count_out_of_order(jobs: list[int]) -> int:
    """A job that has run again counts at its last place, so that a reordering of requeued jobs shows."""
    places = list(dict.fromkeys(reversed(jobs)))[::-1]
    return sum(job < newest for job, newest in zip(places, itertools.accumulate(places, max), strict=True))


def connect(urls: list[str]) -> pika.BlockingConnection:
    """To the first node that takes clients. It has no heartbeats, since it is not served during a step."""
    def attempt():
        for url in urls:
            with contextlib.suppress(*CONNECTION_ERRORS):
                options = f"heartbeat=0&socket_timeout={LIMIT_S}&stack_timeout={LIMIT_S}"
                return pika.BlockingConnection(pika.URLParameters(f"{url}?{options}"))
        return None

    return wait_until(attempt, "a node that takes clients")


def crash(connection: pika.BlockingConnection) -> None:
    """Ends it as the death of its process would. Closing it would make pika reject the jobs in its buffer."""
    with contextlib.suppress(OSError, *CONNECTION_ERRORS):
        if connection.is_open:
            connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)
            while True:
                connection.process_data_events(None)


@dataclass
class Worker:
    channel: pika.adapters.blocking_connection.BlockingChannel
    jobs: deque = field(default_factory=deque)  # Pairs of a delivery tag and a job.
    has_published: bool = False  # The result of its first job.

    def on_job(self, _, method, __, body: bytes) -> None:
        self.jobs.append((method.delivery_tag, int(body)))


class Team:
    """Takes jobs from the queue NAME.jobs, and publishes each result without a confirm to the fanout exchange
    NAME.results. A team of one is a single active consumer, and so can expect its jobs in order.
    """

    def __init__(self, name: str, size: int, urls: list[str], queue_type: str):
        self.name, self.size, self.urls = name, size, urls
        self.jobs_queue, self.results_queue = f"{name}.jobs", f"{name}.results"
        self.connection, self.workers = None, []
        self.sent, self.first_job, self.disconnects = 0, 1, 0
        self.results: list[tuple[int, int]] = []  # Pairs of a job and the worker that did it.
        with connect(urls) as connection:
            channel, arguments = connection.channel(), {"x-queue-type": queue_type} if queue_type else {}
            single = {"x-single-active-consumer": True} if size == 1 else {}
            channel.queue_declare(self.jobs_queue, durable=True, arguments=arguments | single)
            channel.queue_declare(self.results_queue, durable=True, arguments=arguments)
            channel.exchange_declare(self.results_queue, "fanout", durable=True)
            channel.queue_bind(self.results_queue, self.results_queue)

    def feed(self, count: int) -> None:
        with connect(self.urls) as connection:
            channel = connection.channel()
            channel.tx_select()
            for job in range(self.sent + 1, self.sent + count + 1):
                channel.basic_publish("", self.jobs_queue, str(job), PERSISTENT)
            channel.tx_commit()
        self.sent += count

    def start(self) -> None:
        self.connection = connect(self.urls)
        self.workers = [Worker(self.connection.channel()) for _ in range(self.size)]
        for worker in self.workers:
            worker.channel.basic_qos(prefetch_count=PREFETCH)
        for worker in self.workers:
            worker.channel.basic_consume(self.jobs_queue, worker.on_job)

    def crash(self) -> None:
        if self.connection:
            crash(self.connection)
        self.connection, self.workers = None, []

    def receive(self) -> None:
        """The request shows whether the connection is still open."""
        self.workers[0].channel.exchange_declare(self.results_queue, passive=True)
        self.connection.process_data_events()

    def await_jobs(self, workers=all) -> None:
        """Waits until all or any of the workers hold a job."""
        wait_until(lambda: self.receive() or workers(worker.jobs for worker in self.workers),
                   f"jobs for the workers of {self.name}", step_s=TURN_S)

    def publish_result(self, number: int, worker: Worker) -> None:
        if not worker.has_published:
            worker.channel.basic_publish(self.results_queue, "", f"{worker.jobs[0][1]} {number}", PERSISTENT)
            worker.has_published = True

    def take_turn(self) -> None:
        try:
            if not self.connection:
                self.start()
            self.receive()
            if not all(worker.channel.consumer_tags for worker in self.workers):
                raise pika.exceptions.ConsumerCancelled
            for number, worker in enumerate(self.workers):
                if worker.jobs:
                    self.publish_result(number, worker)
                    worker.channel.basic_ack(worker.jobs.popleft()[0])
                    worker.has_published = False
            self.receive()
        except CONNECTION_ERRORS:
            self.disconnects += 1
            self.crash()

    def begin_step(self) -> None:
        """Fills each worker's prefetch. It publishes its first result, and does not acknowledge that yet."""
        self.first_job, self.disconnects, self.results = self.sent + 1, 0, []
        if not self.connection:
            self.start()
        self.feed(self.size * PREFETCH)
        self.await_jobs()
        for number, worker in enumerate(self.workers):
            self.publish_result(number, worker)
        self.receive()

    def end_step(self) -> Costs:
        """Lets the workers go on until every job has its result."""
        def missing():
            return sorted(set(range(self.first_job, self.sent + 1)) - {job for job, _ in self.results})

        def on_result(_, __, ___, body):
            job, number = map(int, body.split())
            self.results.append((job, number))

        def is_done():
            self.take_turn()
            collector.process_data_events()
            return self.connection and not missing() and not any(worker.jobs for worker in self.workers)

        with connect(self.urls) as collector:
            collector.channel().basic_consume(self.results_queue, on_result, auto_ack=True)
            wait_until(is_done, f"all results of {self.name}", 3 * LIMIT_S, TURN_S,
                       lambda: f"{missing()} are missing after {self.costs()}")
        return self.costs()

    def costs(self) -> Costs:
        jobs = [job for job, _ in self.results if job >= self.first_job]
        done_by = Counter(number for _, number in self.results)
        fewest = min(done_by[number] for number in range(self.size))
        return Costs(out_of_order=count_out_of_order(jobs) if self.size == 1 else 0,
                     repeats=max(Counter(jobs).values(), default=1) - 1, disconnects=self.disconnects,
                     share=100 * fewest * self.size // max(len(self.results), 1))

    def crash_a_broken_worker(self) -> None:
        """One more worker, without a prefetch count, takes the backlog and dies with it."""
        connection = connect(self.urls)
        broken = Worker(connection.channel())
        broken.channel.basic_consume(self.jobs_queue, broken.on_job)
        wait_until(lambda: connection.process_data_events() or broken.jobs, "a job for the broken worker")
        connection.sleep(0.1)
        crash(connection)

    def crash_and_start(self, lasts_s: float) -> None:
        """All workers crash, start again, and hold their jobs for so long without finishing one."""
        self.crash()
        self.start()
        self.await_jobs(any)
        self.connection.sleep(lasts_s)
