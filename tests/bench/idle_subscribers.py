#!/usr/bin/env python3
"""Measures the memory of idle MQTT subscribers, and how long all of them take to reconnect and subscribe."""
import argparse
import contextlib
import resource
import selectors
import socket
import struct
import sys
import time

from scratch import TOP

sys.path.insert(0, str(TOP / "tests" / "lib"))
from mqtt_raw import CONNECT, SUBSCRIBE, packet, text  # noqa: E402
from warren import Cluster  # noqa: E402

IN_FLIGHT = 100  # More would overflow a listener's backlog, and TCP would wait a second to try again.
WARM_UP = 100
ACCEPTED = b"\x20\x02\x00\x00"
SPARE_FILES = 100
SOURCE_ADDRESSES = 16
IP_BIND_ADDRESS_NO_PORT = 24


def memory(pid: int) -> int:
    with open(f"/proc/{pid}/status") as status:
        lines = [line for line in status if line.startswith(("RssAnon:", "RssShmem:"))]
    return sum(int(line.split()[1]) * 1024 for line in lines)


def connect_packet(number: int) -> bytes:
    """MQTT 3.1.1 with a clean session, a login and a keep alive of ten minutes."""
    fields = text("MQTT") + struct.pack(">BBH", 4, 0xC2, 600)
    return packet(CONNECT, fields + text(f"idle-{number}") + text("guest") + text("guest"))


def open_socket(port: int, number: int) -> socket.socket:
    """With one source address, the kernel's search for a free port would take longer than the broker."""
    client = socket.socket()
    client.settimeout(60)
    client.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
    client.bind((f"127.0.0.{number % SOURCE_ADDRESSES + 1}", 0))
    client.connect(("127.0.0.1", port))
    return client


def subscribe_all(port: int, numbers: range, qos: int) -> list[socket.socket]:
    """Each client subscribes to a topic of its own once it has been accepted."""
    done: list[socket.socket] = []
    granted = ACCEPTED + b"\x90\x03\x00\x01" + bytes([qos])
    waiting = list(reversed(numbers))
    with selectors.DefaultSelector() as selector:
        while len(done) < len(numbers):
            while waiting and len(selector.get_map()) < IN_FLIGHT:
                client = open_socket(port, waiting[-1])
                client.sendall(connect_packet(waiting[-1]))
                selector.register(client, selectors.EVENT_READ, (client, waiting.pop(), bytearray()))
            events = selector.select(60)
            if not events:
                raise SystemExit(f"the broker has stopped answering after {len(done)} subscribers")
            for key, _ in events:
                client, number, answers = key.data
                more = client.recv(len(granted))
                answers += more
                if not more or not granted.startswith(answers):
                    raise SystemExit(f"subscriber {number} was refused: {answers.hex(' ')}")
                if answers == ACCEPTED:
                    topic = text(f"devices/{number}/in")
                    client.sendall(packet(SUBSCRIBE, b"\0\1" + topic + bytes([qos]), 2))
                elif answers == granted:
                    selector.unregister(client)
                    done.append(client)
    return done


def drop(clients: list[socket.socket]) -> None:
    """Resets the connections, so that their ports are free at once."""
    for client in clients:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()


def measure(port: int, pid: int, count: int, qos: int) -> None:
    first = subscribe_all(port, range(count, count + WARM_UP), qos)  # They pay for what is made only once.
    time.sleep(1)
    before, began = memory(pid), time.monotonic()
    clients = subscribe_all(port, range(count), qos)
    print(f"{count:,} subscribers with QoS {qos} connected in {time.monotonic() - began:.2f} s")
    time.sleep(2)
    print(f"Memory for each: {(memory(pid) - before) / count:,.0f} bytes")
    began = time.monotonic()
    drop(clients)
    clients = subscribe_all(port, range(count), qos)
    print(f"All were cut off and had subscribed again after {time.monotonic() - began:.2f} s")
    drop(first + clients)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--subscribers", type=int, default=15000)
    parser.add_argument("--qos", type=int, choices=(0, 1), default=0)
    parser.add_argument("--broker", nargs=2, type=int, metavar=("PORT", "PID"),
                        help="a broker on this machine, instead of the first node of a new cluster of three")
    args = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if not 0 < args.subscribers <= most - WARM_UP - SPARE_FILES:
        parser.error(f"--subscribers must be at least 1, and fit the limit of {most} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with contextlib.ExitStack() as stack:
        if not args.broker:
            cluster = stack.enter_context(Cluster(3, env={"WARREN_PROTOCOLS": "mqtt", "WARREN_CONF": ""}))
            args.broker = cluster.port("n1", "mqtt"), cluster.pid("n1")
        measure(args.broker[0], args.broker[1], args.subscribers, args.qos)


if __name__ == "__main__":
    main()
