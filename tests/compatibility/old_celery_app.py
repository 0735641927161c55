# SPDX-License-Identifier: Apache-2.0
"""A Celery 4 application. As a script, it sends a task for each argument of the form NAME:COUNTDOWN."""
import os
import sys
from pathlib import Path

from celery import Celery

app = Celery("old_celery_app", broker=os.environ["BROKER_URL"])
app.conf.broker_transport_options = {"confirm_publish": True}


@app.task(name="mark")
def mark(name):
    Path(os.environ["MARKS"], name).touch()


if __name__ == "__main__":
    for word in sys.argv[1:]:
        task, countdown = word.split(":")
        mark.apply_async([task], countdown=int(countdown) or None)
