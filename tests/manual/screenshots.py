#!/usr/bin/env python3
"""Retakes the pictures of the console in docs/images, from a cluster with invented data."""
import json
import random
import sys
import tempfile
import time
from pathlib import Path

import pika
from pika.adapters.blocking_connection import BlockingChannel

TOP = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "tests" / "lib"))
from browser import Browser  # noqa: E402
from warren import Cluster  # noqa: E402

QUEUES = {
    "quorum": """billing.invoices billing.refunds emails.outbound inventory.reserve notifications.sms
                 orders orders.dead search.index shipping.labels shipping.tracking users.signup
                 webhooks.outbound""",
    "classic": "images.resize images.thumbnails reports.daily reports.monthly",
    "stream": "audit.log",
}
RETRY = {"x-message-ttl": 30000, "x-dead-letter-exchange": "amq.direct"}
FEATURES = {"orders.retry": RETRY, "webhooks.retry": RETRY, "notifications.push": {"x-max-length": 10000}}
BUSY = {"billing.invoices": 1, "emails.outbound": 2, "search.index": 5}
TRAFFIC_S = 65


def declare(channel: BlockingChannel) -> None:
    for kind, names in QUEUES.items():
        for name in names.split():
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
    for name, arguments in FEATURES.items():
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum", **arguments})
    channel.queue_bind("orders", "amq.topic", "order.*")


def run_traffic(channel: BlockingChannel) -> None:
    """The consumer of "orders" never acknowledges, so that doctor has a finding."""
    chance = random.Random(1)
    channel.basic_qos(prefetch_count=10)
    channel.basic_consume("orders", lambda *_: None, consumer_tag="worker-7")
    for name in BUSY:
        channel.basic_consume(name, lambda _, delivery, *rest: channel.basic_ack(delivery.delivery_tag))
    end, number = time.monotonic() + TRAFFIC_S, 4000
    while time.monotonic() < end:
        number += 1
        event = chance.choice(["created", "paid", "shipped"])
        customer = {"name": chance.choice(["Acme", "Globex", "Initech", "Hooli"]),
                    "city": chance.choice(["Lyon", "Oslo"])}
        body = json.dumps({"order": number, "customer": customer, "total": chance.randrange(20, 2000)})
        channel.basic_publish("amq.topic", f"order.{event}", body, pika.BasicProperties(delivery_mode=2))
        for name, count in BUSY.items():
            for _ in range(chance.randint(0, 2 * count)):
                channel.basic_publish("", name, "{}")
        channel.connection.sleep(0.1)


def take_pictures(page: Browser) -> None:
    def save(name: str) -> None:
        page.driver.save_screenshot(str(TOP / "docs" / "images" / name))

    page.resize(1366, 768)
    page.click("1 min")
    page.see("Published")
    time.sleep(1)  # The charts are drawn on a canvas, which has no text to wait for.
    save("console.png")
    page.open("queues")
    page.see("webhooks.retry")
    save("console-queues.png")
    page.driver.get(f"{page.origin}/#/queues/%2F/orders?search=newest&body=Oslo&field=customer.name")
    page.see("Oslo", "td")
    page.driver.execute_script("document.querySelector('.search').closest('.card').scrollIntoView()")
    page.find("(//td/button)[7]").click()
    save("console-messages.png")
    page.open("policies")
    page.click("Add policy")
    page.fill(name="short", pattern="^orders$")
    page.add_entry("Definition", "max-length", "100")
    page.resize(1366, 860)
    page.confirm()
    page.find("//dialog").screenshot(str(TOP / "docs" / "images" / "console-plan.png"))


def main() -> None:
    zones = {"WARREN_ZONES": "eu-west-1a eu-west-1b eu-west-1c"}
    conf = "warren.doctor.window = 20000\n"
    with Cluster(3, conf, env=zones) as cluster, tempfile.TemporaryDirectory() as downloads:
        page = Browser(cluster.port("n1", "http"), downloads)
        try:
            page.log_in()
            with pika.BlockingConnection(cluster.parameters("n1")) as connection:
                channel = connection.channel()
                declare(channel)
                run_traffic(channel)
                take_pictures(page)
        finally:
            page.driver.quit()


if __name__ == "__main__":
    main()
