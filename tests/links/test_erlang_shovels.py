"""Static shovels in advanced.config."""
import json
from pathlib import Path

import pytest

from lone_node import Node
from waiting import LIMIT_S, wait_until


def with_shovel(node, source):
    shovel = '{s, [{source, [' + source + ']}, {destination, [{uris, ["amqp://"]}]}]}'
    Path(node.directory, "advanced.config").write_text("[{rabbitmq_shovel, [{shovels, [" + shovel + "]}]}].")
    return node


def await_states(node, *states):
    def listed():
        return json.loads(node.ctl("shovel_status", "--formatter", "json").stdout)
    wait_until(lambda: [row["state"] for row in listed()] == list(states), f"shovels that are {states}",
               details=lambda: str(listed()))


def test_a_message_passes_through_shovels_of_every_form(box):
    with Node(box) as node:
        terms = Path(__file__).with_name("static_shovels.config").read_text()
        Path(node.directory, "advanced.config").write_text(terms.replace("PORT", str(node.port)))
        checked = node.run("--check-config")
        assert (checked.returncode, checked.stderr) == (0, "") and "guest:guest" not in checked.stdout
        await_states(node.start(), "running", "running", "running")
        with node.connect() as connection:
            channel = connection.channel()
            channel.basic_publish("in", "any", b"m")
            _, got, body = next(channel.consume("out", inactivity_timeout=LIMIT_S))
        assert (body, got.delivery_mode, got.app_id, got.headers["hops"]) == (b"m", 2, "mover", 3)
        assert "first\tquorum\n" in node.ctl("list_queues", "name", "type").stdout
        dynamic = {"src-uri": "amqp://", "dest-uri": "amqp://",
                   "src-declarations": [{"method": "queue.declare"}]}
        done = node.ctl("set_parameter", "shovel", "d", json.dumps(dynamic), check=False)
        assert "only a static" in done.stderr


def test_a_transient_queue_that_exists_is_used_as_it_is(box):
    with Node(box, "deprecated_features.permit.transient_nonexcl_queues = true\n") as node:
        Path(node.directory, "enabled_plugins").write_text("[].\n%% Disabled: rabbitmq_shovel\n")
        with_shovel(node, """{uris, ["amqp://"]}, {declarations, [{'queue.declare', [{queue, <<"q">>}]}]}""")
        with node.start().connect() as connection:
            connection.channel().queue_declare("q")
        node.ctl("enable", "rabbitmq_shovel")
        await_states(node, "running")


@pytest.mark.parametrize("source, warning", [
    ('{uris, [{encrypted, <<"hush">>}]}', "left out, because 'uris' is encrypted"),
    ("{uris, []}", "left out, because 'uris'"),
    ("uris", "'source' is not a list of pairs"),
    ('{uris, ["amqp://"]}, {uris, ["amqp://"]}', "given twice"),
    ("{delete_after, 5}", "only for dynamic shovels"),
    ("{declarations, [{'queue.declare', [{[], 1}]}]}", "left out, because 'declarations'"),
    ('{uris, ["amqp://"]}, {queue, <<"q">>}, {prefech, 1}', "'prefech' has no effect"),
    ('{uris, ["http://ann:hush@localhost"]}, {queue, <<"q">>}', "not valid: 'src-uri' is refused"),
    ('{uris, ["amqp://"]}, {queue, <<>>}', "'src-queue' or 'src-exchange' is required"),
    ("""{uris, ["amqp://"]}, {declarations, ['tx.select']}""", "the method 'tx.select'"),
    ("""{uris, ["amqp://"]}, {declarations, [{'queue.declare', [{durable, 1}]}]}""", "'durable' is not"),
])
def test_a_shovel_that_cannot_be_applied_gets_a_warning(box, source, warning):
    done = with_shovel(Node(box), source).run("--check-config")
    assert done.returncode == 0 and warning in done.stderr and "advanced.config, line 1" in done.stderr
    assert "hush" not in done.stdout + done.stderr


def test_a_node_starts_with_a_shovel_that_is_not_valid_and_lists_it(box):
    with with_shovel(Node(box), "{prefetch_count, many}").start() as node:
        await_states(node, "terminated")


def test_the_keys_of_warren_win_over_a_shovel_of_the_same_name(box):
    keys = "".join(f"warren.shovels.s.{line}\n"
                   for line in ("src-uri = amqp://", "dest-uri = amqp://", "src-queue = own"))
    done = with_shovel(Node(box, keys), '{uris, ["amqp://"]}, {queue, <<"q">>}').run("--check-config")
    assert "is defined already" in done.stderr and "src-queue = own" in done.stdout
