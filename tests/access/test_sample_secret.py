"""A cluster secret that anybody can look up is accepted, but never in silence."""
import json
import re
from pathlib import Path

from lone_node import Node
from warren import top

WARNING = "a published sample"


def test_every_secret_in_the_manual_and_the_sample_files_gets_a_warning(box):
    files = [*Path(top, "docs").rglob("*.md"), *Path(top, "deploy").rglob("*.conf"),
             Path(top, "docker-compose.yaml")]
    samples = re.findall(r"(?:cluster_secret(?:_accepted)? = |CLUSTER_SECRET:-)([\w-]+)",
                         "".join(file.read_text() for file in files))
    assert samples
    for sample in samples:
        for key in ("warren.cluster_secret", "warren.cluster_secret_accepted"):
            done = Node(box, f"warren.cluster_secret = s3cret\n{key} = {sample}\n").run("--check-config")
            assert done.returncode == 0 and f"{key} is {WARNING}" in done.stderr
            assert sample not in done.stderr


def test_the_node_starts_and_both_its_log_and_doctor_warn(box):
    with Node(box, env={"WARREN_CLUSTER_SECRET": "a-long-random-string"}).start() as node:
        assert WARNING in node.log()
        report = json.loads(node.ctl("doctor", "--formatter", "json", check=False).stdout)
        assert [f["severity"] for f in report["findings"] if f["check"] == "sample_secret"] == ["warning"]
