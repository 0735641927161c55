"""The examples of the guides work as written (docs/internals/manual.md)."""
import contextlib
import functools
import io
import re
import subprocess
from pathlib import Path

import pytest

import sandbox
from guides import DOCS, blocks, on_this_machine, tls_cluster
from warren import AS_SHIPPED, Cluster, build

GUIDES = [f"{folder}/{page.name}" for folder in ("start", "applications", "operating")
          for page in sorted((DOCS / folder).glob("*.md"))]
REFERENCE = [f"reference/{page.name}" for page in sorted((DOCS / "reference").glob("*.md"))]
STARTS_ITS_OWN_CLUSTER = "start/getting-started.md"  # test_manual.py runs it.
# The ports of `make cluster` that examples may use.
PORTS = {"5672": ("n1", "amqp"), "5552": ("n1", "stream"), "1883": ("n1", "mqtt"), "1884": ("n2", "mqtt"),
         "15672": ("n1", "http"), "15681": ("n1", "web_stomp"), "15692": ("n1", "prometheus")}
PROGRAMS = ("python", "sh", "js")


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, env={**AS_SHIPPED, "WARREN_PROTOCOLS": "mqtt stomp web_stomp"}) as running:
        yield running


def run_example(cluster, kind, text, variables, directory):
    """Returns what the example prints. `variables` passes from one Python example to the next."""
    if kind == "python":
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            exec(text, variables)
        return printed.getvalue()
    env = {**cluster.env, "PATH": f"{build}:{cluster.env['PATH']}",
           "WARREN_CONTROL_SOCKET": f"{cluster.root}/n1/control.sock",
           "NODE_PATH": f"{sandbox.TOP}/tests/node_modules"}
    interpreter = ["node", "-e"] if kind == "js" else ["bash", "-euxc"]
    return output_of(*interpreter, text, env=env, cwd=directory)


def follow(guide, cluster, adapt, directory):
    variables, printed = {}, None
    for kind, text in blocks(guide, *PROGRAMS, "text"):
        if kind == "text":
            assert printed == text
        else:
            printed = run_example(cluster, kind, adapt(text), variables, directory)
    if "connection" in variables:
        variables["connection"].close()


def with_ports(cluster, text):
    return re.sub(rf"\b({'|'.join(PORTS)})\b", lambda port: str(cluster.port(*PORTS[port[0]])), text)


@pytest.mark.keeps_vhost("a reader follows one guide after another, so their queues must not clash")
@pytest.mark.parametrize("guide", [
    pytest.param(g, marks=[pytest.mark.long] if blocks(g, "js") else []) for g in GUIDES
    if blocks(g, *PROGRAMS) and g != STARTS_ITS_OWN_CLUSTER and not g.startswith("operating/")])
def test_the_examples_print_what_the_guide_shows(guide, cluster, tmp_path):
    follow(guide, cluster, functools.partial(with_ports, cluster), tmp_path)


@pytest.mark.parametrize("page", [page for page in REFERENCE if blocks(page, *PROGRAMS)])
def test_the_first_example_of_a_reference_page_works(page, cluster, tmp_path):
    follow(page, cluster, functools.partial(with_ports, cluster), tmp_path)


def test_every_reference_page_but_the_plain_lists_has_an_example():
    without = [page for page in REFERENCE if "```" not in (DOCS / page).read_text()]
    assert without == ["reference/known-faults.md"]


def follow_with_other_sites(guide, cluster, directory):
    """The first line of each example says where it runs."""
    with tls_cluster(directory, 1) as standby, Cluster(1) as test:
        sites = {"# On host1": cluster, "# On dr1": standby, "# On a test cluster": test}

        def adapt(text):
            site = sites[text.partition("\n")[0]]
            text = on_this_machine(cluster, directory, text)
            text = text.replace("dr1:5671", f"localhost:{standby.port('n1')}")
            return f"WARREN_CONTROL_SOCKET={site.root}/n1/control.sock\n{text}"

        follow(guide, cluster, adapt, directory)


def follow_with_a_login(guide, cluster, directory):
    """As the administrator whom operating/security.md has added."""
    login = ("unset WARREN_CONTROL_SOCKET; export WARREN_URL=https://admin@host1:15671 "
             "WARREN_CACERT=/etc/warren/tls/ca.pem WARREN_PASSWORD='a long random password'\n")
    follow(guide, cluster, lambda text: on_this_machine(cluster, directory, login + text), directory)


def test_each_guide_for_operators_works_after_the_one_before(tmp_path):
    table = Path(sandbox.TOP, "README.md").read_text().partition("## Manual")[2]
    in_order = list(dict.fromkeys(re.findall(r"operating/[\w-]+\.md", table)))
    assert sorted(in_order) == [guide for guide in GUIDES if guide.startswith("operating/")]
    with tls_cluster(tmp_path) as cluster:
        for guide in in_order:
            if guide == "operating/standby.md":
                follow_with_other_sites(guide, cluster, tmp_path)
            elif guide in ("operating/queues.md", "operating/messages.md"):
                follow_with_a_login(guide, cluster, tmp_path)
            else:
                follow(guide, cluster, functools.partial(on_this_machine, cluster, tmp_path), tmp_path)


def test_a_guide_says_how_to_install_its_client():
    for guide in GUIDES:
        text = (DOCS / guide).read_text()
        assert "pip install" in text or not blocks(guide, "python"), guide
        assert "npm install" in text or not blocks(guide, "js"), guide


@pytest.mark.parametrize("guide", [g for g in GUIDES + REFERENCE if blocks(g, "ini")])
def test_the_settings_are_valid(guide, tmp_path):
    output_of(f"{build}/warren", "--trial-certificates", tmp_path / "tls", "host1")
    text = "".join(text for _, text in blocks(guide, "ini")).replace("tls/node.", "tls/host1.")
    text = re.sub(r"(cluster_secret(?:_accepted)? = )", r"\1not-", text)  # The samples get a warning.
    path = tmp_path / "warren.conf"
    path.write_text(re.sub("/etc/warren|/var/log/warren", str(tmp_path), text))
    done = subprocess.run([f"{build}/warren", "--node", "warren@host1", "--data-dir", tmp_path / "data",
                           "--check-config", path], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


@functools.cache
def options_of(*verb):
    return set(re.findall(r"--[\w-]+", output_of(f"{build}/warrenctl", "help", *verb)))


def test_the_commands_for_real_hosts_name_verbs_and_options_that_exist():
    text = "".join((DOCS / guide).read_text() for guide in GUIDES)
    text += "".join(block for page in REFERENCE for _, block in blocks(page, "console"))
    commands = re.findall(r"warrenctl (\w+)([^`#|\n]*)", text)
    unknown = [(verb, option) for verb, rest in commands
               for option in set(re.findall(r"--[\w-]+", rest)) - options_of(verb) - options_of()]
    assert commands and not unknown
