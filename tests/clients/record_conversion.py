#!/usr/bin/env python3
"""Records how a running RabbitMQ converts messages between its protocols, for test_conversion.py."""
import argparse
import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from conversion import observe  # noqa: E402

parser = argparse.ArgumentParser(description=__doc__)
for protocol, port in {"amqp": 5672, "stream": 5552, "mqtt": 1883, "stomp": 61613}.items():
    parser.add_argument(f"--{protocol}", type=int, default=port, metavar="PORT")
seen = observe(vars(parser.parse_args()), "/", "classic")
lines = [f"{json.dumps(case)}: {json.dumps(fields)}" for case, fields in seen.items()]
Path(__file__).with_name("conversion.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
