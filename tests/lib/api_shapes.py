"""The shape of an answer of the HTTP API: its status, and the path, types and fixed values of each field.

tests/http/api_shapes.txt has the shapes that RabbitMQ gives for api_scenario.py:

    GET queues/{v}/quorum 200
     consumer_details[].prefetch_count integer [3]
     memory integer

    GET queues/detailed 200 = GET queues

The rows of an array share one path, so a field has a list of the values that occur. A field without that list
is a measurement, or depends on the machine, and only its type is compared. `=` names an equal shape.
"""
import json
import re
from collections import namedtuple
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
RECORDING = TOP / "tests/http/api_shapes.txt"
TYPE_NAMES = {type(None): "null", bool: "boolean", int: "integer", float: "real", str: "string",
              list: "array", dict: "object"}

# Answers about the whole broker, whose values the scenario does not fix.
UNFIXED_ROUTES = re.compile(r"""GET\ (overview|cluster-name|version|nodes|auth/|feature-flags
    |global-parameters/internal|deprecated-features|definitions$|queues/quorum/|health/checks/p)""", re.X)
UNFIXED_FIELDS = re.compile(r"""(^|\.)(\w+_details\.(rate|avg|avg_rate|samples.*)|(peer_)?(host|port)|reason
    |\w+_version|product_name|original_cluster_name|explanation|password_hash|token\.value|connected_at|idle_since
    |(recv|send)_\w+|memory|reductions|\w+_ram|(members|online)\[\]|(open_files|readers)\..*
    |client_properties\.(version|platform|information)|(single_active_consumer_)?pid|first_timestamp
    |\w+_delayed_at    |disk_(reads|writes)|consumer_(capacity|utilisation))$""", re.X)
# Objects whose members are Erlang's own.
OPAQUE = re.compile(r"(garbage_collection|metrics_gc_queue_length|socket_opts)$")

Field = namedtuple("Field", "types values")  # Sets: of the names of types, and of values as JSON.
Shape = namedtuple("Shape", "status fields")


def leaves(value, generalise, path=""):
    """The path and value of every scalar and every empty container."""
    if OPAQUE.search(path):
        yield path, {}
    elif isinstance(value, dict) and value:
        for key, item in value.items():
            name = generalise(key).replace(" ", "_")
            yield from leaves(item, generalise, f"{path}.{name}" if path else name)
    elif isinstance(value, list) and value:
        for item in value:
            yield from leaves(item, generalise, f"{path}[]")
    else:
        yield path or ".", generalise(value) if isinstance(value, str) else value


def shape_of(request, answer, generalise):
    fields = {}
    body = leaves(answer.body, generalise) if not isinstance(answer.body, bytes) else []
    for path, value in body:
        is_fixed = not UNFIXED_ROUTES.match(request) and not UNFIXED_FIELDS.search(path)
        field = fields.setdefault(path, Field(set(), set()))
        field.types.add(TYPE_NAMES[type(value)])
        if is_fixed and value not in ([], {}, None):
            field.values.add(json.dumps(value))
    return Shape(answer.status, fields)


# ---- The recording ----

def save(shapes, version):
    lines = [f"# Recorded from RabbitMQ {version} by record_api_shapes.py. See tests/lib/api_shapes.py."]
    for request, shape in shapes.items():
        first = next(other for other in shapes if shapes[other].fields == shape.fields)
        is_repeated = first != request and len(shape.fields) > 2
        lines.append(f"{request} {shape.status}" + (f" = {first}" if is_repeated else ""))
        for path, field in [] if is_repeated else sorted(shape.fields.items()):
            values = f"[{','.join(sorted(field.values))}]" if field.values else ""
            lines.append(f" {path} {'|'.join(sorted(field.types))} {values}".rstrip())
    RECORDING.write_text("\n".join(lines) + "\n")


def load():
    shapes, fields = {}, {}
    for line in RECORDING.read_text().splitlines()[1:]:
        if line.startswith(" "):
            path, types, *values = line.split(maxsplit=2)
            values = json.loads(values[0]) if values else []
            fields[path] = Field(set(types.split("|")), set(map(json.dumps, values)))
        else:
            method, target, status, *same = line.split(maxsplit=4)
            fields = shapes[same[1]].fields if same else {}
            shapes[f"{method} {target}"] = Shape(int(status), fields)
    return shapes


# ---- Comparing ----

def documented(heading):
    """The (route, field) pairs of the table under this heading of the manual's page on the API."""
    section = (TOP / "docs/reference/http-api.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    rows = [line.split("|")[1:3] for line in section.splitlines() if line.startswith("| `")]
    return [(route, field) for routes, fields in rows for route in re.findall("`(.+?)`", routes)
            for field in re.findall("`(.+?)`", fields)]


def is_listed(pairs, request, path):
    """A route stands for all below it, and a field for its parts and its `_details`. `*` is any text."""
    segments = re.split("[/?]", request.split()[1])
    patterns = (field.replace("*", "[^.]*") for route, field in pairs if route in segments)
    return any(re.search(rf"(^|\.){pattern}(_details)?($|[.\[])", path) for pattern in patterns)


def types_at(shape, path):
    types = set(shape.fields[path].types) if path in shape.fields else set()
    start = "" if path == "." else path
    for other in shape.fields:
        if other.startswith(f"{start}[]"):
            types.add("array")
        elif other.startswith(f"{start}.") or (not start and other != "."):
            types.add("object")
    return types


def differences(recorded, shape):
    """Maps the path of each recorded field that `shape` lacks or has otherwise to a description."""
    if recorded.status != shape.status:
        return {"status": f"{shape.status}, not {recorded.status}"}
    found = {}
    for path, wanted in recorded.fields.items():
        types = types_at(shape, path)
        values = shape.fields[path].values if path in shape.fields else set()
        if not types:
            found[path] = "absent"
        elif not wanted.types <= types:
            found[path] = f"{'|'.join(sorted(types))}, not {'|'.join(sorted(wanted.types))}"
        elif not wanted.values <= values:
            found[path] = f"{' '.join(sorted(values))}, not {' '.join(sorted(wanted.values))}"
    return found
