"""Nobody gets in, or stays in, beyond what the operator has allowed."""
import contextlib

import pytest

from amqp_raw import Broker
from lone_node import Node
from raw_client import CAPABILITIES, counts, login
from waiting import wait_until

ADMIN = "default_user = admin\ndefault_pass = secret\n"
ANONYMOUS = {"mechanism": "ANONYMOUS", "response": b""}


@contextlib.contextmanager
def running(box, conf):
    with Node(box, conf) as node:
        yield node.start()


def connect(node):
    return Broker(node.port, "").connect()


def try_login(node, **credentials):
    """Returns the name of the broker's answer; None if it drops the socket."""
    answer = connect(node).start({"capabilities": CAPABILITIES}, **credentials)
    return answer and answer.name


def offered(node):
    connection = connect(node)
    connection.push(b"AMQP\0\0\x09\x01")
    return connection.recv().mechanisms.decode().split()


def test_anonymous_is_guest_and_not_the_default_user(box):
    with running(box, ADMIN) as node:
        assert try_login(node, **ANONYMOUS) == "connection.close"
        wait_until(lambda: "ANONYMOUS login refused: user 'guest' - no such user" in node.log(), "the reason")
        node.ctl("add_user", "guest", "another password")
        assert try_login(node, **ANONYMOUS) == "connection.close"
        wait_until(lambda: "user 'guest' - invalid credentials" in node.log(), "the reason")
        node.ctl("change_password", "guest", "guest")
        assert try_login(node, **ANONYMOUS) == "connection.tune"


def test_anonymous_can_stand_for_another_user(box):
    with running(box, ADMIN + "anonymous_login_user = admin\nanonymous_login_pass = secret\n") as node:
        assert try_login(node, **ANONYMOUS) == "connection.tune"


@pytest.mark.parametrize(
    ("conf", "mechanisms"),
    [("anonymous_login_user = none\n", ["AMQPLAIN", "PLAIN"]), ("auth_mechanisms.1 = PLAIN\n", ["PLAIN"])],
)
def test_a_mechanism_that_is_not_offered_is_not_accepted(box, conf, mechanisms):
    with running(box, conf) as node:
        assert offered(node) == mechanisms
        assert try_login(node, **ANONYMOUS) is None
        node.await_log("ANONYMOUS login refused: the mechanism is not offered")


def test_the_limits_of_a_node_on_channels_and_consumers(box):
    with running(box, "channel_max_per_node = 3\nconsumer_max_per_channel = 1\n") as node:
        first, second = connect(node).login(channels=2), connect(node).login()
        assert second.call(2, "channel.open").reply_text.endswith(b"maximum allowed limit of 3")
        first.declare("q")
        assert first.call(1, "basic.consume", queue="q").name == "basic.consume-ok"
        assert first.call(2, "basic.consume", queue="q").name == "basic.consume-ok"
        refusal = first.call(1, "basic.consume", queue="q")
        assert refusal.reply_text == b"NOT_ALLOWED - reached maximum (1) of consumers per channel"


def consumers_on_every_node(cluster, user, **options):
    cluster.ctl("n1", "add_user", user, "secret")
    cluster.ctl("n1", "set_permissions", user, ".*", ".*", ".*")
    clients = []
    for node in ("n1", "n2", "n3"):
        clients.append(login(cluster, node, response=f"\0{user}\0secret".encode(), **options))
        clients[-1].declare(user)
        assert clients[-1].call(1, "basic.consume", queue=user).name == "basic.consume-ok"
    return clients


def test_deleting_a_user_closes_its_connections_on_every_node(cluster):
    bystander = login(cluster)
    clients = consumers_on_every_node(cluster, "leaver")
    cluster.ctl("n2", "delete_user", "leaver")
    for client in clients:
        close = client.recv()
        assert (close.reply_code, close.reply_text) == (320, b"CONNECTION_FORCED - user 'leaver' is deleted")
    wait_until(lambda: counts(bystander, "leaver") == (0, 0))


@pytest.mark.parametrize(("user", "notice"), [("notified", "basic.cancel"), ("plain", "channel.close")])
def test_consumers_end_when_their_user_may_no_longer_read(cluster, user, notice):
    clients = consumers_on_every_node(cluster, user, capabilities=CAPABILITIES if user == "notified" else {})
    cluster.ctl("n2", "set_permissions", user, ".*", ".*", "^other$")
    assert [client.recv().name for client in clients] == [notice] * 3
    bystander = login(cluster)
    wait_until(lambda: counts(bystander, user) == (0, 0))
