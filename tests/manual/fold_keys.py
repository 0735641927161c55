#!/usr/bin/python3
"""Joins the rows of `warren --config-reference` that say the same, for `make config-reference`."""
import itertools
import re
import sys


def named(keys):
    """Returns the segments that all keys begin with, and the list of their endings."""
    prefix = keys[0][:keys[0].rfind(".") + 1]
    while not all(key.startswith(prefix) for key in keys):
        prefix = prefix[:prefix.rfind(".", 0, -1) + 1]
    return prefix, ", ".join(f"`{key.removeprefix(prefix)}`" for key in keys)


def explained_elsewhere(row, known):
    """Says where the manual describes this key already, or returns None."""
    key, *cells = row
    if cells[-1] == "As the key without a name.":
        return "As the keys without a name"
    if key.startswith("warren.shovels."):
        return "The [keys](shovels.md#keys) of the [static shovel](shovels.md#static-shovels) NAME"
    if known.get(key.partition(".")[2]) == cells:
        return "As for [client connections](#client-connections)"
    return None


def as_range(value):
    value = re.sub(r"^a number from (\d+), or infinity$", r"\1 to `infinity`", value)
    return re.sub(r"^a number from (?=\d+ to )", "", value)


def fold_settings(rows, known):
    def group_of(row):
        owner = row[0].partition(".NAME.")[0] if ".NAME." in row[0] else None
        return explained_elsewhere(row, known), owner

    for (explanation, _), group in itertools.groupby(rows, group_of):
        members = list(group)
        if explanation and len(members) > 1:
            prefix, names = named([key for key, *_ in members])
            yield [f"`{prefix}*`", "", "", f"{explanation}: {names}."]
        else:
            for key, value, *cells in members:
                yield [f"`{key}`", as_range(value), *cells]


def fold_refusals(rows):
    by_reason = {}
    for key, *cells in rows:
        by_reason.setdefault(tuple(cells), []).append(f"`{key}`")
    return [[", ".join(keys), *cells] for cells, keys in by_reason.items()]


def parse(lines):
    return [[key, *(cell.strip() for cell in cells.split("|"))]
            for key, cells in re.findall(r"^\| `(.*?)` \|(.*)\|$", lines, re.M)]


def main():
    reference = sys.stdin.read()
    connections = reference.split("### Client connections\n")[1].split("\n#")[0]
    known = {key: cells for key, *cells in parse(connections)}

    def fold(table):
        rows = parse(table[0])
        folded = fold_refusals(rows) if len(rows[0]) == 3 else fold_settings(rows, known)
        return "".join("|" + "".join(f" {cell} |" if cell else " |" for cell in row) + "\n" for row in folded)

    sys.stdout.write(re.sub(r"(?:^\| `.*\n)+", fold, reference, flags=re.M))


if __name__ == "__main__":
    main()
