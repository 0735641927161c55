#!/usr/bin/env python3
"""Measures a shovel between two quorum queues of a running broker, which may be Warren or RabbitMQ.

    tests/bench/shovel.py --nodes 5672:15672 5673:15673 5674:15674 --kill 'deploy/local-cluster kill {name}'

It fills one queue and prints the rate at which a shovel empties it into the other. With --kill it then kills
the node that runs a shovel, and prints how long no message arrived. The node is not started again.
"""
import argparse
import os
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "lib"))
from http_api import Api, path  # noqa: E402
from shovels import ShovelSite  # noqa: E402
from waiting import wait_until  # noqa: E402
from warren import Cluster, Consumer, Publisher, build  # noqa: E402


class Broker:
    """The part of Cluster that ShovelSite uses. Its nodes are n1, n2 and so on."""

    def __init__(self, nodes):
        self.ports = {f"n{i}": dict(zip(("amqp", "http"), map(int, node.split(":"))))
                      for i, node in enumerate(nodes, 1)}

    def port(self, node, kind="amqp"):
        return self.ports[node][kind]

    parameters = Cluster.parameters


def start_shovel(site, options):
    uri = site.uri() if options.sockets else site.local
    site.shovel("bench", src_uri=uri, src_queue="in", dest_uri=uri, dest_queue="out",
                src_protocol=options.protocol,
                dest_protocol=options.protocol, src_prefetch_count=options.prefetch, reconnect_delay=1)


def measure_rate(site, options):
    """The clock runs from the first look that finds messages in the destination."""
    subprocess.run([os.path.join(build, "warren-perf"), "-h", site.uri(), "-u", "in", "-p", "-y", "0", "-c",
                    "1000",
                    "-f", "persistent", "-s", str(options.size), "-C", str(options.messages)],
                   check=True, stdout=subprocess.DEVNULL)
    start_shovel(site, options)
    with site.connect() as connection:
        channel = connection.channel()

        def arrived():
            return channel.queue_declare("out", passive=True).method.message_count

        first = wait_until(arrived, "the first message", step_s=0.005)
        started = time.monotonic()
        wait_until(lambda: arrived() >= options.messages, "all messages", limit_s=3600, step_s=0.02)
        rate = (options.messages - first) / (time.monotonic() - started)
        channel.queue_purge("out")
    print(f"{rate:,.0f} messages/s of {options.size} bytes")


def measure_resume(site, options):
    owner = site.await_shovel("bench")["node"]
    survivor = next(node for node in site.broker.ports
                    if Api(site.broker, node).get("overview")["node"] != owner)
    site.api = Api(site.broker, survivor)
    publisher, consumer = Publisher(site, survivor, "in", rate=200), Consumer(site, survivor, "out")
    for client in (publisher, consumer):
        client.start()
        client.await_ready()
    wait_until(lambda: len(consumer.got) > 200, "messages")
    subprocess.run(options.kill.format(name=owner.split("@")[0]), shell=True, check=True)
    killed_at, mark = time.monotonic(), publisher.next
    wait_until(lambda: any(n >= mark for _, n, _ in consumer.got[-2000:]), "a later message", 600,
               step_s=0.005)
    print(f"{time.monotonic() - killed_at:.2f} s from the death of {owner} until a later message has arrived")
    publisher.stop()
    consumer.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", nargs="+", default=["5672:15672"], metavar="AMQP:HTTP",
                        help="the ports of each node on 127.0.0.1")
    parser.add_argument("--messages", type=int, default=500000)
    parser.add_argument("--size", type=int, default=100)
    parser.add_argument("--prefetch", type=int, default=1000)
    parser.add_argument("--protocol", choices=["amqp091", "local"], default="amqp091")
    parser.add_argument("--sockets", action="store_true", help="connect both ends to the first node by TCP")
    parser.add_argument("--kill", metavar="COMMAND",
                        help="kills the node {name}, which is its name before the @")
    options = parser.parse_args()
    site = ShovelSite(Broker(options.nodes), "shovel-bench")
    try:
        site.queue("in")
        site.queue("out")
        measure_rate(site, options)
        if options.kill:
            measure_resume(site, options)
    finally:
        site.api.request("DELETE", path("vhosts", site.vhost))


if __name__ == "__main__":
    main()
