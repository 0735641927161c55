# SPDX-License-Identifier: Apache-2.0
"""migrate uses only listeners that belong to the broker whose HTTP API it was given.

A port mapping makes a broker report ports at which another one listens. Here a proxy edits the report.
"""
import pytest

from http_api import Api, path
from switch import EVERYTHING, OTHER_BROKERS, PASSWORD, Switch, lone_broker, put
from warren import Cluster

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")
SOON = ["-t", "2"]  # It also ends the wait for a connection that is never listed.


@pytest.fixture(scope="module")
def warren():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module")
def third():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module", params=OTHER_BROKERS)
def other(request):
    with lone_broker(request.param, ("stream",)) as running:
        yield running


@pytest.fixture
def s(other, warren, third):
    with Switch(other, warren) as switch:
        admit(switch, third)
        yield switch


def admit(s, broker):
    """Gives the broker the same vhost and users."""
    put(broker, "vhosts", s.vhost)
    s.add_user(broker, s.user)
    put(broker, "users", s.mover, password=PASSWORD, tags="administrator")
    put(broker, "permissions", s.vhost, s.mover, **EVERYTHING)


def reporting(s, protocol, port):
    def edit(overview):
        overview["listeners"] = [{"node": overview["node"], "protocol": name, "port": number}
                                 for name, number in {"amqp": s.other.port("n1"), protocol: port}.items()]
    return s.edited_answers(overview=edit)


def is_imported(s):
    return Api(s.warren).request("GET", path("queues", s.vhost, "q")).status == 200


@pytest.mark.parametrize("options", [[], pytest.param(["--copy"], marks=pytest.mark.long),
                                     pytest.param(["--dry-run"], marks=pytest.mark.long)])
def test_the_queue_of_a_third_broker_at_the_reported_port_is_left_alone(s, other, third, options):
    s.fill(other, "q", "classic", range(3))
    s.fill(third, "q", "classic", range(10, 15))
    with reporting(s, "amqp", third.port("n1")):
        done = s.call("--from", *options, *SOON)
    assert done.returncode == (75 if "--dry-run" in options else 65), done
    assert "--amqp" in done.stdout + done.stderr and not is_imported(s)
    assert [(method.redelivered, int(body)) for method, _, body in s.take(third, "q")] == [
        (False, number) for number in range(10, 15)]
    assert s.numbers(other, "q") == [0, 1, 2]


@pytest.mark.parametrize("admits", [False, pytest.param(True, marks=pytest.mark.long)])
def test_warren_itself_at_the_reported_port_is_refused_before_the_import(s, other, warren, admits):
    s.fill(other, "q", "quorum", range(3))
    if admits:
        admit(s, warren)
    with reporting(s, "amqp", warren.port("n1")):
        done = s.call("--from", "--overwrite", *SOON)
        assert done.returncode == 65 and "--amqp" in done.stderr and not is_imported(s), done
        s.run("--from", "--overwrite", "--amqp", f"amqp://127.0.0.1:{other.port('n1')}")
    assert s.numbers(warren, "q") == [0, 1, 2]


@pytest.mark.long
def test_a_listener_that_is_named_by_mistake_is_refused_too(s, other, third):
    s.fill(other, "q", "classic", range(3))
    s.fill(third, "q", "classic", [10])
    done = s.call("--from", "--amqp", f"amqp://127.0.0.1:{third.port('n1')}", *SOON)
    assert done.returncode == 65 and not is_imported(s), done
    assert s.numbers(third, "q") == [10]


def test_no_message_goes_back_to_a_third_broker(s, other, warren, third):
    s.fill(other, "q", "classic", range(3))
    s.run("--from")
    s.fill(third, "q", "classic", [])
    s.fill(warren, "new", "classic", [])
    with reporting(s, "amqp", third.port("n1")):
        done = s.call("--to", "--keep-existing", *SOON)
    assert done.returncode == 65 and "--amqp" in done.stderr, done
    Api(other).expect(404, "GET", path("queues", s.vhost, "new"))
    assert (s.numbers(third, "q"), s.numbers(warren, "q")) == ([], [0, 1, 2])


def test_the_stream_of_a_third_broker_is_not_copied(s, other, third):
    s.fill(other, "q", "stream", range(3))
    s.fill(third, "q", "stream", range(10, 15))
    with reporting(s, "stream", third.port("n1", "stream")):
        refused = s.run("--from", *SOON, code=65)
        assert "--stream-url" in refused["protocol", "q", "lose"]["detail"] and not is_imported(s)
        rows = s.run("--from", "--stream-url", f"rabbitmq-stream://127.0.0.1:{other.port('n1', 'stream')}")
    assert rows["messages", "q", "copy"]["messages"] == 3


def test_only_a_named_listener_is_trusted_if_the_list_of_connections_cannot_tell(s, other, warren):
    def as_behind_nat_without_statistics(connections):
        for connection in connections:
            connection.pop("client_properties", None)
            connection["name"] = f"gateway {connection['name']}"

    s.fill(other, "q", "classic", range(3))
    with s.edited_answers(connections=as_behind_nat_without_statistics):
        assert s.call("--from", *SOON).returncode == 65
        s.run("--from", "--amqp", f"amqp://127.0.0.1:{other.port('n1')}")
    assert s.numbers(warren, "q") == [0, 1, 2]


def test_a_user_who_only_monitors_can_prove_the_reported_listeners(s, other, warren):
    s.fill(other, "q", "classic", range(3))
    s.fill(other, "log", "stream", range(2))
    s.run("--from", "--definitions-only")
    put(other, "users", s.mover, password=PASSWORD, tags="monitoring")
    assert s.run("--from", "--messages-only")["messages", "log", "copy"]["messages"] == 2
    assert s.numbers(warren, "q") == [0, 1, 2]


def test_client_properties_prove_the_reported_listeners_behind_nat(s, other, warren):
    def as_behind_nat(connections):
        for connection in connections:
            connection["name"] = f"gateway {connection['name']}"

    s.fill(other, "q", "classic", range(3))
    s.fill(other, "log", "stream", range(2))
    with s.edited_answers(connections=as_behind_nat):
        assert s.run("--from")["messages", "log", "copy"]["messages"] == 2
    assert s.numbers(warren, "q") == [0, 1, 2]
