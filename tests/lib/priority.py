"""For a test whose nodes must meet one of their own deadlines, beside the busy nodes of other tests."""
import contextlib
from pathlib import Path


def raise_priority(pid):
    """Linux shares the processors among sessions, whatever a process's nice value. Each node has its own."""
    with contextlib.suppress(OSError):  # It needs root and CONFIG_SCHED_AUTOGROUP.
        Path(f"/proc/{pid}/autogroup").write_text("-10")
