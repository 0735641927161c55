"""A report can be passed on, because it shows no secret (docs/reference/cli.md)."""
import json

from lone_node import Node


def test_a_report_hides_the_passwords_in_variables_settings_and_parameters(box):
    env = {"RABBITMQ_URL": "amqp://app:hush-1@mq.example:5672/orders", "WARREN_API_KEY": "hush-2",
           "RABBITMQ_PEERS": "amqp://a:hush-3@one.example,amqp://b:hush-4@two.example",
           "RABBITMQ_TEAM": "blue"}
    conf = "auth_backends.1 = internal\nauth_backends.2 = http\n" + "".join(
        f"auth_http.{kind}_path = http://app:hush-5@127.0.0.1:1/user?key=hush-6\n"
        for kind in ("user", "vhost", "resource", "topic"))
    with Node(box, conf, env=env).start() as node:
        value = {"owner": "billing",
                 "db": [{"Password": "hush-7", "url": "postgres://u:hush-8@db.example/x"}]}
        node.ctl("set_global_parameter", "settings", json.dumps(value))
        node.ctl("set_global_parameter", "deploy_token", '"hush-9"')
        node.ctl("set_parameter", "federation-upstream", "up",
                 json.dumps({"uri": "amqp://u:hush-10@127.0.0.1:1"}))
        report = node.ctl("report").stdout
        assert "hush" not in report + node.ctl("os_env").stdout
        for kept in ("RABBITMQ_URL=amqp://mq.example:5672/orders", "RABBITMQ_TEAM=blue", '"owner":"billing"',
                     "postgres://db.example/x", "deploy_token"):
            assert kept in report
        assert "hush-9" in node.ctl("list_global_parameters").stdout  # Scripts read their values there.
