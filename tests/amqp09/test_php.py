"""PHP's extension, which is built on rabbitmq-c. The expected output is what it prints with RabbitMQ 4.3."""
import subprocess
from pathlib import Path

import pytest

from lone_node import Node
from waiting import LIMIT_S

pytestmark = pytest.mark.long


def test_the_wait_for_the_confirms_of_unroutable_messages_ends(box):
    with Node(box) as node:
        script = Path(__file__).with_name("php_client.php")
        command = ["php", script, str(node.start().port), str(node.process.pid)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S)
        assert done.stdout == "ack 1\nreturn 312\nack 2\n", done.stderr
