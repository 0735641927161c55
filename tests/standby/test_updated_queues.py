"""A standby of a vhost whose queues get other arguments (changing-arguments.md)."""
import pytest

from http_api import path
from standby_sites import KINDS, Pair, bodies
from waiting import wait_until
from warren import PREVIOUS_RELEASE, Cluster, release_build

LIMIT = "x-max-length-bytes"


def limits(site, queue):
    """The current limit, and the previous one."""
    shown = site.api.get(path("queues", site.vhost, queue))
    return shown["arguments"].get(LIMIT), shown.get("previous_arguments", {}).get(LIMIT)


def set_limit(site, queue, value, *more):
    return site.ctl("update_queue", queue, "--set", f"{LIMIT}={value}", "--accept-loss", *more, check=False)


def test_a_standby_copies_both_sets_and_is_promoted_with_them(pair):
    pair.fill()
    for kind in KINDS:
        for value in 10**8, 10**9:
            assert set_limit(pair.primary, kind, value).returncode == 0
    pair.follow()
    assert [limits(pair.standby, kind) for kind in KINDS] == [(10**9, 10**8)] * 3
    assert set_limit(pair.standby, "quorum", 1).returncode != 0

    for kind in KINDS:
        assert set_limit(pair.primary, kind, 2 * 10**9).returncode == 0
    pair.primary.ctl("update_queue", "stream", "--forget-previous")
    pair.primary.ctl("update_queue", "quorum", "--set", "x-max-length=10")
    pair.promote()
    assert [limits(pair.standby, kind) for kind in KINDS] == [
        (2 * 10**9, 2 * 10**9), (2 * 10**9, 10**9), (2 * 10**9, None)]
    pair.standby.publish("", "quorum", *bodies(10, 12))
    assert pair.standby.contents("quorum", 10) == bodies(2, 12)
    assert pair.standby.contents("classic") == bodies(10)


@pytest.mark.long
@pytest.mark.parametrize("older", ["primary", "standby"])
def test_a_site_of_the_previous_release_copies_an_update_and_changes_roles(older):
    with Cluster(1) as new, Cluster(1, env={"WARREN_BUILD": release_build(PREVIOUS_RELEASE)}) as old:
        with Pair(*((old, new) if older == "primary" else (new, old))) as pair:
            pair.fill()
            pair.follow()
            assert set_limit(pair.primary, "quorum", 10**9).returncode == 0
            wait_until(lambda: limits(pair.standby, "quorum") == (10**9, None), "the copy of the change")
            pair.promote()
            assert pair.standby.contents("classic") == bodies(10)
