"""The directory in which compare.py keeps its helper programs, and the disk that it lies on."""
import functools
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "tests" / "lib"))
from sandbox import CC  # noqa: E402

BUILD = Path(os.environ.get("WARREN_BUILD", TOP / "build"))
SECTOR_BYTES = 512
SECTORS_WRITTEN_FIELD = 6
QUIET_BYTES = 256 << 10


@functools.cache
def directory() -> tempfile.TemporaryDirectory:
    """It lies beside the nodes' data, so that the bare broker uses the same disk."""
    parent = os.environ.get("WARREN_TEST_DIR", BUILD)
    if " " in str(parent):  # LD_PRELOAD cannot name such a path, so the nodes' data has moved there too.
        parent = "/var/tmp"
    return tempfile.TemporaryDirectory(prefix="compare-", dir=parent)


def scratch(name: str) -> Path:
    return Path(directory().name, name).absolute()


@functools.cache
def compiled(name: str, *flags: str) -> str:
    source = TOP / "tests" / "bench" / f"{name}.c"
    program = str(scratch(name))
    command = [*CC, "-O2", "-D_GNU_SOURCE", "-pthread", f"-I{TOP}", "-o", program, str(source), *flags]
    subprocess.run(command, check=True)
    return program


def disk_bytes_written() -> int | None:
    """What the whole device has written, once it is quiet. None if the directory is not on a block device."""
    device = os.stat(directory().name).st_dev
    statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if not statistics.exists():
        return None
    written = 0
    for _ in range(20):
        os.sync()
        before, written = written, int(statistics.read_text().split()[SECTORS_WRITTEN_FIELD]) * SECTOR_BYTES
        if written - before < QUIET_BYTES:
            break
        time.sleep(0.3)
    return written
