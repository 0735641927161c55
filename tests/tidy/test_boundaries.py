"""The rules of `make tidy` on queue types and engines fail on each kind of violation, and on nothing else."""
import shutil
import subprocess
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parents[2]
TYPES = "nothing outside node/queue names a queue type"
ENGINES = "nothing outside consensus/ names an engine's functions"

# A file, its content, the rule that it breaks, and what the rule says about it.
VIOLATIONS = [
    ("node/mgmt/constant.c", "int a = QUEUE_CLASSIC;", TYPES, "names QUEUE_CLASSIC"),
    ("node/mgmt/name.c", 'int f(void) { return strcmp(type, "quorum"); }', TYPES, 'names "quorum"'),
    ("node/http/module.c", 'char *a = "http://x", *b = "rabbit_stream_queue";', TYPES,
     'names "rabbit_stream_queue"'),
    ("node/broker/traits.c", "void *a = &quorum_traits;", TYPES, "names quorum_traits"),
    ("node/mgmt/call.c", "void f(void) { stream_transfer(); }", TYPES, "names stream_transfer"),
    ("node/server/folder.c", '#include "node/queue/stream/stream_copy.h"', TYPES,
     "includes node/queue/stream/stream_copy.h"),
    ("node/mgmt/machine.c", '#include "node/queue/fifo/queue_fsm.h"', TYPES,
     "includes node/queue/fifo/queue_fsm.h"),
    ("node/protocol/stream/other_type.c", "int a = QUEUE_QUORUM;", TYPES, "names QUEUE_QUORUM"),
    ("node/mgmt/engine_header.c", '#include "consensus/raft/raft.h"', ENGINES,
     "includes consensus/raft/raft.h"),
    ("node/queue/engine_table.c", "void *a = &solo_ops;", ENGINES, "names solo_ops"),
    ("metastore/engine_call.c", "void f(void) { raft_campaign(); }", ENGINES, "names raft_campaign"),
]
ALLOWED = [
    ("node/mgmt/prose.c", '// QUEUE_STREAM, "quorum" and raft_campaign\nchar *a = "not a quorum queue";'),
    ("node/protocol/stream/own_type.c", "int f(void) { stream_publish(); return QUEUE_STREAM; }"),
    ("node/queue/inside.c", "int a = QUEUE_CLASSIC;"),
]


@pytest.fixture(scope="module")
def findings(tmp_path_factory):
    """What each failed rule says about a tree with the real types and engines and the files above."""
    tree = tmp_path_factory.mktemp("tree")
    for folder in ("node/queue", "consensus"):
        shutil.copytree(TOP / folder, tree / folder)
    for path, content, *_ in VIOLATIONS + ALLOWED:
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        (tree / path).write_text(content + "\n")
    done = subprocess.run([TOP / "tests/tidy/test_tidy", tree], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, "")
    found, rule = {}, None
    for line in done.stdout.splitlines():
        if line.startswith("not ok"):
            rule = line.split(" - ", 1)[1]
        elif line.startswith("#"):
            found.setdefault(rule, set()).add(line[1:].strip())
    return found


@pytest.mark.parametrize("rule", [TYPES, ENGINES])
def test_a_rule_reports_exactly_its_violations(findings, rule):
    expected = {f"{path}: {finding}" for path, _, broken, finding in VIOLATIONS if broken == rule}
    assert findings.get(rule) == expected
