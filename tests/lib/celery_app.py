"""The application that the Celery tests start as a worker. WARREN_CELERY_BROKERS lists the broker URLs."""
import os

from celery import Celery


def make_app(brokers: str) -> Celery:
    made = Celery("celery_app", broker=brokers, backend="rpc://", set_as_current=False)
    made.conf.update(
        worker_send_task_events=True,
        task_acks_late=True,
        broker_transport_options={"confirm_publish": True},
    )
    return made


def add(x: int, y: int) -> int:
    return x + y


app = make_app(os.environ.get("WARREN_CELERY_BROKERS", ""))
app.task(add, name="add")
