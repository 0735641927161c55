"""The AMQP 1.0 message format (OASIS AMQP 1.0, parts 1 and 3), as far as stream tests need it.

A typed value is a pair such as ("ulong", 7). Plain Python values get the type that clients usually choose.
"""
import struct

FIXED = {
    "boolean": (0x56, "?"), "ubyte": (0x50, "B"), "ushort": (0x60, "H"), "uint": (0x70, "I"),
    "ulong": (0x80, "Q"), "byte": (0x51, "b"), "short": (0x61, "h"), "int": (0x71, "i"), "long": (0x81, "q"),
    "float": (0x72, "f"), "double": (0x82, "d"), "timestamp": (0x83, "q"), "char": (0x73, "I"),
    "uuid": (0x98, "16s"), "decimal32": (0x74, "4s"),
}
SHORT_FORMS = {0x52: ("uint", "B"), 0x53: ("ulong", "B"), 0x54: ("int", "b"), 0x55: ("long", "b")}
BY_CODE = {code: (name, layout) for name, (code, layout) in FIXED.items()} | SHORT_FORMS
CONSTANTS = {
    0x40: ("null", None), 0x41: ("boolean", True), 0x42: ("boolean", False), 0x43: ("uint", 0),
    0x44: ("ulong", 0), 0x45: ("list", []),
}
VARIABLE = {"binary": 0xA0, "string": 0xA1, "symbol": 0xA3}
SECTIONS = ("header", "delivery-annotations", "message-annotations", "properties", "application-properties",
            "data", "amqp-sequence", "amqp-value", "footer")
FIRST_SECTION = 0x70
PLAIN_TYPES = {type(None): "null", bool: "boolean", int: "long", float: "double", str: "string",
               bytes: "binary", list: "list", dict: "map"}


def encode(value):
    kind, value = value if isinstance(value, tuple) else (PLAIN_TYPES[type(value)], value)
    if kind == "null":
        return b"\x40"
    if kind == "raw":
        return value
    if kind in FIXED:
        code, layout = FIXED[kind]
        return struct.pack(">B" + layout, code, value)
    if kind in VARIABLE:
        data = value.encode() if isinstance(value, str) else value
        if len(data) < 256:
            return bytes([VARIABLE[kind], len(data)]) + data
        return struct.pack(">BI", VARIABLE[kind] + 0x10, len(data)) + data
    if kind == "array":
        items = [encode(item) for item in value]
        data = items[0][:1] + b"".join(item[1:] for item in items)
        return struct.pack(">BII", 0xF0, len(data) + 4, len(items)) + data
    items = [part for pair in value.items() for part in pair] if kind == "map" else value
    data = b"".join(map(encode, items))
    return struct.pack(">BII", 0xD1 if kind == "map" else 0xD0, len(data) + 4, len(items)) + data


def section(name, value):
    return bytes([0, 0x53, FIRST_SECTION + SECTIONS.index(name)]) + encode(value)


def message(body, header=None, annotations=None, properties=None, application_properties=None):
    """A message with one data section. `header` and `properties` are lists in field order."""
    symbols = annotations and {("symbol", key): value for key, value in annotations.items()}
    parts = (("header", header), ("message-annotations", symbols), ("properties", properties),
             ("application-properties", application_properties), ("data", body))
    return b"".join(section(name, value) for name, value in parts if value is not None)


def decode_at(data, at):
    """Returns (format code, type, value) and the position behind it. Compound values hold such triples."""
    code = data[at]
    at += 1
    if code in CONSTANTS:
        return (code, *CONSTANTS[code]), at
    if code in BY_CODE:
        name, layout = BY_CODE[code]
        return (code, name, struct.unpack_from(">" + layout, data, at)[0]), at + struct.calcsize(layout)
    width = 4 if code & 0x10 else 1
    size = int.from_bytes(data[at:at + width], "big")
    start, end = at + width, at + width + size
    for name, short_code in VARIABLE.items():
        if code & ~0x10 == short_code:
            return (code, name, bytes(data[start:end])), end
    name = {0xC0: "list", 0xC1: "map", 0xE0: "array"}[code & ~0x10]
    if name == "array":
        return (code, name, bytes(data[start:end])), end
    items, at = [], start + width
    while at < end:
        item, at = decode_at(data, at)
        items.append(item)
    return (code, name, items), end


def sections(data):
    """The sections of a message as (name, triple) pairs."""
    found, at = [], 0
    while at < len(data):
        assert data[at] == 0, f"no section at byte {at}"
        (_, _, descriptor), at = decode_at(data, at + 1)
        value, at = decode_at(data, at)
        found.append((SECTIONS[descriptor - FIRST_SECTION], value))
    return found


def body(data):
    return b"".join(value[2] for name, value in sections(data) if name == "data")


def show_value(triple):
    code, name, value = triple
    if name in ("list", "map"):
        return f"{name}/{code:02x}[{', '.join(map(show_value, value))}]"
    if isinstance(value, bytes) and len(value) > 60:
        return f"{name}/{code:02x}:{len(value)} bytes"
    return "null" if name == "null" else f"{name}/{code:02x}:{value!r}"


def show(data):
    """The whole message as text, with the format code of each value."""
    return " ".join(f"{name}={show_value(value)}" for name, value in sections(data))
