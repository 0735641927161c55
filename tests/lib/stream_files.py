"""A node's stream files, and the faults that tests of streams inflict on them."""
import contextlib
import os
import re
import signal
from pathlib import Path

from stream_client import Code
from stream_testing import connect
from waiting import wait_until


def files(cluster, node, kind="segment"):
    """The files of one kind, of all the node's streams, oldest first."""
    return sorted(Path(cluster.root, node, "streams").glob(f"*/*.{kind}"))


def content_of(path):
    """A running node may remove or rename a file at any time. It then counts as empty."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def file_with(cluster, node, text):
    (path,) = [path for path in files(cluster, node) if text in content_of(path)]
    return path


def damage(path, text):
    """Flips one bit of `text`, which the file holds."""
    with open(path, "r+b") as f:
        f.seek(f.read().index(text))
        f.write(bytes([text[0] ^ 1]))


def open_stream_files(cluster, node):
    targets = []
    for fd in Path(f"/proc/{cluster.pid(node)}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # It was closed after the listing.
            targets.append(os.readlink(fd))
    return [target for target in targets if re.search(r"/streams/../", target)]


def has_ended(pid):
    try:
        status = Path(f"/proc/{pid}/status").read_text()
        return "State:\tZ" in status and "Threads:\t1\n" in status
    except (FileNotFoundError, ProcessLookupError):
        return True


def reboot(cluster, node):
    """Makes a stopped node believe that its machine was restarted, which a test cannot do for real."""
    Path(cluster.root, node, "streams", "boot").unlink(missing_ok=True)


def lose_journal(cluster, node):
    """The journal of a killed node would undo what a test has done to the end of a segment.

    The node does not notice this loss, so its replicas stay complete."""
    Path(cluster.root, node, "streams.unsynced").unlink(missing_ok=True)
    for path in Path(cluster.root, node, "streams").glob("journal-*"):
        path.unlink()


def cut_power(cluster, *nodes):
    """For nodes that run under powercut.c."""
    pids = [cluster.pid(node) for node in nodes]
    for pid in pids:
        os.kill(pid, signal.SIGUSR2)
    wait_until(lambda: all(map(has_ended, pids)))
    for node in nodes:
        cluster.do("kill", node)
        reboot(cluster, node)


def start(cluster, *nodes):
    for node in nodes:
        cluster.do("start", node)
    for node in nodes:
        cluster.do("await", node)


def read_from(cluster, node, stream, count, offset="first"):
    with connect(cluster, node) as client:
        assert client.subscribe(0, stream, offset) == Code.OK
        return client.read(count)
