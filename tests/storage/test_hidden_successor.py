"""Damage hides whose log a node has, while the node's metadata has fallen back to the replica before."""
import shutil
import struct
from pathlib import Path

from reshaping import QUORUM, at, await_members, publish, read
from waiting import wait_until
from warren import Cluster, log_phrase

METADATA_GROUP, HARD_STATE = 1, 4
BLOCK, BATCH_HEADER, RECORD_HEADER = 4096, 32, 40


def hard_states(wal):
    """The offset of each queue's hard state in a WAL file, with the replica that it names (proto/record.h)."""
    batch = BLOCK
    while wal[batch:batch + 4] == b"BTCH":
        (total,) = struct.unpack_from("<I", wal, batch + 4)
        record = batch + BATCH_HEADER
        while record < batch + total:
            _, length, group, _, _, kind = struct.unpack_from("<IIQQQH", wal, record)
            if kind == HARD_STATE and group != METADATA_GROUP:
                yield record, struct.unpack_from("<QQ", wal, record + RECORD_HEADER)[1]
            record += (RECORD_HEADER + length + 7) // 8 * 8
        batch += (total + BLOCK - 1) // BLOCK * BLOCK


def hide_newest_replica(folder):
    found = [(replica, path, offset) for path in folder.iterdir() if path.is_file()
             for offset, replica in hard_states(path.read_bytes())]
    replicas = {replica for replica, _, _ in found}
    assert len(replicas) == 2
    for replica, path, offset in found:
        if replica == max(replicas):
            with open(path, "r+b") as wal:
                wal.seek(offset + RECORD_HEADER)
                wal.write(b"damaged!")


def test_a_replica_that_damage_hides_does_not_start_blank_after_the_metadata_fell_back(tmp_path):
    with Cluster(3) as c:
        n3 = Path(c.root, "n3")
        c.declare("n1", "q", QUORUM)
        publish(c, "n1", "q", [0])
        c.do("stop", "n3")
        shutil.copytree(n3 / "meta", tmp_path / "meta")
        c.do("start", "n3")
        c.do("await", "n3")
        c.ctl("n1", "delete_member", "q", at("n3"))
        c.ctl("n1", "add_member", "q", at("n3"))
        await_members(c, "q", ["n1", "n2", "n3"])

        c.do("stop", "n2")
        publish(c, "n1", "q", [1, 2])  # Only n1 and the new replica on n3 have these.
        c.do("kill", "n3")
        c.do("kill", "n1")
        shutil.rmtree(n3 / "meta")
        shutil.copytree(tmp_path / "meta", n3 / "meta")
        hide_newest_replica(n3 / "wal")

        for step, node in (("start", "n2"), ("start", "n3"), ("await", "n2"), ("await", "n3")):
            c.do(step, node)
        reported = log_phrase("nothing is left of this node's replica in a damaged store")
        wait_until(lambda: reported in c.do("logs", "n3").stdout or c.leader("n2", "q"),
                   "n3 to report its loss, or to help n2 to the lead")
        c.do("start", "n1")
        c.do("await", "n1")
        publish(c, "n1", "q", [3])
        assert read(c, "n1", "q", 3, False) == list("0123")
