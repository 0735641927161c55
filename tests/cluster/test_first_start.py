"""A new cluster has every feature as soon as its first node says that it has started."""
import subprocess

from lone_node import Node
from sandbox import CC
from warren import top


def test_a_feature_of_the_newest_level_works_directly_after_the_first_start_on_a_slow_disk(box, tmp_path):
    library = tmp_path / "slow_sync.so"
    subprocess.run([*CC, "-shared", "-fPIC", "-D_GNU_SOURCE", "-DDELAY_US=200000", "-o", library,
                    f"{top}/tests/bench/slow_sync.c"], check=True)
    env = {"LD_PRELOAD": str(library)}
    with Node(box, env=env).start() as node:
        node.ctl("set_quota", '{"max-bytes": 1000000}')
