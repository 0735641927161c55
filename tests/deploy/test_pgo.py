"""The profile-guided server, with only one small folder compiled for it. `make test-pgo` tests the whole."""
import filecmp
import os
import socket
import subprocess
from pathlib import Path

import pytest

from commands import make_built, make_variable, run
from hardening import missing_protections
from warren import build, top

pytestmark = pytest.mark.skipif("WARREN_SANITIZED" in os.environ, reason="sanitized builds are not shipped")


def attempt(*command, env=None):
    outer = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "MAKELEVEL")}
    return subprocess.run(command, cwd=top, env={**outer, **(env or {})}, capture_output=True, text=True)


def attempt_make(folder, *words):
    return attempt("make", "-s", "-o", "all", f"B={os.path.relpath(build, top)}", f"PGO_B={folder}", *words)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_the_trained_server_is_hardened_and_installed_on_request(tmp_path, box):
    guided, prefix, scratch = tmp_path / "pgo", tmp_path / "prefix", Path(box.directory, "tmp")
    scratch.mkdir(parents=True)
    # With -Werror, GCC refuses a file whose profile is missing or does not match.
    make_built("install", "PGO=1", f"PREFIX={prefix}", f"PGO_B={guided}", "PGO_DIRS=proto/amqp09",
               "WERROR=-Werror", env={**box.env, "TMPDIR": str(scratch)})
    server = prefix / "bin/warren"
    assert filecmp.cmp(server, guided / "warren", shallow=False)
    assert list(guided.glob("profile/proto/amqp09/*.gcda")) and "__gcov" not in run("nm", server)
    assert missing_protections(server) == missing_protections(Path(build, "warren"))
    assert make_variable("VERSION") in run(server, "--version")
    assert os.listdir(scratch) == []


def test_training_says_why_it_cannot_run_and_leaves_nothing(tmp_path, box):
    with socket.create_server(("127.0.0.1", box.port("n1"))):
        done = attempt("deploy/pgo-train", f"{build}/warren", build, env={**box.env, "TMPDIR": str(tmp_path)})
    assert done.returncode == 1 and "could not be trained" in done.stderr
    assert str(box.port("n1")) in done.stderr and os.listdir(tmp_path) == []


@pytest.mark.parametrize("setting, reason", [("RUN=qemu-aarch64", "cross build"), ("CC=false", "needs GCC")])
def test_packages_fall_back_aloud_unless_the_profile_is_required(tmp_path, setting, reason):
    (tmp_path / "warren").write_text("of an earlier commit")
    done = attempt_make(tmp_path, "packaged-server", setting)
    assert done.returncode == 0 and reason in done.stderr and "get the plain server" in done.stderr
    assert not (tmp_path / "warren").exists()
    done = attempt_make(tmp_path, "packaged-server", setting, "PGO=1")
    assert done.returncode == 2 and reason in done.stderr


def test_make_dist_does_not_require_the_profile_by_itself(tmp_path):
    done = attempt_make(tmp_path, "--dry-run", "MAKE=: make", "dist")
    [packages] = [line.split() for line in done.stdout.splitlines() if line.startswith(": make")]
    assert "PGO=1" not in packages


def test_another_value_than_0_or_1_is_refused(tmp_path):
    assert "PGO must be 0 or 1" in attempt_make(tmp_path, "packaged-server", "PGO=yes").stderr


def test_every_folder_that_is_named_for_the_profile_exists():
    folders = make_variable("DIRS").split()
    for pattern in make_variable("PGO_PATTERNS").split():
        assert any(folder == pattern or pattern[-1] == "%" and folder.startswith(pattern[:-1])
                   for folder in folders), pattern
