"""How a test waits for a condition."""
import time


def wait_until(condition, what, limit_s=60, step_s=0.05):
    """Returns the first true value of `condition`. Fails the test, naming `what`, if none comes in time."""
    deadline = time.monotonic() + limit_s
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {limit_s} s for {what}"
        time.sleep(step_s)
    return result
