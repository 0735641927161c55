"""Runs warren-fleet (tests/fleet/README.md), and Mosquitto as a broker to compare with."""
import contextlib
import json
import subprocess
from pathlib import Path
from types import SimpleNamespace

import sandbox
from waiting import wait_until

DEVICE_FILTERS = ["device/{device}/command/#", "device/{device}/config", "all/+/notice"]


@contextlib.contextmanager
def mosquitto(*settings):
    """Starts Mosquitto on loopback, and yields its port and its process id."""
    box = sandbox.take()
    port, conf = box.spare_port(), Path(box.directory, "mosquitto.conf")
    lines = [f"listener {port} 127.0.0.1", "allow_anonymous true", "set_tcp_nodelay true", "log_type error"]
    conf.write_text("".join(f"{line}\n" for line in (*lines, *settings)))
    with subprocess.Popen(["/usr/sbin/mosquitto", "-c", str(conf)]) as process:
        try:
            wait_until(lambda: not sandbox.is_unused(port), "Mosquitto to listen")
            yield port, process.pid
        finally:
            process.kill()
            box.release()


class Fleet:
    def __init__(self, ports, user="guest", password="guest"):
        command = [f"{sandbox.BUILD}/warren-fleet", user, password, *map(str, ports)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def start(self, verb, group=None, filters=(), **options):
        """Nothing is sent to the broker before the next wait."""
        words = [verb, *(f"filter={text}" for text in filters), *([f"group={group}"] if group else [])]
        words += [f"{name}={int(value) if isinstance(value, bool) else value}"
                  for name, value in options.items()]
        print(*words, file=self.process.stdin, flush=True)

    def wait(self, **options):
        self.start("wait", **options)
        line = self.process.stdout.readline()
        assert line, "warren-fleet has ended"
        return SimpleNamespace(**json.loads(line))


def complaints(result, dead_port=None):
    """What went wrong during a wait. `dead_port` is the position of a port whose node was killed."""
    counts = {
        f"refusals, the last with 0x{result.last_reason:02X}": result.refused,
        "connections were cut off": sum(n for port, n in enumerate(result.cut_off) if port != dead_port),
        "sessions were lost": result.lost_sessions,
        "messages were damaged": result.damaged,
    }
    if not result.is_done:
        counts["clients did not finish"] = result.unfinished
        counts["messages were not acknowledged"] = result.unacknowledged
        counts["acknowledged messages were not received"] = result.missing
    return [f"{count} {what}" for what, count in counts.items() if count]
