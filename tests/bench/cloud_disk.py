#!/usr/bin/env python3
"""Volumes that allow 3,000 requests and 125 MB a second, as a cloud's do. They need root.

    tests/bench/cloud_disk.py COMMAND...    runs a benchmark with WARREN_TEST_DIR on one such volume

A volume is ext4 on a loop device, so its counters show nothing else that the machine does. A control group
limits this process and its children on those devices only. Linux limits reads and writes separately.
"""
import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from scratch import scratch

REQUESTS_PER_S = 3000
BYTES_PER_S = 125_000_000
CGROUPS = Path("/sys/fs/cgroup")


def device_of(path: Path) -> str:
    number = path.stat().st_dev
    return f"{os.major(number)}:{os.minor(number)}"


@contextlib.contextmanager
def volume(folder: Path) -> Iterator[None]:
    """Mounts an empty file system, without limits, on `folder`."""
    if os.geteuid() != 0:
        raise SystemExit("only root can mount a volume")
    folder.mkdir(parents=True, exist_ok=True)
    image = folder.with_suffix(".image")
    with contextlib.ExitStack() as stack:
        with image.open("wb") as file:
            stack.callback(image.unlink, missing_ok=True)
            file.truncate(shutil.disk_usage(folder).free // 4096 * 4096)
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init,lazy_journal_init", image], check=True)
        loop = subprocess.check_output(["losetup", "--find", "--show", "--direct-io=on", image], text=True)
        stack.callback(subprocess.run, ["losetup", "--detach", loop.strip()])
        # Without discards the image would grow by all that was ever written.
        subprocess.run(["mount", "-o", "noatime,noinit_itable,discard", loop.strip(), folder], check=True)
        stack.callback(subprocess.run, ["umount", "--lazy", folder])
        (folder / "lost+found").rmdir()
        yield


@contextlib.contextmanager
def control_group(controller: str, pid: int) -> Iterator[Path]:
    """Keeps a process and its new children in a new group. `controller` is its name in version 1."""
    lines = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
    memberships = dict(line.split(":", 2)[1:] for line in lines)
    hierarchy = controller if controller in memberships else ""  # Version 1 or 2 of control groups.
    former = CGROUPS / hierarchy / memberships[hierarchy].lstrip("/")
    group = (former if hierarchy else CGROUPS) / f"warren-bench-{pid}"
    group.mkdir()
    try:
        (group / "cgroup.procs").write_text(str(pid))
        yield group
    finally:
        for member in (group / "cgroup.procs").read_text().split():
            with contextlib.suppress(ProcessLookupError):
                (former / "cgroup.procs").write_text(member)
        group.rmdir()


@contextlib.contextmanager
def cloud_limits(volumes: list[Path]) -> Iterator[None]:
    """Limits each of the volumes, for the processes that are started meanwhile."""
    with control_group("blkio", os.getpid()) as group:
        is_version_1 = group.parent != CGROUPS
        if not is_version_1 and not (group / "io.max").exists():
            raise SystemExit(f"the controller io is not enabled in {CGROUPS}/cgroup.subtree_control")
        for device in map(device_of, volumes):
            for way in ("read", "write"):
                for unit, limit in (("iops", REQUESTS_PER_S), ("bps", BYTES_PER_S)):
                    if is_version_1:
                        (group / f"blkio.throttle.{way}_{unit}_device").write_text(f"{device} {limit}")
                    else:
                        (group / "io.max").write_text(f"{device} {way[0]}{unit}={limit}")
        yield


def main() -> int:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        raise SystemExit(__doc__)
    folder = scratch("volume")
    with volume(folder), cloud_limits([folder]):
        return subprocess.run(sys.argv[1:], env={**os.environ, "WARREN_TEST_DIR": str(folder)}).returncode


if __name__ == "__main__":
    sys.exit(main())
