"""The runner of the release's checklist, with steps of its own in a scratch repository."""
import subprocess
from pathlib import Path

import pytest

STEPS = """good echo good >>../ran; echo 2 passed, 0 failed, 0 skipped
bad echo bad >>../ran; test -e ../mended
absent echo 'skipped: a.py::test: Skipped: no engine'; echo 0 passed, 0 failed, 1 skipped
"""


def commit(tree):
    subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-q",
                    "--allow-empty", "-m", "A change"], cwd=tree, check=True)


@pytest.fixture
def tree(tmp_path):
    (tmp_path / "steps").write_text(STEPS)
    subprocess.run(["git", "init", "-q", tmp_path / "tree"], check=True)
    commit(tmp_path / "tree")
    return tmp_path / "tree"


def check(tree, *arguments):
    """Returns the exit code, the steps that ran, and the output."""
    (tree / "../ran").write_text("")
    command = [Path(__file__).with_name("check"), "--list", "../steps", "--results", "../results", *arguments]
    done = subprocess.run(command, cwd=tree, capture_output=True, text=True)
    return done.returncode, (tree / "../ran").read_text().split(), done.stdout + done.stderr


def test_a_second_run_leaves_out_what_has_passed(tree):
    status, ran, table = check(tree)
    assert (status, ran) == (1, ["good", "bad"])
    for cells in "good | passed", "2 passed, 0", "bad | failed", "absent | could not run", "| no engine |":
        assert cells in table
    (tree / "../mended").touch()
    assert check(tree)[:2] == (0, ["bad"])


def test_a_result_counts_only_at_its_commit(tree):
    (tree / "../mended").touch()
    assert check(tree)[0] == 0
    commit(tree)
    status, ran, table = check(tree, "bad")
    assert (status, ran, table.count("not this one")) == (1, ["bad"], 2)
    assert check(tree, "--table")[:2] == (1, [])
    assert check(tree)[:2] == (0, ["good"])


def test_an_unknown_step_and_uncommitted_changes_are_refused(tree):
    assert check(tree, "god")[:2] == (2, [])
    (tree / "new").touch()
    assert check(tree)[:2] == (1, [])
