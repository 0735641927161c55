"""While the source reads a message from its disk, that message is neither ready nor delivered."""
import contextlib

import pytest

from injection import injected_in_process, needs_strace
from switch import Switch
from warren import Cluster

pytestmark = [pytest.mark.long, needs_strace]
BODY = "7" * (12 << 20)


@contextlib.contextmanager
def slow_source(warren, kind, arguments=None):
    with Cluster(1) as old, Switch(old, warren) as s:
        s.fill(old, "q", kind, [BODY], arguments)
        for step in "stop", "start", "await":  # This takes the messages out of memory.
            old.do(step, "n1")
        with injected_in_process(old.pid("n1"), "pread64,preadv,preadv2", "delay_enter=700000"):
            yield s


def sizes(s, broker):
    return [len(body) for _, _, body in s.take(broker, "q")]


@pytest.mark.parametrize("kind", ["classic", "quorum"])
@pytest.mark.parametrize("options", [(), ("--copy",), ("--cutover",)], ids=["move", "copy", "cutover"])
def test_a_message_that_the_source_is_slow_to_read_arrives(single, kind, options):
    with slow_source(single, kind) as s:
        s.run("--from", *options)
        assert sizes(s, single) == [len(BODY)]
        if options != ("--cutover",):  # That leaves the source closed.
            assert sizes(s, s.other) == ([len(BODY)] if options else [])


def test_a_copy_that_cannot_wait_for_such_a_message_says_so(single):
    """A quorum queue with a single active consumer refuses basic.get."""
    with slow_source(single, "quorum", {"x-single-active-consumer": True}) as s:
        rows = s.run("--from", "--copy", code=75)
        assert "stopped sending" in rows["messages", "q", "incomplete"]["detail"]
