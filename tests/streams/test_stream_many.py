"""A node with many streams starts with work in proportion to their number."""
import ctypes
import os
import struct
from pathlib import Path

import pytest

from stream_client import Code
from stream_files import read_from
from stream_testing import connect, new_stream
from warren import Cluster

pytestmark = pytest.mark.long
STREAMS = 600
IN_OPEN, IN_CLOSE_NOWRITE, IN_ISDIR = 0x20, 0x10, 0x40000000


class Opens:
    """Counts how often directories are opened. Watching closes too keeps inotify from merging the events."""

    def __init__(self, directories):
        libc = ctypes.CDLL(None)
        self.fd = libc.inotify_init1(os.O_NONBLOCK)
        for directory in directories:
            assert libc.inotify_add_watch(self.fd, bytes(directory), IN_OPEN | IN_CLOSE_NOWRITE) > 0

    def count(self):
        events, at, count = os.read(self.fd, 1 << 24), 0, 0
        os.close(self.fd)
        while at < len(events):
            _, mask, _, name_bytes = struct.unpack_from("iIII", events, at)
            count += mask == IN_OPEN | IN_ISDIR
            at += 16 + name_bytes
        return count


def test_a_start_does_not_list_a_directory_once_for_each_stream():
    with Cluster(1, "warren.workers = 1\n") as node:
        with connect(node) as client:
            streams = []
            for _ in range(STREAMS):
                streams.append(new_stream(client))
                client.write(0, 0, [b"kept"])
                assert client.delete_publisher(0) == Code.OK
        node.do("kill", "n1")
        directories = [path for path in Path(node.root, "n1", "streams").iterdir() if path.is_dir()]
        assert len(directories) < STREAMS / 4
        opened = Opens(directories)
        node.do("start", "n1")
        node.do("await", "n1")
        for stream in streams:
            assert read_from(node, "n1", stream, 1) == [(0, b"kept")]
        assert len(directories) <= opened.count() <= 3 * len(directories)
