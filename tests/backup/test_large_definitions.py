"""Definitions of 100,000 objects, and exports of a topology that changes meanwhile."""
import json
import threading

import pytest

from http_api import Api
from large_topology import large_definitions
from turns import longest_turn, now_ms
from waiting import wait_until
from warren import Cluster

LIMIT_S = 600
SECTIONS = ("users", "permissions", "exchanges", "queues", "bindings")


def by_warrenctl(cluster, path):
    cluster.ctl("n1", "import_definitions", path, timeout=LIMIT_S)


def over_http(cluster, path):
    Api(cluster, timeout_s=LIMIT_S).expect(204, "POST", "definitions", path.read_bytes())


def at_start(cluster, path):
    cluster.do("stop", "n1")
    with open(f"{cluster.root}/n1.conf", "a") as conf:
        conf.write(f"load_definitions = {path}\n")
    cluster.do("start", "n1")
    wait_until(lambda: "were imported" in cluster.do("logs", "n1").stdout, "the import", LIMIT_S, 0.5)


@pytest.mark.alone
@pytest.mark.timeout(2 * LIMIT_S)
@pytest.mark.parametrize("load", [by_warrenctl, over_http, at_start])
def test_a_file_of_100000_objects_loads(tmp_path, load):
    definitions = large_definitions(20000, 80000)
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps(definitions, indent=2))
    with Cluster(1, "vm_memory_high_watermark.absolute = 300MB\n") as cluster:
        since_ms = now_ms()
        load(cluster, path)
        exported = json.loads(cluster.ctl("n1", "export_definitions", "-").stdout)
        print("the longest turn:", longest_turn(cluster, since_ms))
    assert [len(exported[key]) for key in SECTIONS] == [len(definitions[key]) for key in SECTIONS]


def test_an_export_has_everything_that_it_names_while_objects_are_created(single):
    api = Api(single)
    api.expect(204, "POST", "definitions", large_definitions(500, 10000))
    is_done = threading.Event()

    def create():
        for i in range(1000):
            if is_done.is_set():
                return
            api.put(f"queues/%2F/new{i}", {"durable": True, "arguments": {"x-queue-type": "classic"}})
            api.expect(201, "POST", f"bindings/%2F/e/x49/q/new{i}", {"routing_key": "k"})

    creator = threading.Thread(target=create)
    creator.start()
    try:
        exports = [api.get("definitions") for _ in range(5)]
    finally:
        is_done.set()
        creator.join()
    for export in exports:
        queues = [queue["name"] for queue in export["queues"]]
        assert len(set(queues)) == len(queues) >= 500
        assert {binding["destination"] for binding in export["bindings"]} <= set(queues)
