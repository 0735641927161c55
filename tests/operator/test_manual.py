"""The manual's commands run as written, and what it points to exists."""
import os
import re
import subprocess
from pathlib import Path

import pytest

import sandbox

TOP = Path(sandbox.TOP)
TRACKED = subprocess.check_output(["git", "ls-files"], cwd=TOP, text=True).split()
PAGES = [TOP / name for name in TRACKED if name.endswith(".md")]
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.M | re.S)


def prose(page):
    return BLOCK.sub("", page.read_text())


def anchors(page):
    headings = re.findall(r"^#+ (.*)", prose(page), re.M)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(page):
    """Yields the file and the anchor of each link within the repository."""
    for target in re.findall(r"\]\(([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", prose(page))):
        if not re.match(r"\w+:", target):
            path, _, anchor = target.partition("#")
            yield (page.parent / path).resolve() if path else page, anchor


@pytest.mark.parametrize("name", ["README.md", "docs/start/getting-started.md"])
def test_the_commands_run_as_written(name, box):
    blocks = BLOCK.findall((TOP / name).read_text())
    script = "".join(text for kind, text in blocks if kind == "sh")
    assert "make cluster" in script
    script = re.sub(r"^make test\b.*", "", script, flags=re.M)  # That command is running now.
    script = f"ip link set lo up\ntrap 'deploy/local-cluster down' EXIT\n{script}"
    env = {key: value for key, value in os.environ.items() if not key.startswith(("MAKE", "WARREN_"))}
    # In a network namespace of its own, the default ports are free even while `make cluster` is up.
    done = subprocess.run(["unshare", "--net", "bash", "-euc", script], cwd=TOP, text=True,
                          env={**env, "WARREN_CLUSTER_DIR": box.root}, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert done.returncode == 0, done.stdout
    for shown in (text for kind, text in blocks if kind == "text"):
        assert shown.strip() in done.stdout


def test_no_link_is_dead():
    dead = [f"{page.relative_to(TOP)}: {path.name}#{anchor}" for page in PAGES for path, anchor in links(page)
            if not path.exists() or (anchor and anchor not in anchors(path))]
    assert dead == []


def test_the_source_files_that_the_manual_names_exist():
    source = r"`((?:node|consensus|metastore|proto|tests)/[\w/.-]*)`"
    missing = [f"{page.name}: {path}" for page in PAGES for path in re.findall(source, prose(page))
               if "NAME" not in path and not (TOP / path).exists()
               and not list(TOP.glob(path + ".[ch]"))]
    assert missing == []


def test_the_functions_on_the_tour_of_the_code_exist():
    stops = re.findall(r"`(\w+)` in `([\w/]+\.c)`", (TOP / "docs/internals/code-tour.md").read_text())
    missing = [(name, file) for name, file in stops
               if not re.search(rf"^\w.*\b{name}\(", (TOP / file).read_text(), re.M)]
    assert stops and not missing


def test_the_readme_lists_every_page():
    listed = {path for path, _ in links(TOP / "README.md")}
    assert [page.name for page in PAGES if page.parent.parent.name == "docs" and page not in listed] == []
