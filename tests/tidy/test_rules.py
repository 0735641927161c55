"""The house rules that `make tidy` checks."""
import runpy
from pathlib import Path

import pytest

RULES = runpy.run_path(str(Path(__file__).with_name("test_tidy")))["RULES"]


@pytest.mark.parametrize("rule", [rule for _, rule in RULES], ids=[text for text, _ in RULES])
def test_the_sources_keep_the_rule(rule):
    assert list(rule()) == []
