#!/usr/bin/env python3
"""Records what the filter expressions of test_amqp10_filters.py select in a running RabbitMQ."""
import argparse
import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from filter_cases import observe  # noqa: E402

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--amqp", type=int, default=5672, metavar="PORT")
seen = observe(parser.parse_args().amqp)
lines = [f"{json.dumps(case)}: {json.dumps(result)}" for case, result in seen.items()]
Path(__file__).with_name("filters.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
