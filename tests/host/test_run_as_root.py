"""Root leaves no file that the node's own user cannot use."""
import os
import subprocess
from pathlib import Path

import pytest

from lone_node import Node, round_trip
from warren import build

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
OWNER = (4321, 4322)


def foreign(folder):
    return [path for path in Path(folder).rglob("*") if (path.lstat().st_uid, path.lstat().st_gid) != OWNER]


@pytest.mark.parametrize("below", [".", "not/there/yet"])
def test_a_start_as_root_makes_its_files_for_the_owner_of_the_folder(box, below):
    with Node(box) as node:
        home = Path(node.data)
        home.mkdir()
        os.chown(home, *OWNER)
        node.data = home / below
        node.configure(f"warren.data_dir = {node.data}\nlog.file = {home}/log/warren.log\n"
                       f"warren.pid_file = {home}/pid\n")
        os.chmod(node.directory, 0o700)  # Root's privileges are still needed to reach anything.
        node.start()
        node.ctl("stop_app")
        node.ctl("start_app")
        with node.connect() as connection:
            round_trip(connection)
            connection.channel().queue_declare("s", durable=True, arguments={"x-queue-type": "stream"})
        assert node.stop() == 0
        assert (home / "log/warren.log").exists() and not foreign(home)


def test_force_boot_as_root_makes_its_file_for_the_owner_of_the_folder(tmp_path):
    (tmp_path / "identity").touch()
    for path in (tmp_path, tmp_path / "identity"):
        os.chown(path, *OWNER)
    subprocess.run([f"{build}/warrenctl", "--socket", tmp_path / "control.sock", "force_boot"], umask=0o027,
                   check=True)
    assert (tmp_path / "force_boot").exists() and not foreign(tmp_path)
