"""Makes a running node's system calls slow or fail, with strace."""
import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from waiting import wait_until

needs_strace = pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed")


def threads_of(pid):
    return [int(name) for name in os.listdir(f"/proc/{pid}/task")]


def thread_named(pid, name):
    for thread in threads_of(pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # Look-up threads come and go.
            if Path(f"/proc/{thread}/comm").read_text().strip() == name:
                return thread
    raise AssertionError(f"there is no thread {name}")


def is_untraced(thread):
    try:
        return "\nTracerPid:\t0\n" in Path(f"/proc/{thread}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False  # It has ended.


@contextlib.contextmanager
def traced(targets, threads, calls, fault):
    command = ["strace", "-qq", "-o", os.devnull, "-e", f"trace={calls}", "-e", f"inject={calls}:{fault}"]
    tracer = subprocess.Popen(command + targets, stdin=subprocess.DEVNULL)
    try:
        wait_until(lambda: not any(map(is_untraced, threads)), "strace to attach", step_s=0.01)
        yield
    finally:
        # On SIGTERM, strace waits for each thread in turn while others stay stopped, and that can hang. After
        # SIGKILL the kernel lets all go at once, but a call that was being made to fail would get ENOSYS.
        tracer.send_signal(signal.SIGKILL if fault.startswith("delay") else signal.SIGTERM)
        tracer.wait()


def injected(threads, calls, fault):
    """Applies strace's `fault` to these calls of these threads. The block begins when strace has attached."""
    return traced([f"-p{thread}" for thread in threads], threads, calls, fault)


def injected_in_process(pid, calls, fault):
    """The same for all threads of a process, including those that it starts later."""
    return traced(["-f", f"-p{pid}"], threads_of(pid), calls, fault)


@contextlib.contextmanager
def slow_syncs(cluster, nodes, delay_s):
    """Every sync of these nodes takes so much longer."""
    with contextlib.ExitStack() as stack:
        for node in nodes:  # Each has its own strace, so that they do not wait for each other.
            fault = f"delay_enter={round(delay_s * 1e6)}"
            stack.enter_context(injected_in_process(cluster.pid(node), "fdatasync,fsync", fault))
        yield
