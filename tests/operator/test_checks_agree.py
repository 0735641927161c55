"""--check-config, --check-host and warrenctl see what a start of the service sees."""
import subprocess
from pathlib import Path

import pytest

from certificates import Identity
from lone_node import Node
from warren import build

CHECKS = ["--check-config", "--check-host"]


def test_checks_and_tools_read_the_variables_of_the_service(box):
    with Node(box, "cluster_name = $(SITE)\n") as node:
        node.data += " elsewhere"
        variables = Path(node.directory, "warren.env")
        variables.write_text(f'SITE=north\nWARREN_DATA_DIR="{node.data}"\n')
        assert f"'{node.data}'  # {variables}, line 2" in node.run("--check-config").stdout
        assert f"its data in {node.data}" in node.run("--check-host").stdout
        node.start()
        status = subprocess.check_output([f"{build}/warrenctl", "cluster_status"], text=True,
                                         env={"WARREN_CONFIG_FILE": node.conf})
        assert "north" in status


@pytest.mark.parametrize("check", CHECKS)
def test_the_certificate_of_another_host_fails_if_the_node_has_peers(box, tmp_path, check):
    conf = Identity(tmp_path, "ca").issue("node", hosts=["host2"]).options("warren.cluster.tls")
    alone = Node(box, conf).run(check)
    assert alone.returncode == 0 and "not valid for this node's host name localhost" in alone.stderr
    conf += "".join(f"cluster_formation.classic_config.nodes.{i} = warren@host{i}\n" for i in (1, 2))
    conf += "warren.cluster_secret = s3cret\n"
    wrong = Node(box, conf, name="warren@host1").run(check)
    assert wrong.returncode == 78 and "not valid for this node's host name host1" in wrong.stderr
    right = Node(box, conf, name="warren@host2").run(check)
    assert (right.returncode, right.stderr) == (0, "")


@pytest.mark.parametrize("check", CHECKS)
def test_a_check_warns_of_a_foreign_authority_and_a_near_expiry(box, tmp_path, check):
    conf = Identity(tmp_path, "ca").issue("node", valid_days=3).options("warren.cluster.tls")
    done = Node(box, f"{conf}warren.cluster.tls.cacertfile = {Identity(tmp_path, 'other').cert}\n").run(check)
    assert "will refuse the certificate" in done.stderr and "expires on" in done.stderr


@pytest.mark.parametrize("check", CHECKS)
def test_definitions_that_stop_the_start_fail_the_check(box, tmp_path, check):
    (tmp_path / "d.json").write_text("{")
    node = Node(box, f"load_definitions = {tmp_path}/d.json\n")
    for done in (node.run(), node.run(check)):
        assert done.returncode == 78 and "cannot load the definitions" in done.stderr
