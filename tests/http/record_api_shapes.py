#!/usr/bin/env python3
"""Records api_shapes.txt from three RabbitMQ nodes on 127.0.0.1 with the plugins for streams and management.

Run it after a change of tests/lib/api_scenario.py, and for a new version of RabbitMQ.
"""
import argparse
import sys
import time
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
import api_shapes  # noqa: E402
from api_scenario import READS, Scenario  # noqa: E402

STATISTICS_S = 20  # RabbitMQ publishes its statistics every five seconds, and in two steps.


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for kind, port in (("amqp", 5672), ("stream", 5552), ("http", 15672)):
        parser.add_argument(f"--{kind}-port", type=int, default=port)
    parser.add_argument("--login", default="guest:guest", help="of an administrator")
    options = vars(parser.parse_args())
    broker = SimpleNamespace(port=lambda _, kind: options[f"{kind}_port"])
    with Scenario(broker, login=options["login"]) as scenario:
        time.sleep(STATISTICS_S)
        answers = {f"GET {target}": scenario.read(scenario.api, target) for target in READS}
    shapes = {request: api_shapes.shape_of(request, answer, scenario.generalise)
              for request, answer in (answers | scenario.changes).items()}
    api_shapes.save(shapes, answers["GET overview"].body["rabbitmq_version"])


if __name__ == "__main__":
    main()
