"""Version 0.4.0 stored the queue arguments of RabbitMQ 4.4 without reading them."""
import json

import pika
import pytest

from commands import run
from http_api import Api
from lone_node import Node
from waiting import wait_until
from warren import LEVEL, RELEASE_LEVELS, build, release_build

pytestmark = pytest.mark.long
OLD = "2c9fa478"
OFFSET, TAG = "x-stream-initial-offset", "x-member-placement-tag"
PROPERTIES = pika.BasicProperties(delivery_mode=2, headers={"own": 1})
QUEUES = {f"{kind}-{number}": {"x-queue-type": kind, "x-max-length-bytes": 10**9, **more}
          for kind in ("stream", "quorum", "classic")
          for number, more in enumerate([{}, {OFFSET: 1000, TAG: "rack", "x-name-prefix": 1},
                                         {OFFSET: 1, TAG: ""}, {OFFSET: "first", TAG: 1}, {OFFSET: -1}])}


def fill(node):
    with node.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name, arguments in QUEUES.items():
            channel.queue_declare(name, durable=True, arguments=arguments)
            for _ in range(3):
                channel.basic_publish("", name, b"body", PROPERTIES)


def check(node, api):
    with node.connect() as connection:
        for name, arguments in QUEUES.items():
            channel = connection.channel()
            without = {key: value for key, value in arguments.items() if key not in (OFFSET, TAG)}
            for again in (arguments, without, {OFFSET: 5, **arguments, TAG: "other"}):
                channel.queue_declare(name, durable=True, arguments=again)
                api.expect(204, "PUT", f"queues/%2F/{name}", {"durable": True, "arguments": again})
            is_stream = name.startswith("stream")
            channel.basic_qos(prefetch_count=10)
            deliveries = channel.consume(name, arguments={"x-stream-offset": "first"} if is_stream else {})
            offsets = [next(deliveries)[1].headers.get("x-stream-offset") for _ in range(3)]
            assert not is_stream or offsets == [0, 1, 2], name


def save(node, programs, folder):
    folder.mkdir()
    for verb in ("backup", "export_definitions"):
        run(f"{programs}/warrenctl", "--socket", f"{node.data}/control.sock", verb, folder / verb)


def await_level(node, wanted=LEVEL):
    def level():
        return json.loads(node.ctl("cluster_status", "--formatter", "json").stdout)["cluster_level"]
    wait_until(lambda: level() == wanted, f"level {wanted}")


def test_such_queues_outlast_an_upgrade_a_restore_and_an_import(box, tmp_path):
    before, after = tmp_path / "before", tmp_path / "after"
    api, conf = Api(box), f"node_tags.rack = one\nmanagement.tcp.port = {box.port('n1', 'http')}\n"
    with Node(box, conf, programs=release_build(OLD)).start() as node:
        await_level(node, RELEASE_LEVELS[OLD])
        node.ctl("set_global_parameter", "warren_hold_level", "true")
        fill(node)
        save(node, node.programs, before)
        node.stop()
        node.programs = build
        node.start().ctl("restore", before / "backup", "stream-2", "--overwrite")
        check(node, api)
        node.ctl("clear_global_parameter", "warren_hold_level")
        await_level(node)
        save(node, build, after)
        node.ctl("import_definitions", after / "export_definitions")
        check(node, api)
    with Node(box, conf).start() as node:
        await_level(node)
        assert f"{OFFSET} was removed" in node.ctl("import_definitions", before / "export_definitions").stderr
        fill(node)
        check(node, api)
        for folder in (before, after):
            assert f"{OFFSET} was removed" in node.ctl("restore", folder / "backup", "--overwrite").stderr
            check(node, api)
        api.expect(400, "PUT", "queues/%2F/new", {"durable": True, "arguments": QUEUES["quorum-1"]})
