"""Options for the nodes of one test, which only a build with AddressSanitizer reads."""
import os

SMALL_QUARANTINE = "quarantine_size_mb=8"  # By default, 256 MB of freed memory are held back.


def asan_environment(options):
    return {"ASAN_OPTIONS": f"{os.environ.get('ASAN_OPTIONS', '')}:{options}"}
