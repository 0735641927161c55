# SPDX-License-Identifier: Apache-2.0
"""Generated values of every AMQP 0-9-1 field type, as (letter, value) for amqp_raw, and their JSON form."""

import base64
import math
import struct
import sys

INTEGERS = {"b": (-2**7, 2**7), "B": (0, 2**8), "s": (-2**15, 2**15), "u": (0, 2**16), "I": (-2**31, 2**31),
            "i": (0, 2**32), "l": (-2**63, 2**63), "T": (0, 2**64)}
DOUBLES = [sys.float_info.max, -sys.float_info.max, 5e-324, 0.1 + 0.2, 0.1, -0.0, 1.0, 1e15, 2.0**53 + 2,
           math.nan, math.inf, -math.inf]
TEXTS = [b"", b"plain", "gr\u00fc\u00df \U0001f407".encode(), b"a\0b", b"\xff\xfe", b"\xed\xa0\x80",
         b'"', b'\\"\n', b"0.10000000000000001"]
# Each edge once, so that no seed has to be lucky.
EDGES = ([(letter, n) for letter, (low, high) in INTEGERS.items() for n in (low, high - 1)] +
         [("d", d) for d in DOUBLES] + [(letter, text) for letter in "Sx" for text in TEXTS] +
         [("f", 0.5), ("f", math.nan), ("D", (2, 12345)), ("D", (255, 2**32 - 1)), ("V", None), ("t", False),
          ("A", [("I", 1), ("I", 2)]), ("A", []), ("F", []), ("F", [(b"k", ("I", 1)), (b"k", ("I", 2))])])


def value(rng, depth=0):
    letter = rng.choice("bBsuIilTtfdDSxV" + "AAFF" * (depth < 3))
    if letter in INTEGERS:
        return letter, rng.randrange(*INTEGERS[letter])
    if letter in "fd":
        [number] = struct.unpack(letter, rng.randbytes(struct.calcsize(letter)))
        return letter, number
    if letter in "Sx":
        return letter, rng.choice([rng.randbytes(rng.randrange(20)), rng.choice(TEXTS)])
    if letter == "A":
        return letter, [value(rng, depth + 1) for _ in range(rng.randrange(4))]
    if letter == "F":
        return letter, table(rng, depth + 1)
    others = {"t": rng.random() < 0.5, "D": (rng.randrange(12), rng.randrange(2**32)), "V": None}
    return letter, others[letter]


def table(rng, depth=0):
    """A list of (key, value)."""
    keys = rng.sample([b"a", b"b", b"long key", b"", b"\xc3\xa4", b"n\0ul", b"\x80"], rng.randrange(4))
    return [(key, rng.choice(EDGES) if rng.random() < 0.3 else value(rng, depth)) for key in keys]


def shown_bytes(raw):
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return base64.b64encode(raw).decode()


def shown_table(entries):
    """What the HTTP API and a definitions file show, as docs/reference/definitions.md describes it."""
    return {base64.b64encode(key).decode() if b"\0" in key else shown_bytes(key): shown(item)
            for key, item in reversed(entries)}


def shown(item):
    letter, content = item
    if letter in "fd" and not math.isfinite(content):
        return "NaN" if math.isnan(content) else "Infinity" if content > 0 else "-Infinity"
    if letter == "D":
        scale, digits = content
        return float(f"{digits - 2**32 * (digits >= 2**31)}e-{scale}")
    if letter == "T" and content >= 2**63:
        return str(content)
    convert = {"S": shown_bytes, "x": shown_bytes, "F": shown_table,
               "A": lambda items: list(map(shown, items))}
    return convert[letter](content) if letter in convert else content
