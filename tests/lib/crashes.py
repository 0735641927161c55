"""Finds a failed assertion in a node's log. A test could pass without the node, or expect it to end."""
import re
from pathlib import Path

FAILED_ASSERTION = re.compile(rb": Assertion `.*' failed\.|Assertion failed: ")  # Of glibc and of musl.


def failed_assertions(*logs):
    found = []
    for log in filter(Path.is_file, map(Path, logs)):
        with log.open("rb") as lines:
            for line in filter(FAILED_ASSERTION.search, lines):
                found.append(f"{log.name}: {line.decode(errors='replace')}")
    return "".join(found)
