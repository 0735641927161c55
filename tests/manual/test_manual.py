"""The manual's commands run as written, and what it points to exists."""
import itertools
import os
import re
import subprocess
from pathlib import Path

import pytest

import sandbox
from dev_node import THREE_COMMANDS, Account
from namespaces import unshare
from warren import PREVIOUS_RELEASE

TOP = Path(sandbox.TOP)
TRACKED = subprocess.check_output(["git", "ls-files"], cwd=TOP, text=True).split()
PAGES = [TOP / name for name in TRACKED if name.endswith(".md")]
PAGE_PATH = r"\bdocs/[\w/-]+\.md"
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
def test_the_commands_run_as_written(name, box, tmp_path):
    blocks = BLOCK.findall((TOP / name).read_text())
    script = "".join(text for kind, text in blocks if kind == "sh")
    is_cluster_first = script.index("make cluster") < script.index(THREE_COMMANDS)
    assert is_cluster_first == (name == "README.md")
    script = re.sub(r"^(git clone|make test)\b.*", "", script, flags=re.M)  # Those have led to this test.
    reader = Account(tmp_path)
    script = f"ip link set lo up\ntrap 'deploy/local-cluster down' EXIT\n{reader.as_script(script)}"
    env = {key: value for key, value in os.environ.items() if not key.startswith(("MAKE", "WARREN_"))}
    # make exports the variables of its command line, such as a sanitizer's build folder. A reader has none,
    # except for the compiler.
    for variable in re.findall(r"(?:^| )(\w+)=", os.environ.get("MAKEFLAGS", "")):
        if variable != "CC" or "WARREN_SANITIZED" in os.environ:
            env.pop(variable, None)
    env.update(TMPDIR=str(reader.tmp), PATH=reader.env["PATH"])
    # In a network namespace of its own, the default ports are free even while `make cluster` is up.
    done = subprocess.run([*unshare("--net"), "bash", "-euc", script], cwd=TOP, text=True,
                          env={**env, "WARREN_CLUSTER_DIR": box.root}, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert done.returncode == 0, done.stdout
    for shown in (text for kind, text in blocks if kind == "text"):
        assert shown.strip() in done.stdout


def test_the_counter_prints_the_trace_that_its_page_shows():
    shown = [text for _, text in BLOCK.findall((TOP / "docs/internals/raft-by-example.md").read_text())]
    assert shown == [subprocess.check_output([f"{sandbox.BUILD}/counter"], text=True)]
    assert all(f"{replica} applies entry 2: counter=5\n" in shown[0] for replica in (1, 2, 3))


def test_make_help_names_targets_that_exist():
    env = {key: value for key, value in os.environ.items() if not key.startswith("MAKE")}
    printed = subprocess.check_output(["make", "help"], cwd=TOP, env=env, text=True)
    named = set(re.findall(r"^make ([\w-]+)", printed, re.M))
    rules = "".join((TOP / name).read_text() for name in TRACKED if name.endswith((".mk", "Makefile")))
    assert "cluster" in named and named <= set(re.findall(r"^([\w-]+):", rules, re.M))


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


@pytest.mark.parametrize("index, folders", [("README.md", ["start", "applications", "operating"]),
                                            ("docs/README.md", ["reference", "internals"])])
def test_every_page_is_listed(index, folders):
    listed = {path for path, _ in links(TOP / index)}
    pages = {page for folder in folders for page in (TOP / "docs" / folder).glob("*.md")}
    assert pages and pages - listed == set()


def matches(pattern, *where):
    """The texts that `git grep` finds in the work tree or in a commit."""
    done = subprocess.run(["git", "grep", "-IohP", pattern, *where], cwd=TOP, capture_output=True, text=True)
    assert done.returncode in (0, 1), done.stderr
    return set(done.stdout.splitlines())


def test_the_pages_that_the_code_names_exist():
    named = matches(PAGE_PATH, "--", ":!*.md")
    assert named and [path for path in named if not (TOP / path).exists()] == []


def test_what_released_programs_and_alert_rules_point_to_exists():
    reference = TOP / "docs/reference"
    shipped = [PREVIOUS_RELEASE, "HEAD", "--", "deploy/monitoring"]
    paths = matches(PAGE_PATH, *shipped)
    assert paths and [path for path in paths if not (TOP / path).exists()] == []

    sections = matches(r"""[A-Z][\w ,]+(?=\\?["'] in the runbook)""", *shipped, "node/*.c")
    headings = re.findall(r"^## (.*)", (TOP / "docs/operating/runbook.md").read_text(), re.M)
    assert sections and sections - set(headings) == set()

    # `warren --config-reference` prints links that are relative to configuration.md.
    targets = matches(r"(?<=\]\()[\w-]+\.md[#\w-]*", *shipped, "node/*.c")
    assert targets
    for name, _, anchor in (target.partition("#") for target in targets):
        assert anchor in {"", *anchors(reference / name)}


def test_every_configuration_key_is_listed_under_its_full_name():
    printed = subprocess.check_output([f"{sandbox.BUILD}/tests/manual/print_tables"], text=True)
    names = set()
    for table, pattern in re.findall(r"^(keys|foreign_keys)\t(.*)", printed, re.M):
        pattern = re.sub(r"\*+", "NAME" if table == "keys" else "*", pattern)
        names |= set(map(".".join, itertools.product(*(part.split("|") for part in pattern.split(".")))))
    first_cells = re.findall(r"^\| (`.*?`) \|", (TOP / "docs/reference/configuration.md").read_text(), re.M)
    listed = {name for cell in first_cells for name in re.findall("`(.*?)`", cell)}
    assert {"mqtt.listeners.tcp.NAME", "web_mqtt.ssl.certfile", "cluster_partition_handling"} <= names
    assert names - listed == set()


def test_the_generated_tables_are_current():
    done = subprocess.run([TOP / "tests/manual/update_reference.py", "--check",
                           f"{sandbox.BUILD}/tests/manual/print_tables"], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
