"""Small file systems that a test can fill and freeze. They need root and loop devices."""
import contextlib
import errno
import fcntl
import os
import shutil
import struct
import subprocess
from pathlib import Path

import pytest

SMALL_WAL = "warren.wal_file_bytes = 4MiB\nwarren.memtable_bytes = 8MiB\n"
MKFS_OPTIONS = {"ext4": ("-F", "-m", "0", "-b", "4096"), "xfs": ("-f",)}
# XFS would refuse the copy of a file system that is still alive in another mount namespace.
MOUNT_OPTIONS = {"ext4": "loop,noatime", "xfs": "loop,noatime,nouuid"}
SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2  # See ioctl_xfs_goingdown(2). ext4 has the same request.


def run(*command):
    subprocess.run([str(word) for word in command], check=True, capture_output=True)


class Volume:
    """A file system that takes the place of a directory, with that directory's content."""

    def __init__(self, path, image, mib, kind="ext4"):
        if os.geteuid() != 0 or not shutil.which(f"mkfs.{kind}"):
            pytest.skip(f"a volume needs root and mkfs.{kind}")
        self.path, self.image, self.kind = Path(path), Path(image), kind
        self.ballast = self.path / "ballast"
        self.is_frozen = False
        self.path.mkdir(exist_ok=True)
        with open(self.image, "wb") as file:
            file.truncate(mib << 20)
        run(f"mkfs.{kind}", "-q", *MKFS_OPTIONS[kind], self.image)
        before = self.image.with_suffix(".before")
        self.path.rename(before)
        self.path.mkdir()
        self.mount()
        run("cp", "-a", f"{before}/.", self.path)
        run("sync", "--file-system", self.path)
        shutil.rmtree(before)

    def mount(self):
        run("mount", "-o", MOUNT_OPTIONS[self.kind], self.image, self.path)

    def free_mib(self):
        stats = os.statvfs(self.path)
        return stats.f_bavail * stats.f_frsize / (1 << 20)

    def fill(self):
        """Takes every free block, as another program might."""
        with open(self.ballast, "ab") as file:
            size, before = file.tell(), -1
            while size != before:
                before = size
                os.fsync(file.fileno())  # ext4 frees blocks only when it commits its journal.
                for step in (1 << 24, 1 << 20, 1 << 16, 4096):
                    try:
                        while True:
                            os.posix_fallocate(file.fileno(), size, step)
                            size += step
                    except OSError as error:
                        if error.errno != errno.ENOSPC:
                            raise

    def unfill(self):
        self.ballast.unlink(missing_ok=True)

    def freeze(self):
        """Every write waits from now on. A process that waits for one cannot be killed."""
        self.is_frozen = True
        run("fsfreeze", "--freeze", self.path)

    def thaw(self):
        if self.is_frozen:
            run("fsfreeze", "--unfreeze", self.path)
            self.is_frozen = False

    def cut_power(self):
        """The file system stops at once, and writes neither its cached data nor its journal."""
        assert self.path.is_mount()
        folder = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(folder, SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(folder)

    def mount_again(self):
        """It mounts a copy, since another test's mount namespace may keep the stopped file system alive."""
        copy = self.image.with_suffix(".copy")
        run("umount", "--lazy", self.path)
        run("cp", "--sparse=always", self.image, copy)
        copy.replace(self.image)
        self.mount()

    def empty(self):
        for entry in self.path.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    def remove(self):
        run("umount", "--lazy", self.path)
        self.image.unlink()


@contextlib.contextmanager
def on_volumes(cluster, nodes, mib, subdirectory="", kind="ext4"):
    """Restarts these nodes with their data, or one subdirectory of it, on volumes. Yields them by node."""
    volumes = {}
    try:
        for node in nodes:
            cluster.do("stop", node)
            image = Path(cluster.sandbox.directory, f"{node}-{subdirectory}.image")
            volumes[node] = Volume(Path(cluster.root, node, subdirectory), image, mib, kind)
            cluster.do("start", node)
            cluster.do("await", node)
        cluster.ctl("n1", "await_online_nodes", cluster.nodes)
        yield volumes
    finally:
        for volume in volumes.values():
            volume.thaw()
        for node, volume in volumes.items():
            cluster.do("kill", node, check=False)
            volume.remove()
