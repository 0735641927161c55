"""Makes a server's file operations fail, through tests/fault/file_errors.c."""
import contextlib
import ctypes
import hashlib
import mmap
import os
from pathlib import Path

OPEN, CREATE, READ, STAT, NAME, ALLOCATE, WRITE, SYNC = (1 << bit for bit in range(8))
FOR_EVER_MS = 1 << 40


class Control(ctypes.Structure):
    _fields_ = [*((name, ctypes.c_int64) for name in
                  ("kinds", "error", "first", "lasts_ms", "count", "until_ms", "failed_kinds")),
                ("prefix", ctypes.c_char * 512), ("first_failure", ctypes.c_char * 512)]


class FileErrors:
    """It acts on the servers that are started with `env`. `library` is the compiled injector."""

    def __init__(self, library, directory):
        path = Path(directory, "file-errors")
        path.write_bytes(bytes(ctypes.sizeof(Control)))
        with open(path, "r+b") as file:
            self.control = Control.from_buffer(mmap.mmap(file.fileno(), 0))
        self.env = {"LD_PRELOAD": library, "FILE_ERRORS": str(path)}

    @contextlib.contextmanager
    def failing(self, prefix, kinds, error, first=1, lasts_ms=FOR_EVER_MS):
        """Counts the operations of these kinds below `prefix`, and fails them from number `first` on."""
        control = self.control
        control.prefix, control.first_failure = os.fsencode(os.path.realpath(prefix)), b""
        control.error, control.first, control.lasts_ms = error, first, lasts_ms
        control.count = control.until_ms = control.failed_kinds = 0
        control.kinds = kinds
        try:
            yield control
        finally:
            control.kinds = 0


def fingerprint(directory):
    """Every folder, and a hash of every file but the one with the process id."""
    return {str(path.relative_to(directory)): path.is_file() and hashlib.sha1(path.read_bytes()).hexdigest()
            for path in Path(directory).rglob("*") if not path.is_socket() and path.name != "pid"}
