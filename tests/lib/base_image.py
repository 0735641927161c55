"""A Debian 12 root file system to build the image on, for machines that reach no image registry."""
import contextlib
import fcntl
import os
import shutil
import tempfile

from commands import run
from warren import build

BASE_TAR = os.path.join(build, "compose-base.tar")


class NoBase(Exception):
    """Why this machine cannot make one."""


@contextlib.contextmanager
def one_at_a_time(name):
    """Lets one of several parallel tests make a file that they all need, while the others wait."""
    os.makedirs(build, exist_ok=True)
    with open(os.path.join(build, f"{name}.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@one_at_a_time("compose-base")
def base_tar() -> str:
    """Makes it with debootstrap from this machine's package mirror, and keeps it for the next run."""
    if os.path.exists(BASE_TAR):
        return BASE_TAR
    if os.geteuid() != 0 or not shutil.which("debootstrap"):
        raise NoBase("making a base image takes root and debootstrap (apt-get install debootstrap)")
    folder = tempfile.mkdtemp(prefix="warren-base-", dir="/var/tmp")
    try:
        run("tests/release/system", "create", "bookworm", folder, timeout=1200)
        run("tar", "-C", folder, "-cf", BASE_TAR + ".part", ".", timeout=300)
        os.rename(BASE_TAR + ".part", BASE_TAR)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    return BASE_TAR
