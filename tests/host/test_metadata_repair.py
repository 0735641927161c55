"""A node that has no room to repair its metadata file waits, and can be asked and stopped meanwhile."""
import errno
import mmap
import os
from pathlib import Path

import sandbox
from file_errors import ALLOCATE, FileErrors
from lone_node import Node
from waiting import wait_until
from warren import compile_injector

FREE_PAGES_DEPTH_AT = 46  # In each of LMDB's two meta pages.


def test_a_repair_waits_for_room(tmp_path, request):
    box = sandbox.take()
    request.addfinalizer(box.release)
    errors = FileErrors(compile_injector("file_errors", tmp_path), tmp_path)
    with Node(box, env=errors.env) as node:
        node.start().ctl("add_vhost", "kept")
        assert node.stop() == 0
        meta = Path(node.data, "meta")
        number = int((meta / "CURRENT").read_text())
        with open(meta / f"gen-{number}/data.mdb", "r+b") as file:
            for page in range(2):
                os.pwrite(file.fileno(), b"\x09", page * min(mmap.PAGESIZE, 32768) + FREE_PAGES_DEPTH_AT)

        def reason():
            return node.ctl("await_startup", "--timeout", "1", check=False).stderr

        def launch_and_see_it_wait():
            os.remove(node.log_path)
            node.launch().await_log("cannot be copied to a new file")
            wait_until(lambda: "waiting for room" in reason(), "the node to say what it waits for")

        before = sorted(os.listdir(meta))
        copy = meta / f"gen-{number + 1}"
        # There is room for the two new files, but not for the rows.
        with errors.failing(copy, ALLOCATE, errno.ENOSPC, first=3):
            launch_and_see_it_wait()
            assert node.stop() == 0
            assert sorted(os.listdir(meta)) == before
            launch_and_see_it_wait()
        assert "kept" in node.wait().ctl("list_vhosts").stdout.split()
        assert list(meta.glob("gen-*")) == [copy]
        assert "rebuilt" not in node.log()
