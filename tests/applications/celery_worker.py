"""Celery's first steps, with a task that hands its result to another. The library reconnects by itself."""
import os

import amqp
from celery import Celery, bootsteps
from kombu.transport import pyamqp

# The manual's line, without which Celery stays with a RabbitMQ that refuses it.
pyamqp.Transport.recoverable_connection_errors += (amqp.NotAllowed,)
app = Celery("celery_worker", broker=os.environ["AMQP_URLS"].replace(" ", ";"))
if "MAX_PRIORITY" in os.environ:
    app.conf.update(task_queue_max_priority=int(os.environ["MAX_PRIORITY"]), task_default_priority=5)


class LogConnections(bootsteps.StartStopStep):
    def start(self, _):
        os.write(1, b"has connected\n")


app.steps["consumer"].add(LogConnections)


@app.task(name="job")
def job(number):
    os.write(1, b"ran job %d\nleft to the library: %d\n" % (number, number))
    app.send_task("result", [number], queue="celery.results")


if __name__ == "__main__":
    app.worker_main(["worker", "--concurrency=1", "--queues=celery.jobs"])
