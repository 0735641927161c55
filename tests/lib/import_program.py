"""Runs warren-import, and writes backlogs of any size in RabbitMQ's formats."""
import hashlib
import json
import string
import struct
import subprocess

from warren import build

SLOTS = 4096


def run_import(*args, code=0, wrap=()):
    """Returns the report."""
    done = subprocess.run([*wrap, f"{build}/warren-import", "--formatter", "json", *args],
                          capture_output=True, text=True)
    assert done.returncode == code, done.stderr
    return json.loads(done.stdout)


def kinds(entries):
    return {entry["kind"] for entry in entries}


def hashed(name):
    number, text = int(hashlib.md5(name.encode()).hexdigest(), 16), ""
    while number:
        number, digit = divmod(number, 36)
        text = (string.digits + string.ascii_uppercase)[digit] + text
    return text


def queue_folder(node, name):
    return node / "msg_stores/vhosts" / hashed("/") / "queues" / hashed(f"queue/{name}")


def binary(data):
    return b"m" + struct.pack(">I", len(data)) + data


def write_backlog(node, queue, count, size, expires_at=0):
    """Fills an empty queue of "/" with messages in the shared store, as a crash would leave them."""
    folder = queue_folder(node, queue)
    folder.mkdir(exist_ok=True)
    store = folder.parents[1] / "msg_store_persistent"
    (store / "clean.dot").unlink(missing_ok=True)
    term = (b"\x83h\4w\2mcw\x08mc_amqplh\6w\7contenta<w\4none" + binary(b"\x10\0\2") +
            b"w\4nonel\0\0\0\1" + binary(bytes(size)) +
            b"jt\0\0\0\3w\1x" + binary(b"") + b"w\2rkl\0\0\0\1" + binary(b"key") + b"jw\2idm\0\0\0\x10")
    length, slot_end = struct.pack(">Q", len(term) + 32), struct.pack(">IQ", size, int(expires_at * 1e6))
    for number, first in enumerate(range(0, count, SLOTS)):
        ids = [b"%016d" % sequence for sequence in range(first, min(count, first + SLOTS))]
        (store / f"{1000 + number}.rdq").write_bytes(b"".join(length + i + term + i + b"\xff" for i in ids))
        (folder / f"{number}.qi").write_bytes(struct.pack(">5sQQ43x", b"RCQI\2", first, first + SLOTS) +
                                              b"".join(b"\1\1\0\1" + i + slot_end for i in ids))


def term(value):
    if isinstance(value, tuple):
        return bytes([104, len(value)]) + b"".join(map(term, value))
    if isinstance(value, list):
        return struct.pack(">BI", 108, len(value)) + b"".join(map(term, value)) + bytes([106])
    if isinstance(value, int):
        return struct.pack("<BBBQ", 110, 8, 0, value)
    if isinstance(value, str):
        return bytes([119, len(value)]) + value.encode()
    return struct.pack(">BI", 109, len(value)) + value


def add_record(volume, table, *record):
    item = bytes([131]) + term(record)
    with open(volume / f"mnesia/rabbit@localhost/rabbit_{table}.DCD", "ab") as file:
        file.write(struct.pack(">I4s", len(item), b"bWLA") + item)


def add_queue(volume, vhost, name, arguments, policy="undefined"):
    add_record(volume, "durable_queue", "amqqueue", ("resource", vhost, "queue", name), "true", "false",
               "none", arguments, *["none"] * 4, policy, *["none"] * 8, "rabbit_classic_queue", "none")
