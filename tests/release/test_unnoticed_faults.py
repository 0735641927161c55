"""A node that ends by a fault fails the run, even if its test did not need it or expected it to end."""
import os
import subprocess
import sys
from pathlib import Path

import pytest

import sandbox
from commands import run
from lone_node import Node
from warren import Cluster


def compiled(folder, body, *flags):
    source = folder / "warren.c"
    source.write_text(f"#include <assert.h>\n#include <stdlib.h>\nint main(int n, char **v) {{ {body} }}\n")
    run(*sandbox.CC, "-g", *flags, source, "-o", folder / "warren")
    return folder / "warren"


@pytest.mark.long
@pytest.mark.parametrize(("body", "finding"), [("return n + 0x7fffffff;", "signed-integer-overflow"),
                                               ("v = malloc(8); free(v); return !*v;", "use-after-free")])
def test_a_finding_of_a_sanitizer(tmp_path, body, finding):
    compiled(tmp_path, body, "-fsanitize=address,undefined", "-fno-sanitize-recover=all")
    (tmp_path / "test_one.py").write_text("import os\ndef test_it(): os.system('./warren')\n")
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": f"{sandbox.TOP}/tests/lib", "WARREN_BUILD": tmp_path}
    done = subprocess.run([sys.executable, "-m", "pytest", "-p", "tally"], cwd=tmp_path, env=env,
                          capture_output=True, text=True)
    assert done.returncode == 1 and done.stdout.endswith("1 passed, 1 failed, 0 skipped\n")
    assert finding in done.stdout


def test_a_failed_assertion_of_a_lone_node(tmp_path, box):
    compiled(tmp_path, "assert(n == 77);")
    with pytest.raises(AssertionError, match="n == 77"), Node(box, programs=tmp_path) as node:
        node.launch().process.wait()


def test_a_failed_assertion_in_a_cluster(tmp_path):
    program = compiled(tmp_path, "assert(n == 77);")
    with pytest.raises(AssertionError, match="n1.log: .*n == 77"), Cluster(1) as cluster:
        with Path(cluster.root, "n1.log").open("a") as log:
            subprocess.run(program, stderr=log, cwd=tmp_path)
    assert not cluster.sandbox.is_taken
