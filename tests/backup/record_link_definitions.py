#!/usr/bin/env python3
"""Makes definitions/rabbitmq-4.3-links.json: defines shovels and federation in a RabbitMQ, and exports them.

    tests/backup/record_link_definitions.py AMQP_PORT HTTP_PORT

The broker runs on 127.0.0.1 with the plugins for federation, shovels and management.
Every link stays inside it.
"""
import json
import pathlib
import sys
import types

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "lib"))
from federation import Site  # noqa: E402
from http_api import path  # noqa: E402

SAMPLE = pathlib.Path(__file__).parent / "definitions" / "rabbitmq-4.3-links.json"


def main(amqp_port, http_port):
    ports = {"amqp": amqp_port, "http": http_port}
    broker = types.SimpleNamespace(port=lambda _, kind: ports[kind])
    origin, edge = Site(broker, "origin"), Site(broker, "edge")
    edge.exchange("events")
    edge.queue("audit", "events", "order.#")
    edge.queue("jobs")
    edge.queue("outbox", max_length=1000)
    edge.upstream("plain", "amqp:///origin")
    edge.upstream(
        "tuned",
        [origin.uri() + "?heartbeat=10", origin.uri()],
        exchange="old-events",
        queue="old-jobs",
        prefetch_count=50,
        ack_mode="on-confirm",
        trust_user_id=True,
        max_hops=2,
        expires=3600000,
        message_ttl=60000,
        queue_type="quorum",
        resource_cleanup_mode="never",
        consumer_tag="edge",
        bind_nowait=False,
        channel_use_mode="single",
    )
    edge.put(
        path("parameters", "federation-upstream-set", "edge", "both"),
        {"value": [{"upstream": "plain"}, {"upstream": "tuned", "max-hops": 1}]},
    )
    edge.policy("^events$", "exchanges", "events", upstream_set="both")
    edge.policy("^jobs$", "queues", "jobs", upstream_pattern="^pl")
    edge.put(
        path("parameters", "shovel", "edge", "outbox"),
        {
            "value": {
                "src-uri": "amqp:///edge",
                "src-queue": "outbox",
                "dest-uri": origin.uri(),
                "dest-queue": "inbox",
                "ack-mode": "on-confirm",
                "src-prefetch-count": 100,
                "dest-add-forward-headers": True,
            }
        },
    )
    edge.await_links(3)
    SAMPLE.write_text(json.dumps(edge.api.get("definitions"), indent=1) + "\n")
    for site in (edge, origin):
        site.delete("vhosts", site.vhost)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
