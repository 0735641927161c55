"""The notices about users and links say what holds now, however many there are."""
from standby_packets import PacketPair
from standby_sites import add_user

MANY = 20


def notices(pair):
    return "\n".join(pair.catch_up()["notices"])


def logged(side, text):
    lines = side.broker.do("logs", "n1").stdout.splitlines()
    return [line for line in lines if f"standby vhost '{side.vhost}'" in line and text in line]


def shovel_from(side, name, uri):
    side.shovel(name, src_uri=uri, src_queue="in", dest_uri=side.local, dest_queue="out")


def test_a_notice_goes_with_its_cause(pair):
    for name in ("changed", "cleared", "missed"):
        shovel_from(pair.primary, name, "amqp:///%2F")
    for side in (pair.primary, pair.standby):
        add_user(side, "twin", "")
    assert len(pair.follow()["notices"]) == 5
    shovel_from(pair.primary, "changed", pair.primary.local)
    pair.primary.ctl("clear_parameter", "shovel", "cleared")
    pair.standby.delete("users", "twin")
    assert sorted(notice.split("'")[1] for notice in pair.catch_up()["notices"]) == ["guest", "missed"]
    with pair.line.held():
        pair.primary.ctl("clear_parameter", "shovel", "missed")
        pair.line.reset()
    assert notices(pair) == "user 'guest' exists here, and keeps its own password and tags"


def test_notices_that_are_left_out_are_counted_and_logged(pair):
    shovel_from(pair.primary, "two\nlines", "amqp:///%2F")
    pair.follow()
    for number in range(MANY):
        pair.standby.put(f"users/local{number}", {"password": "secret", "tags": ""})
        add_user(pair.primary, f"local{number}", "")
    shown = pair.catch_up()["notices"]
    assert any("two" in notice and "lines" in notice for notice in shown)
    named = sum("exists here" in notice for notice in shown)
    assert f"likewise for {MANY + 1 - named} more" in pair.promote("--dry-run")
    assert len(logged(pair.standby, "user 'local")) == MANY


def test_users_that_wait_are_logged_once(pair, second_site):
    names = [f"foreign{number}" for number in range(MANY)]
    for name in names:
        add_user(pair.primary, name, "")
    pair.follow()
    with PacketPair(second_site, second_site) as other:
        for name in names:
            other.primary.ctl("set_permissions", name, "", "", "")
        other.follow()
        other.line.reset()
        assert "another cluster" in notices(other)
        assert len(logged(other.standby, "user 'foreign")) == MANY
        for name in names:
            second_site.ctl("n1", "change_password", name, "set here")
        assert "another cluster" not in notices(other)
        assert len(other.standby.rows("list_permissions")) == MANY + 1
