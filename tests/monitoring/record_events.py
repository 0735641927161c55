#!/usr/bin/env python3
"""Records rabbitmq_events.json from a RabbitMQ on 127.0.0.1 that has the plugins for events, tracing, MQTT,
STOMP and streams, and no other clients.

Run it after a change of tests/lib/event_scenario.py, and for a new version of RabbitMQ.
"""
import argparse
import json
import sys
import time
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
import event_scenario as scenario  # noqa: E402
from http_api import Api  # noqa: E402

SETTLE_S = 0.6  # Nothing tells that the last message of a step has arrived.


def record(listener, steps):
    time.sleep(SETTLE_S)
    listener.take()
    found = {}
    for step in steps:
        time.sleep(SETTLE_S)
        found[step] = [scenario.describe(message) for message in listener.take()]
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for kind, port in (("amqp", 5672), ("stream", 5552), ("http", 15672), ("mqtt", 1883), ("stomp", 61613)):
        parser.add_argument(f"--{kind}-port", type=int, default=port)
    options = vars(parser.parse_args())
    broker = SimpleNamespace(port=lambda _, kind: options[f"{kind}_port"])
    with scenario.Listener(broker, scenario.EVENTS) as listener:
        parts = {"events": record(listener, scenario.event_steps(broker)),
                 "protocols": record(listener, scenario.protocol_steps(broker))}
    Api(broker).expect(204, "PUT", "vhosts/%2F", {"tracing": True})
    with scenario.Listener(broker, scenario.TRACE) as listener:
        parts["traces"] = record(listener, scenario.trace_steps(broker))
    Api(broker).expect(204, "PUT", "vhosts/%2F", {"tracing": False})
    lines = []
    for part, steps in parts.items():
        rows = [f" {json.dumps(step)}: [" + ",".join(f"\n  {json.dumps(m, sort_keys=True)}"
                                                     for m in messages) + "]"
                for step, messages in steps.items()]
        lines.append(f'"{part}": {{\n' + ",\n".join(rows) + "}")
    scenario.RECORDING.write_text("{" + ",\n".join(lines) + "}\n")


if __name__ == "__main__":
    main()
