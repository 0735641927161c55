#!/usr/bin/env python3
"""Builds the manual into a site that works without a network or a web server. `make docs` runs it."""
import argparse
import html
import importlib.resources
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import unquote

import pages
import search_data
import subjects

HERE = Path(__file__).resolve().parent
LINK = re.compile(r"\[([^]]+)\]\(([^)\s]+)\)")
Navigation = list[dict[str, object]]
Subjects = dict[str, list[subjects.Subject]]  # By the page that they were split from.


def resolve(page: str, target: str) -> str:
    return os.path.normpath(os.path.join(os.path.dirname(page), target.partition("#")[0]))


def copy_sources(top: Path, sources: Path) -> Subjects:
    """Copies the README and every file that links lead to from there. Paths stay as in the repository."""
    waiting = ["README.md"]
    split: Subjects = {}
    while waiting:
        path = waiting.pop()
        if (sources / path).exists() or not (top / path).is_file() or path.startswith("../"):
            continue  # The check of the finished site reports what is missing.
        (sources / path).parent.mkdir(parents=True, exist_ok=True)
        if not path.endswith(".md"):
            shutil.copyfile(top / path, sources / path)
            continue
        text = (top / path).read_text()
        adapted, split[path] = subjects.split(path, pages.Page(path).adapt(text))
        (sources / path).write_text(adapted)
        for subject in split[path]:
            (sources / subject.path).write_text(subject.text)
        waiting += [resolve(path, target) for _, target in LINK.findall(text)]
    return split


def entry(label: str, path: str, split: Subjects) -> object:
    if not split.get(path):
        return path
    return [{label: path}, *({subject.title: subject.path} for subject in split[path])]


def groups(top: Path, index: str, heading: str, listed: set[str], split: Subjects) -> Navigation:
    """Turns each row of an index's table into a group of the pages that are not listed yet."""
    section = (top / index).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found: Navigation = []
    for subject, cell in re.findall(r"^\| (.*?) \| (.*) \|$", section, re.M):
        entries = []
        for label, target in LINK.findall(cell):
            if resolve(index, target) not in listed and "#" not in target:
                listed.add(resolve(index, target))
                entries.append({label: entry(label, resolve(index, target), split)})
        if entries:
            found.append({subject: entries})
    return found


def navigation(top: Path, split: Subjects) -> Navigation:
    listed = {"README.md", "docs/README.md"}
    reference = groups(top, "docs/README.md", "Reference", listed, split)
    internals = groups(top, "docs/README.md", "Internals", listed, split)
    guides = groups(top, "README.md", "Manual", listed, split)
    return [{"Home": "README.md"}, {"Guides": guides},
            {"Reference": [{"Contents": "docs/README.md"}, *reference]}, {"Internals": internals}]


def run_mkdocs(top: Path, work: Path, split: Subjects) -> None:
    settings = {"INHERIT": str(HERE / "mkdocs.yml"), "docs_dir": "sources", "site_dir": "site",
                "theme": {"custom_dir": str(HERE / "theme")}, "nav": navigation(top, split)}
    (work / "mkdocs.yml").write_text(json.dumps(settings))
    done = subprocess.run([sys.executable, "-m", "mkdocs", "build"], cwd=work, capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(done.stdout + done.stderr)


def broken_links(site: Path) -> list[str]:
    """MkDocs checks that a linked page exists, but not its anchor."""
    texts = {file.relative_to(site).as_posix(): file.read_text() for file in site.rglob("*.html")}
    anchors = {path: set(re.findall(r' id="(.*?)"', text)) for path, text in texts.items()}
    broken = set()
    for path, text in texts.items():
        for target in re.findall(r'<[^<>]* (?:href|src)="(?!\w+:)(.*?)"', text):
            file, _, anchor = unquote(html.unescape(target)).partition("#")
            file = resolve(path, file) if file else path
            if not (site / file).is_file() or (anchor and anchor not in anchors.get(file, ())):
                broken.add(f"{path}: broken link to {target}")
    return sorted(broken)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--top", type=Path, default=HERE.parents[1], help="the folder with README.md")
    parser.add_argument("site", type=Path, help="the folder to write, which may hold an earlier site")
    options = parser.parse_args()
    if options.site.exists() and not (options.site / "assets/search-data.js").exists():
        sys.exit(f"{options.site} exists and is not an earlier build of the site")
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        split = copy_sources(options.top, work / "sources")
        run_mkdocs(options.top, work, split)
        shutil.copyfile(HERE.parents[1] / "node/console/web/icon.svg", work / "site/assets/icon.svg")
        # These are for a web server, and for the theme's own search.
        for unused in ("404.html", "sitemap.xml", "sitemap.xml.gz", "search/search_index.json"):
            (work / "site" / unused).unlink()
        if broken := broken_links(work / "site"):
            sys.exit("\n".join(broken))
        lunr = importlib.resources.files("mkdocs") / "contrib/search/templates/search/lunr.js"
        (work / "site/assets/lunr.js").write_bytes(lunr.read_bytes())
        search_data.write(work / "site")
        shutil.rmtree(options.site, ignore_errors=True)
        shutil.copytree(work / "site", options.site)
    print(f"Open {options.site}/index.html in a browser.")


if __name__ == "__main__":
    main()
