"""How a test waits for a condition."""
import time
from collections.abc import Callable

# A limit costs time only when the test fails, so it allows for a very busy machine.
LIMIT_S = 60


def wait_until[Result](
        condition: Callable[[], Result], what: object = "a condition", limit_s: float = LIMIT_S,
        step_s: float = 0.05, details: str | Callable[[], object] | None = None) -> Result:
    """Returns the first true value of `condition`. Fails the test, naming `what`, if none comes in time.

    `limit_s` can only lengthen the limit. A shorter one would be an assertion of speed.
    `details` is added to the failure message. It is text, or a function that describes the state at the end.
    """
    __tracebackhide__ = True  # pytest shows the caller's line, and so the condition.
    limit_s = max(limit_s, LIMIT_S)
    deadline = time.monotonic() + limit_s
    while True:
        is_last_try = time.monotonic() > deadline  # A slow call of `condition` does not use up the limit.
        if result := condition():
            return result
        if is_last_try:
            suffix = f": {details() if callable(details) else details}" if details else ""
            raise AssertionError(f"waited {limit_s} s for {what}{suffix}")
        time.sleep(step_s)
