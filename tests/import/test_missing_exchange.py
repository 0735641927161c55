# SPDX-License-Identifier: Apache-2.0
"""RabbitMQ can have a topic permission without its exchange, and Warren cannot."""
import struct
import subprocess
from pathlib import Path

from rabbitmq_volume import unpack
from warren import build


def term(value):
    if isinstance(value, tuple):
        return bytes([104, len(value)]) + b"".join(map(term, value))
    if isinstance(value, str):
        return bytes([119, len(value)]) + value.encode()
    return struct.pack(">BI", 109, len(value)) + value


def test_one_whose_exchange_is_missing_is_left_out_only_on_request(tmp_path):
    key = ("topic_permission_key", ("user_vhost", b"admin", b"/"), b"not-declared")
    item = bytes([131]) + term(("topic_permission", key, ("permission", "undefined", b"^a", b"^a")))
    with open(unpack("3.13.7", tmp_path) / "mnesia/rabbit@localhost/rabbit_topic_permission.DCD", "ab") as f:
        f.write(struct.pack(">I4s", len(item), b"bWLA") + item)
    command = [Path(build, "warren-import"), tmp_path, "-"]
    refused = subprocess.run(command, capture_output=True)
    assert refused.returncode == 69 and b"exchange 'not-declared'" in refused.stderr
    accepted = subprocess.run([*command, "--accept", "topic-permissions"], capture_output=True)
    assert accepted.returncode == 0 and b"not-declared" in accepted.stderr
    assert b"not-declared" not in accepted.stdout
