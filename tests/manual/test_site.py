"""The site of `make docs`: its anchors, its check of links, and its search in a browser without a network."""
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import sandbox

pytestmark = pytest.mark.long
TOP = Path(sandbox.TOP)


def build_site(site, *options):
    return subprocess.run([TOP / "deploy/site/build.py", *options, site], capture_output=True, text=True)


def output_of(program, *arguments):
    return subprocess.check_output([f"{sandbox.BUILD}/{program}", *arguments], text=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("manual") / "site"
    done = build_site(folder)
    assert done.returncode == 0, done.stderr
    return folder


@pytest.fixture(scope="module")
def browser(site):
    from browser import Browser  # Only the long tests have Selenium.
    opened = Browser(None, site.parent, address=(site / "docs/reference/limits.html").as_uri())
    yield opened
    opened.driver.quit()


def search(browser, query):
    """Gives the address of the first hit on each page, below the site."""
    browser.fill(query=query)
    results = "document.getElementById('search-results')"
    browser.wait(lambda: browser.driver.execute_script(f"return {results}.dataset.query") == query, "results")
    links = browser.driver.execute_script(f"return [...{results}.children].map(li => li.firstChild.href)")
    return [link.rpartition("/site/")[2] for link in links]


def test_every_key_command_and_metric_has_an_anchor(site):
    tables = output_of("tests/manual/print_tables")
    commands = output_of("warrenctl", "help", "--markdown")
    wanted = {"configuration": re.findall(r"^keys\t(.*)", re.sub(r"\*+", "NAME", tables), re.M),
              "monitoring": re.findall(r"^series\t(\w+)", tables, re.M),
              "cli": re.findall(r"^#### `(\w+)", commands, re.M)}
    for page, names in wanted.items():
        anchors = re.findall(r' id="(.*?)"', (site / f"docs/reference/{page}.html").read_text())
        assert len(names) > 100 and set(names) - set(anchors) == set()


def test_the_diagrams_are_drawn(site):
    for page in TOP.glob("docs/*/*.md"):
        drawn = (site / page.relative_to(TOP).with_suffix(".html")).read_text().count('"diagram"><svg')
        assert drawn == len(re.findall(r"^```(dot|msc)$", page.read_text(), re.M)), page


@pytest.mark.parametrize("target", ["missing.md", "docs/README.md#missing", "#missing", "missing.txt"])
def test_a_broken_link_fails_the_build(tmp_path, target):
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/README.md").write_text("# Contents\n")
    (tmp_path / "README.md").write_text(f"# Warren\n\n[Good](docs/README.md#contents), [bad]({target})\n")
    done = build_site(tmp_path / "site", "--top", tmp_path)
    assert done.returncode != 0 and "missing" in done.stderr and "#contents" not in done.stderr
    assert not (tmp_path / "site").exists()


def test_the_build_replaces_its_own_site_and_no_other_folder(site, tmp_path):
    (tmp_path / "notes.txt").touch()
    assert build_site(tmp_path).returncode != 0 and (tmp_path / "notes.txt").exists()
    shutil.copytree(site, tmp_path / "site")
    (tmp_path / "site/stale.html").touch()
    assert build_site(tmp_path / "site").returncode == 0 and not (tmp_path / "site/stale.html").exists()


@pytest.mark.parametrize("name, page", [
    ("web_mqtt.ssl.certfile", "configuration-mqtt-over-websocket"), ("promote_standby", "cli-standby"),
    ("cluster_partition_handling", "configuration-keys-that-are-ignored"),
    ("rabbitmq_queue_messages_ready", "monitoring")])
def test_a_full_name_is_the_first_result(browser, name, page):
    assert search(browser, name)[0] == f"docs/reference/{page}.html#{name}"


def test_a_key_is_found_as_it_stands_in_a_file(browser):
    first = search(browser, "listeners.tcp.default")[0]
    assert first.endswith("/configuration-client-connections.html#listeners.tcp.NAME")


@pytest.mark.parametrize("page, anchor, subject", [
    ("cli", "list_queues", "queues"), ("cli", "health-checks", "health-checks"),
    ("configuration", "listeners.tcp.NAME", "client-connections")])
def test_an_anchor_of_a_split_reference_leads_to_its_subject(browser, site, page, anchor, subject):
    folder = (site / "docs/reference").as_uri()
    browser.driver.get(f"{folder}/{page}.html#{anchor}")
    browser.wait(lambda: browser.driver.current_url == f"{folder}/{page}-{subject}.html#{anchor}", subject)
    browser.find(f'//*[@id="{anchor}"]')
    browser.driver.back()
    assert browser.driver.current_url == f"{folder}/limits.html"


@pytest.mark.parametrize("question, pages", [
    line.split(" -> ") for line in Path(__file__).with_name("questions.txt").read_text().splitlines()
    if line and not line.startswith("#")])
def test_a_question_finds_its_page_among_the_first_three(browser, question, pages):
    found = [link.partition(".html")[0].removeprefix("docs/") for link in search(browser, question)[:3]]
    assert set(found) & set(pages.split())


def test_enter_opens_the_first_result(browser):
    browser.fill(query="heartbeat\n")
    key = "/configuration-client-connections.html#heartbeat"
    browser.wait(lambda: browser.driver.current_url.endswith(key), "the key")
    browser.driver.back()


def test_the_copy_button_leaves_out_prompts_and_output(browser, site):
    page = "docs/reference/publish-and-tail"
    blocks = re.findall(r"^```console\n(.*?)^```", (TOP / f"{page}.md").read_text(), re.M | re.S)
    commands = ["\n".join(re.findall(r"^\$ (.*)", block, re.M)) for block in blocks]
    assert any(not line.startswith("$") for block in blocks for line in block.splitlines())
    browser.driver.get((site / f"{page}.html").as_uri())
    browser.driver.execute_script("""
        window.copied = [];
        document.execCommand = () => window.copied.push(document.activeElement.value);""")
    for number in range(1, len(blocks) + 1):
        block = f'(//pre[.//*[@class="gp"]])[{number}]'
        # The theme adds a button when its block comes into view.
        browser.driver.execute_script("arguments[0].scrollIntoView({block: 'center'})", browser.find(block))
        browser.find(f"{block}//button").click()
    copied = browser.driver.execute_script("return window.copied")
    browser.driver.back()
    assert copied == commands


@pytest.mark.parametrize("theme, scheme", [("slate", "dark"), ("default", "normal")])
def test_the_scroll_bar_follows_the_theme(browser, theme, scheme):
    assert browser.driver.execute_script("""
        document.body.dataset.mdColorScheme = arguments[0];
        return getComputedStyle(document.documentElement).colorScheme;""", theme) == scheme


def test_a_query_stays_text_and_nothing_comes_from_the_network(browser, site):
    search(browser, '<img src=x> "a:b ^~* +-')
    assert search(browser, "zzyzx") == []
    assert browser.errors() == []
    requests = browser.requests()
    assert requests and [url for url in requests if not url.startswith((site.as_uri(), "data:"))] == []
