#!/usr/bin/env python3
"""Records rabbitmq_costs.json: the worst step of each operation, for each application, on three real nodes.

    python3 tests/applications/record_costs.py [ROW...]

Run it after a change of a row or a worker, and for a new version of RabbitMQ. It needs root.
"""
import json
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from test_operations import (  # noqa: E402
    FOR_OLD_CELERY,
    OPERATIONS,
    PLUGINS,
    RECORDING,
    VHOST,
    new_site,
    rolling_restart,
)

from commands import run  # noqa: E402
from default_applications import Applications, Target, compile_java_workers  # noqa: E402
from real_rabbitmq import NEUTRAL_HOME, RabbitMQ, rabbitmq_cluster  # noqa: E402

TOOLS = {"drain": "rabbitmq-upgrade", "revive": "rabbitmq-upgrade",
         "await_online_quorum_plus_one": "rabbitmq-upgrade", "rebalance": "rabbitmq-queues"}


class RabbitCluster:
    """The part of Cluster that the operations use."""
    root = NEUTRAL_HOME
    parameters = RabbitMQ.parameters

    def __init__(self, members):
        self.members = {f"n{number}": member for number, member in enumerate(members, 1)}
        self.nodes = len(members)

    def port(self, node, kind="amqp"):
        return self.members[node].port("n1", kind)

    def ctl(self, node, command, *words, check=True):
        """All commands run in the first node's home, so that they see each other's files."""
        first = self.members["n1"]
        return run(*first.wrap, TOOLS.get(command, "rabbitmqctl"), "-n", self.members[node].name, command,
                   *words, env=first.env)

    def json(self, node, *words):
        return json.loads(self.ctl(node, *words, "--formatter", "json"))

    def do(self, action, node):
        member = self.members[node]
        {"stop": member.stop, "start": member.start, "await": lambda: None}[action]()


def record(broker, operation, class_path, folder):
    """Unlike the test, it accepts that RabbitMQ loses results that were published without confirms."""
    site, worst, libraries = new_site(broker), {}, list(operation.libraries)
    if operation.steps is rolling_restart:
        libraries.remove("celery")  # It exits when the node of its classic queue stops.
    target = Target([broker], VHOST)
    with Applications(target, folder, class_path, operation.queue_type, libraries) as running:
        for costs in running.measure(operation.steps(site, running), running.await_new_results):
            worst = {name: paid.worst(worst.get(name, paid)) for name, paid in costs.items()}
    site.delete("vhosts", VHOST)
    return {name: asdict(paid) for name, paid in worst.items()}


def store(row, applications):
    stored = json.loads(RECORDING.read_text()) | {row: applications}
    rows = [f'"{name}": {{' + ",".join(f'\n  "{application}": {json.dumps(paid)}'
                                       for application, paid in stored[name].items()) + "}"
            for name in OPERATIONS if name in stored]
    RECORDING.write_text("{" + ",\n".join(rows) + "}\n")


def main(rows):
    with tempfile.TemporaryDirectory() as top, rabbitmq_cluster("4.3", 3, PLUGINS, FOR_OLD_CELERY) as first:
        class_path = compile_java_workers(Path(top))
        for row in rows or [name for name, operation in OPERATIONS.items() if not operation.like]:
            folder = Path(top, row)
            folder.mkdir()
            store(row, record(RabbitCluster(first.members), OPERATIONS[row], class_path, folder))
            print(f"recorded {row}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
