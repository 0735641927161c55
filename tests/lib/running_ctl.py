"""A warrenctl that runs beside the test, which reads its output as it comes."""
import json
import subprocess
import threading

from waiting import LIMIT_S, wait_until
from warren import build


class RunningCtl:
    """A context manager, which kills the command on exit."""

    def __init__(self, cluster, node, *words, env=None):
        """With `env`, its variables name the node."""
        way = [] if env else ["--socket", f"{cluster.root}/{node}/control.sock"]
        self.process = subprocess.Popen([f"{build}/warrenctl", *way, *map(str, words)], env=env,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.lines, self.complaints = [], []
        outputs = [(self.process.stdout, self.lines), (self.process.stderr, self.complaints)]
        self.readers = [threading.Thread(target=self.read, args=pair) for pair in outputs]
        for reader in self.readers:
            reader.start()

    @staticmethod
    def read(pipe, lines):
        with pipe:
            for line in pipe:
                lines.append(line.decode().removesuffix("\n"))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.finish()

    @property
    def errors(self):
        return "\n".join(self.complaints)

    @property
    def messages(self):
        return [json.loads(line) for line in self.lines]

    def await_error(self, text):
        wait_until(lambda: text in self.errors, text, step_s=0.02, details=lambda: self.errors)
        return self

    def await_lines(self, count):
        wait_until(lambda: len(self.lines) >= count, f"{count} lines", step_s=0.02,
                   details=lambda: f"{len(self.lines)} so far. {self.errors}")

    def write(self, data):
        self.process.stdin.write(data)
        self.process.stdin.flush()

    def finish(self):
        """Ends its input, and gives its exit code."""
        self.process.stdin.close()
        code = self.process.wait(LIMIT_S)
        for reader in self.readers:
            reader.join()
        return code
