"""No two sandboxes share their ports or their directory."""
import netns
import sandbox


def test_a_block_that_is_reserved_on_another_host_is_taken_on_this_one_too():
    """A process keeps its sandboxes, and uses them again when it has left the network namespace."""
    before, first = sandbox.reserve()
    with first, netns.hosts(1):
        away, second = sandbox.reserve()
    with second:
        assert away != before
        assert sandbox.lock_block(away) is None
