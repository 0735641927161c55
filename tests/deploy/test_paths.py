"""make and local-cluster work in any folder, and delete only what they have made."""
import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from commands import run
from warren import PREVIOUS_RELEASE, build, release_build, top

SCRIPT = Path(top, "deploy/local-cluster")
ODD_NAMES = ["warren copy", "warren (Jo's) $HOME #2 & *"]


def write(folder, names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("mine\n")


def files_under(root):
    return sorted(str(path.relative_to(root)) for path in root.rglob("*") if not path.is_dir())


@pytest.fixture
def local_cluster(box):
    used = set()

    def command(folder, *words, script=SCRIPT):
        used.add(folder)
        env = {**os.environ, **box.env, "WARREN_BUILD": build, "WARREN_CLUSTER_DIR": str(folder)}
        return subprocess.run([script, *words], env=env, capture_output=True, text=True)

    yield command
    for folder in list(used):
        command(folder, "down")


@pytest.mark.parametrize("name", ODD_NAMES)
def test_up_and_down_leave_other_files(local_cluster, tmp_path, name):
    others = [f"{name}/{file}" for file in ("n7.conf", "n7/a", "nginx.conf", "node/a.c", "notes")]
    write(tmp_path, others)
    for words in ["up", "1"], ["start-all"], ["up", "1"], ["down"]:
        done = local_cluster(tmp_path / name, *words)
        assert done.returncode == 0, done.stderr
    assert files_under(tmp_path) == others


@pytest.mark.parametrize("file", ["n2/a", "n2.conf", "n2.log", "n2.pid"])
def test_a_file_in_the_place_of_a_nodes_is_refused(local_cluster, tmp_path, file):
    write(tmp_path, [file])
    for words in ["up"], ["start-all"], ["add", "n2"], ["wipe", "n2"], ["kill", "n2"]:
        done = local_cluster(tmp_path, *words)
        assert done.returncode == 73 and "was not made by this script" in done.stderr
    local_cluster(tmp_path, "down")
    assert files_under(tmp_path) == [file] and (tmp_path / file).read_text() == "mine\n"


def test_down_removes_a_cluster_of_the_previous_release(local_cluster, tmp_path):
    previous = Path(release_build(PREVIOUS_RELEASE)).parent / "deploy/local-cluster"
    assert local_cluster(tmp_path / "old", "up", "1", script=previous).returncode == 0
    assert local_cluster(tmp_path / "old", "down").returncode == 0
    assert os.listdir(tmp_path) == []


def test_down_in_a_copy_leaves_the_originals_nodes_running(local_cluster, tmp_path):
    original, copy = tmp_path / "warren", tmp_path / "warren copy"
    assert local_cluster(original, "up", "1").returncode == 0
    shutil.copytree(original, copy, ignore=shutil.ignore_patterns("*.sock"))
    assert local_cluster(copy, "down").returncode == 0
    assert not copy.exists() and local_cluster(original, "status").returncode == 0


@pytest.mark.parametrize("name", ODD_NAMES)
def test_a_node_of_a_moved_folder_does_not_start_empty_in_the_old_place(local_cluster, tmp_path, name):
    old, new = tmp_path / name, tmp_path / f"{name} moved"
    for words in ["up", "1"], ["ctl", "n1", "add_vhost", "kept"], ["stop-all"]:
        assert local_cluster(old, *words).returncode == 0
    old.rename(new)
    done = local_cluster(new, "start", "n1")
    assert done.returncode == 78 and "start-all" in done.stderr
    for words in ["start-all"], ["stop", "n1"], ["start", "n1"], ["await", "n1"]:
        assert local_cluster(new, *words).returncode == 0
    assert "kept" in local_cluster(new, "ctl", "n1", "list_vhosts").stdout and not old.exists()


def test_up_names_the_node_whose_port_is_taken(local_cluster, tmp_path, box):
    with socket.create_server(("127.0.0.1", box.port("n2"))):
        done = local_cluster(tmp_path, "up", "2")
    assert done.returncode == 69 and "n2 is not running" in done.stderr, done.stderr
    assert str(box.port("n2")) in done.stderr and "WARREN_PORT_BASE" in done.stderr


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
@pytest.mark.parametrize("name", ODD_NAMES)
def test_make_bench_passes_on_the_whole_path_of_the_checkout(tmp_path, name, shell):
    checkout = tmp_path / name
    stubs = ["deploy/local-cluster", "build/warren-perf"]
    stubs += [f"build/tests/bench/bench_{part}" for part in ("wal", "peer", "amqp09")]
    write(checkout, stubs)
    for stub in stubs:
        (checkout / stub).write_text('#!/bin/sh\necho "$WARREN_CLUSTER_DIR"\n')
        (checkout / stub).chmod(0o755)
    for part in "Makefile", "tests":
        (checkout / part).symlink_to(Path(top, part))
    output = run("make", "-s", "-o", "all", "B=build", "MAKE=true", f"SHELL={shell}", "bench", cwd=checkout)
    assert output.splitlines()[-1] == f"{checkout}/build/bench-cluster"


def test_make_clean_stays_inside_the_build_folder(tmp_path):
    write(tmp_path, ["build/old docs", "docs/a"])
    make = ["make", "-s", "-f", f"{top}/Makefile", "clean"]
    assert subprocess.run([*make, "B=my docs"], cwd=tmp_path, capture_output=True).returncode == 2
    run(*make, "B=build", cwd=tmp_path)
    assert files_under(tmp_path) == ["docs/a"]
