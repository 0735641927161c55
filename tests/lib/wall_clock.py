"""A wall clock that a test sets for some nodes (tests/fault/clockjump.c). The machine's own is left alone."""
import os
import struct

from warren import compile_injector

DAY_MS = 24 * 3600 * 1000
YEAR_MS = 365 * DAY_MS


class WallClock:
    """Shifts the wall clock of the nodes that are started with `env`."""

    def __init__(self, directory):
        library, self.path = compile_injector("clockjump", directory), os.path.join(directory, "offset")
        with open(self.path, "wb") as f:
            f.write(bytes(8))
        self.env = {"WARREN_WRAP": f"env LD_PRELOAD={library} CLOCKJUMP_FILE={self.path}"}

    def shift(self, ms):
        with open(self.path, "r+b") as f:
            f.write(struct.pack("<q", ms))
