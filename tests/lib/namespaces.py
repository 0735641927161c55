"""Namespaces for one command, also for an ordinary user."""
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
