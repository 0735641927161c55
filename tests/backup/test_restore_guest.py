"""A whole restore does not bring back a guest that was deleted (docs/reference/access-control.md)."""
import re

import pytest

from lone_node import Node


@pytest.mark.parametrize("backup, restore, password, is_deleted", [
    ([], [], "guest", True), ([], ["--keep-existing"], "guest", True), ([], [], "changed", False),
    (["-p", "/"], [], "guest", False), ([], ["-p", "/"], "guest", False), ([], ["orders"], "guest", False)])
def test_only_a_whole_restore_deletes_a_guest_with_the_factory_password(box, tmp_path, backup, restore,
                                                                        password, is_deleted):
    file = str(tmp_path / "backup")
    with Node(box).start() as source:
        source.ctl("publish", "orders", "a body", "--declare")
        source.ctl("delete_user", "guest")
        source.ctl("backup", file, *backup)
    with Node(box).start() as new:
        new.ctl("change_password", "guest", password)
        plan = new.ctl("restore", file, *restore, "--dry-run").stdout
        assert bool(re.search(r"users\W+guest\W+delete", plan)) == is_deleted
        assert "guest" in new.ctl("list_users").stdout
        assert ("guest was deleted" in new.ctl("restore", file, *restore).stderr) == is_deleted
        assert ("guest" not in new.ctl("list_users").stdout) == is_deleted
