"""The linter finds an error in a new file of each language, and leaves old files alone."""
import shutil
import subprocess
from pathlib import Path

import pytest

import sandbox

pytestmark = pytest.mark.long
TOP = Path(sandbox.TOP)


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    path = tmp_path_factory.mktemp("clone")
    subprocess.run(["git", "clone", "-q", "--shared", TOP, path], check=True)
    shutil.copy(TOP / "tests/tidy/lint", path / "tests/tidy/lint")
    for installed in "tests/node_modules", "tests/.venv":
        (path / installed).symlink_to(TOP / installed)
    return path


def lint(clone, name):
    return subprocess.run(["tests/tidy/lint", name], cwd=clone, capture_output=True, text=True)


@pytest.mark.parametrize("name, text, complaint", [
    ("node/base/new.h", "int  answer;\n", "clang-format"),
    ("node/base/new.c", "int same(int a)\n{\n    return a == a;\n}\n", "misc-redundant-expression"),
    ("tests/lib/new.py", "import os\n", "F401"),
    ("deploy/new.py", "def untyped(a):\n    return a\n", "no-untyped-def"),
    ("deploy/new", "#!/bin/bash\nrm $1\n", "SC2086"),
    ("tests/clients/new.js", "const unused = 1;\n", "no-unused-vars"),
])
def test_an_error_in_a_new_file_fails(clone, name, text, complaint):
    (clone / name).write_text(text)
    done = lint(clone, name)
    assert done.returncode == 1
    assert complaint in done.stdout


def test_the_linter_itself_is_type_checked(clone):
    original = (clone / "tests/tidy/lint").read_text()
    (clone / "tests/tidy/lint").write_text(original + "\nanswer: int = TOP\n")
    done = lint(clone, "tests/tidy/lint")
    (clone / "tests/tidy/lint").write_text(original)
    assert done.returncode == 1 and "[assignment]" in done.stdout


def test_a_moved_file_stays_old(clone):
    shutil.copy(clone / "tests/lib/netns.py", clone / "tests/lib/copied.py")
    assert lint(clone, "tests/lib/copied.py").returncode == 1
    subprocess.run(["git", "mv", "tests/lib/netns.py", "tests/lib/moved.py"], cwd=clone, check=True)
    assert lint(clone, "tests/lib/moved.py").returncode == 0
