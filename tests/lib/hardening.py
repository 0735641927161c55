"""Which protections a program was built with, as far as its file shows."""
import re

from commands import run

MARKS = {
    "PIE": r"FLAGS_1.*\bPIE\b",
    "RELRO": r"GNU_RELRO",
    "immediate binding": r"FLAGS.*\b(BIND_)?NOW\b",
    "a stack that cannot be executed": r"GNU_STACK.* RW ",
    "stack protector": r"__stack_chk_fail",
    "fortified functions": r"__v?s?n?f?printf_chk",
}


def missing_protections(program):
    text = run("readelf", "--wide", "--program-headers", "--dynamic", "--dyn-syms", program)
    return [name for name, mark in MARKS.items() if not re.search(mark, text)]
