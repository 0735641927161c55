"""python3 client.py send|receive CA_FILE URL...  (docs/applications/complete-client.md)"""
import itertools
import ssl
import sys
import time
import uuid
from typing import Any, Callable

import pika

QUEUE = "jobs"
ARGUMENTS = {"x-queue-type": "quorum", "x-deduplication-window": 300_000}


class Client:
    def __init__(self, ca_file: str, urls: list[str]) -> None:
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.urls = itertools.cycle(urls)
        self.connection: Any = None
        self.channel: Any = None

    def connect(self) -> None:
        parameters = pika.URLParameters(next(self.urls))
        parameters.ssl_options = pika.SSLOptions(self.tls)
        parameters.heartbeat = 10  # A host that loses power closes no socket.
        self.connection = pika.BlockingConnection(parameters)
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.channel.queue_declare(QUEUE, durable=True, arguments=ARGUMENTS)

    def close(self) -> None:
        try:
            if self.connection:
                self.connection.close()
        except pika.exceptions.AMQPError:
            pass  # It was lost already.
        self.connection = None

    def until_done(self, work: Callable[[], object]) -> None:
        while True:
            try:
                if not self.connection:
                    self.connect()
                work()
                return
            except Exception as error:
                print(f"trying the next host after {error!r}", file=sys.stderr)
                self.close()
                time.sleep(1)

    def send(self, text: str) -> None:
        """Returns once the message is safe. Every attempt has the same id, so the queue stores it once."""
        properties = pika.BasicProperties(delivery_mode=2, message_id=str(uuid.uuid4()))
        self.until_done(lambda: self.channel.basic_publish("", QUEUE, text, properties, mandatory=True))

    def receive(self) -> None:
        self.channel.basic_qos(prefetch_count=100)
        for delivery, _, body in self.channel.consume(QUEUE):
            try:
                print(body.decode(errors="replace"), flush=True)  # Do the work, and then acknowledge it.
            except Exception as error:  # Reconnecting would use up the messages' delivery limit.
                sys.exit(f"the work failed: {error!r}")
            self.channel.basic_ack(delivery.delivery_tag)
        raise RuntimeError("the broker cancelled the consumer")


if len(sys.argv) < 4 or sys.argv[1] not in ("send", "receive"):
    sys.exit(__doc__)
client = Client(sys.argv[2], sys.argv[3:])
if sys.argv[1] == "send":
    for line in sys.stdin:
        client.send(line.rstrip("\n"))
        print("confirmed", line.rstrip("\n"), flush=True)
    client.close()
else:
    client.until_done(client.receive)
