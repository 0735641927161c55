"""Namespaces for one command, also for an ordinary user, or for one thread."""
import contextlib
import functools
import os
import subprocess

import pytest


@functools.cache
def refusal(command):
    done = subprocess.run([*command, "true"], capture_output=True, text=True)
    return (done.stderr.strip() or f"exit status {done.returncode}") if done.returncode else ""


def unshare(*options):
    """Returns a command prefix, or skips the test on a host that forbids these namespaces."""
    command = ("unshare", *options, *([] if os.geteuid() == 0 else ["--map-root-user"]))
    if refusal(command):
        pytest.skip(f"this user may not make namespaces here: {refusal(command)}")
    return list(command)


@contextlib.contextmanager
def inside(namespace):
    """Moves this thread, and all that it starts meanwhile, into a network namespace, by its name or path.

    That needs root, unless the thread is there already.
    """
    with open("/proc/thread-self/ns/net") as here, open(os.path.join("/run/netns", namespace)) as there:
        with contextlib.ExitStack() as stack:
            if not os.path.sameopenfile(here.fileno(), there.fileno()):
                os.setns(there, os.CLONE_NEWNET)
                stack.callback(os.setns, here, os.CLONE_NEWNET)
            yield
