"""Each fuzz target runs briefly on seeded input, so that none of them stops building or working unnoticed."""
import subprocess
from pathlib import Path

import pytest

from warren import build


@pytest.mark.parametrize("name", sorted(source.stem for source in Path(__file__).parent.glob("fuzz_*.c")))
def test_the_target_survives_damaged_input(name):
    done = subprocess.run([Path(build, "tests", "fuzz", name), "500"], capture_output=True, errors="replace")
    assert done.returncode == 0 and "500 rounds" in done.stdout, done.stderr[-3000:]
