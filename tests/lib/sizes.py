"""The sizes of a test that has a short form for `make test` and a long one for `make test-long`.

Its module takes each size from `size`, and has the mark `has_long_form`.
"""
import os

import pytest

is_long_run = False


def size(variable, short, long):
    """Returns the size for this run. The environment variable overrides it."""
    return type(short)(os.environ.get(variable, long if is_long_run else short))


def pytest_configure(config):
    global is_long_run
    is_long_run = config.getoption("markexpr") in ("long", "alone")


def pytest_itemcollected(item):
    if is_long_run and item.get_closest_marker("has_long_form"):
        item.add_marker(pytest.mark.alone)
        item.add_marker(pytest.mark.timeout(7200))
    if item.get_closest_marker("alone"):
        item.add_marker(pytest.mark.long)
