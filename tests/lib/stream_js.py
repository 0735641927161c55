"""Runs applications on rabbitmq-stream-js-client."""
import contextlib
import json
import os
import subprocess
import threading

from stream_testing import NODES, PATIENCE_S
from warren import top


class Application:
    """tests/lib/stream_js.js in one of its roles."""

    def __init__(self, cluster, role, stream):
        ports = [str(cluster.port(node, "stream")) for node in NODES]
        command = ["node", os.path.join(top, "tests/lib/stream_js.js"), role, stream, *ports]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.events = []
        self.reader = threading.Thread(target=self.collect, daemon=True)
        self.reader.start()

    def collect(self):
        for line in self.process.stdout:
            self.events.append(json.loads(line))

    def having(self, key):
        return [event for event in self.events if key in event]

    def confirmed(self):
        return max((event["confirmed"] for event in self.having("confirmed")), default=0)

    def bodies(self):
        return [event["body"] for event in self.having("body")]

    def stop(self):
        self.process.stdin.close()
        assert self.process.wait(PATIENCE_S) == 0
        self.reader.join()


@contextlib.contextmanager
def applications(cluster):
    """Gives a function that starts one. All are ended afterwards."""
    started = []

    def start(role, stream):
        started.append(Application(cluster, role, stream))
        return started[-1]

    try:
        yield start
    finally:
        for running in started:
            running.process.kill()
            running.process.wait()
