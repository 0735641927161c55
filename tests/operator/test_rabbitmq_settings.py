"""A running node with settings as they are written for RabbitMQ."""
import json
from pathlib import Path

import pika
import pytest

from certificates import Identity
from lone_node import Node
from mqtt_raw import PUBLISH, Mqtt
from named_host import Host
from tokens import Key


def test_console_sign_in_without_a_client_only_warns(box):
    conf = "auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = mq\nmanagement.oauth_enabled = true\n"
    done = Node(box, conf).run("--check-config")
    assert done.returncode == 0 and "'management.oauth_enabled' has no effect" in done.stderr


def test_the_operators_spelling_of_tls_for_web_amqp_is_taken(box, tmp_path):
    server = Identity(tmp_path, "authority").issue("server")
    conf = "web_amqp.tls.port = 15677\n" + server.options("web_amqp.tls")
    done = Node(box, conf).run("--check-config")
    assert done.returncode == 0 and "web_amqp.ssl.port = 15677" in done.stdout


def test_an_mqtt_prefetch_of_zero_is_no_limit(box):
    port = box.spare_port()
    with Node(box, f"mqtt.listeners.tcp.1 = 127.0.0.1:{port}\nmqtt.prefetch = 0\n").start():
        with Mqtt(port, "reader") as reader, Mqtt(port, "writer") as writer:
            reader.subscribe("t", 1)
            for i in range(50):
                writer.publish("t", b"%d" % i, qos=1)
            assert [reader.expect(PUBLISH).payload for _ in range(50)] == [b"%d" % i for i in range(50)]


@pytest.mark.parametrize("conf, env, users", [
    ("", {"RABBITMQ_DEFAULT_USER": "app", "RABBITMQ_DEFAULT_PASS": "word"}, ["app"]),
    ("warren.default_guest = none\ndefault_pass = word\n", {}, ["guest"]),
    ("", {}, []),
], ids=["environment", "only a password", "not set"])
def test_a_default_user_that_was_set_is_created_beside_the_definitions(box, tmp_path, conf, env, users):
    def names():
        return [row["user"] for row in json.loads(node.ctl("list_users", "--formatter", "json").stdout)]

    queue = {"vhost": "/", "name": "orders", "durable": True}
    Path(tmp_path, "d.json").write_text(json.dumps({"vhosts": [{"name": "/"}], "queues": [queue]}))
    with Node(box, f"{conf}load_definitions = {tmp_path}/d.json\n", env=env).start() as node:
        assert names() == users
        for user in users:
            with node.connect(user=user, password="word") as connection:
                assert connection.channel().basic_get("orders")[0] is None
            node.ctl("delete_user", user)
            node.stop()
            node.start()
            assert names() == []


@pytest.mark.parametrize("conf, users", [
    ("default_user = guest\ndefault_pass = guest\n", ["app"]), ("default_user = admin\n", ["app"]),
    ("default_user = admin\ndefault_pass = word\n", ["admin", "app"])])
def test_definitions_with_users_get_no_administrator_with_the_published_password(box, tmp_path, conf, users):
    Path(tmp_path, "d.json").write_text(json.dumps({"users": [{"name": "app", "password": "word"}]}))
    with Node(box, f"{conf}load_definitions = {tmp_path}/d.json\n").start() as node:
        rows = json.loads(node.ctl("list_users", "--formatter", "json").stdout)
        assert sorted(row["user"] for row in rows) == users
        assert ("the default user is not created" in node.log()) == (users == ["app"])


def test_a_priority_in_definitions_may_be_written_as_a_real_number(box, tmp_path):
    policy = {"vhost": "/", "name": "p", "pattern": "", "definition": {"max-length": 1}, "priority": 1.0}
    Path(tmp_path, "d.json").write_text(json.dumps({"vhosts": [{"name": "/"}], "policies": [policy]}))
    with Node(box, f"load_definitions = {tmp_path}/d.json\n").start() as node:
        assert json.loads(node.ctl("list_policies", "--formatter", "json").stdout)[0]["priority"] == 1


@pytest.mark.parametrize("value", ['"none"', "none"])
def test_the_word_none_in_erlangs_arguments_leaves_no_loopback_user(box, value):
    """The start scripts of RabbitMQ's stream clients have the first form, which matches no user there."""
    done = Node(box, env={"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"-rabbit loopback_users {value}"}).run(
        "--check-config")
    assert done.returncode == 0 and "loopback_users = none" in done.stdout, done.stderr


def test_erlangs_arguments_replace_guest(box):
    arguments = '-rabbit consumer_timeout 36000000 -rabbit default_user <<"app">> default_pass <<"hush">>'
    with Node(box, env={"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": arguments}).start() as node:
        node.connect(user="app", password="hush").close()
        with pytest.raises(pika.exceptions.ProbableAuthenticationError):
            node.connect()
        rows = json.loads(node.ctl("environment", "--formatter", "json").stdout)
        origin = "environment variable RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS (rabbit.consumer_timeout)"
        assert {"key": "consumer_timeout", "value": "36000000", "origin": origin} in rows
        assert "hush" not in str(rows) + node.log() + node.ctl("os_env").stdout + node.ctl("report").stdout


@pytest.mark.parametrize("form", ["pem", "map", "json"])
def test_signing_keys_and_scope_aliases_in_advanced_config(box, form):
    key = Key("k.1")
    members = ", ".join(f'<<"{name}">> => <<"{value}">>' for name, value in key.jwk().items())
    term = {"pem": f'<<"{key.pem().decode()}">>', "map": f"#{{{members}}}",
            "json": json.dumps(json.dumps(key.jwk()))}[form]
    with Node(box) as node:
        Path(node.directory, "advanced.config").write_text("""
            [{rabbit, [{auth_backends, [rabbit_auth_backend_oauth2]}]},
             {rabbitmq_auth_backend_oauth2, [
               {resource_server_id, <<"rabbitmq">>},
               {scope_aliases, #{<<"api://role.a">> =>
                                 [<<"rabbitmq.read:*/*">>, <<"rabbitmq.configure:*/a">>]}},
               {key_config, [{signing_keys, #{<<"k.1">> => {%s, %s}}}]}]}].""" % (form, term))
        with node.start().connect(password=key.token(scope="api://role.a")) as connection:
            connection.channel().queue_declare("a", durable=True)
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                connection.channel().queue_declare("b", durable=True)
        for token in (key.token(scope="api://role.b"), Key("k.1").token(scope="api://role.a")):
            with pytest.raises(pika.exceptions.AMQPConnectionError):
                node.connect(password=token)
        assert "signing_key_texts.k\\.1 = ********" in node.run("--check-config").stdout.replace("'", "")


@pytest.mark.parametrize("has_data", [False, True])
def test_the_shell_file_names_a_node_but_never_takes_it_from_its_data(box, has_data):
    with Host(box, "host1") as node:
        if has_data:
            node.start().ctl("add_vhost", "kept")
            node.stop()
        text = f"NODENAME=hare@`hostname -s`\nRABBITMQ_MNESIA_BASE={node.directory}/other\n"
        Path(node.directory, "rabbitmq-env.conf").write_text(text)
        for _ in range(2):
            assert node.start().json("status")["node"] == ("warren@host1" if has_data else "hare@host1")
            assert ({"name": "kept"} in node.json("list_vhosts")) == has_data
            node.stop()
        assert Path(node.directory, "other/hare@host1/identity").exists() != has_data
        assert ("have no effect, because the node has data" in node.log()) == has_data
