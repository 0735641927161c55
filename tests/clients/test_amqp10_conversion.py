"""Messages between AMQP 1.0 and AMQP 0-9-1 arrive as they do through RabbitMQ 4.3.

To record again, run this file with the AMQP port of a RabbitMQ node and an empty virtual host.
"""
import sys
from pathlib import Path

import pika

import amqp10
from amqp10_client import Client, split
from waiting import wait_until

RECORDED = Path(__file__).with_name("amqp10_conversion.txt")
UUID = ("uuid", bytes(range(16)))
VALUES = {"text": "t", "flag": True, "int": ("int", -5), "uint": ("uint", 7), "binary": b"\xff", "null": None}
PROPERTIES = ["id", b"guest", "/queues/to", "subject", "/queues/a%20b", "correlation",
              ("symbol", "text/plain"), ("symbol", "gzip"), ("timestamp", 4102444800000),
              ("timestamp", 1700000000123), "group", ("uint", 3), "reply-group"]
NEW = {
    "every property": amqp10.message(b"body", [True, ("ubyte", 3), ("uint", 600000)], {"x-note": "n"},
                                     PROPERTIES, VALUES),
    "no header": amqp10.message(b"body"),
    "typed ids": amqp10.message(b"body", [False], properties=[UUID, None, None, None, None, ("ulong", 9)]),
    "a value": amqp10.section("header", [True]) + amqp10.section("amqp-value", "text"),
}
OLD = {
    "every property": pika.BasicProperties(
        "text/plain", "gzip", {"flag": True, "list": [1], "number": 5, "text": "t", "x-note": "n"}, 2, 3,
        "correlation", "a b", "600000", "id", 1700000000, "type", "guest", "app"),
    "no property": pika.BasicProperties(),
}


def observe(port, vhost):
    lines = []
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, vhost)) as old, \
            Client(port).open(f"vhost:{vhost}").begin() as new:
        channel = old.channel()
        channel.queue_declare("converted", durable=True, arguments={"x-queue-type": "classic"})
        sender = new.sender("/queues/converted")
        for name, message in NEW.items():
            assert new.publish(sender, message).name == "accepted"
            method, properties, body = channel.basic_get("converted", auto_ack=True)
            fields = {key: value for key, value in vars(properties).items() if value is not None}
            fields["headers"] = sorted(fields.get("headers", {}).items())
            lines.append(f"to 0-9-1, {name}: {method.routing_key} {sorted(fields.items())} {body}")
        new.flow(new.receiver("/queues/converted"), 0, len(OLD))
        for name, properties in OLD.items():
            channel.basic_publish("", "converted", b"body", properties)
            header, annotations, bare = split(new.receive().message)
            lines.append(f"to 1.0, {name}: {header} {sorted(annotations.items())} {amqp10.show(bare)}")
    return lines


def test_conversion_matches_the_recording(single):
    wait_until(lambda: single.json("n1", "cluster_status")["cluster_level"] >= 4, "level 4")
    assert observe(single.port("n1"), "/") == RECORDED.read_text().splitlines()


if __name__ == "__main__":
    RECORDED.write_text("\n".join(observe(int(sys.argv[1]), sys.argv[2])) + "\n")
