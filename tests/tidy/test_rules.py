"""The rules of `make tidy` about protocols fail on a violation."""
import shutil
import subprocess
from pathlib import Path

import pytest

import sandbox

TOP = Path(sandbox.TOP)


def complaints(tree, files):
    """Runs the rules on a tree that has only these files."""
    (tree / "tests/tidy").mkdir(parents=True)
    shutil.copy(TOP / "tests/tidy/test_tidy", tree / "tests/tidy")
    for name, text in files.items():
        path = tree / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"// SPDX-License-Identifier: Apache-2.0\n#pragma once\n{text}\n")
        with open(path.parent / "README.md", "a") as readme:
            print(path.stem, file=readme)
    done = subprocess.run([tree / "tests/tidy/test_tidy"], capture_output=True, text=True)
    found = [line.lstrip("# ") for line in done.stdout.splitlines() if line.startswith("#")]
    assert (done.returncode, done.stderr) == (bool(found), "")
    return found


@pytest.mark.parametrize("name, header, is_allowed", [
    ("node/session/new.c", "proto/amqp09/content.h", False),
    ("node/queue/fifo/new.c", "proto/amqp10/value.h", False),
    ("node/mgmt/new.h", "proto/stream/frame.h", False),
    ("node/protocol/stream/new.c", "proto/amqp09/method.h", False),
    ("node/server/new.c", "node/protocol/stream/server.h", False),
    ("node/protocol/amqp09/new.c", "node/protocol/stream/server.h", False),
    ("node/protocol/amqp09/new.c", "proto/amqp09/content.h", True),
    ("node/protocol/stream/verbs/new.c", "node/protocol/stream/server.h", True),
    ("node/message/new.c", "proto/amqp10/value.h", True),
    ("node/migrate/new.c", "proto/amqp09/content.h", True),
    ("node/broker/new.c", "proto/amqp09/table.h", True),
])
def test_who_may_include_a_codec_or_a_protocol(tmp_path, name, header, is_allowed):
    found = complaints(tmp_path, {name: f'#include "{header}"'})
    assert found == ([] if is_allowed else [f"{name}: includes {header}"])


def test_a_header_cannot_pass_a_codec_on(tmp_path):
    files = {"node/message/leak.h": '#include "proto/amqp09/content.h"',
             "node/session/new.c": '#include "node/message/leak.h"'}
    assert complaints(tmp_path, files) == ["node/session/new.c: includes proto/amqp09/content.h"]


@pytest.mark.parametrize("name", ["node/protocol/amqp09/new.c", "node/http/new.c"])
def test_a_front_end_may_not_look_up_a_user(tmp_path, name):
    found = complaints(tmp_path, {name: "broker_user_find(b, name, &user);"})
    assert found == [f"{name}: names broker_user_find"]
