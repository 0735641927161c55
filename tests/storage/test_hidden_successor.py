"""Damage hides whose log a node has, while the node's metadata has fallen back to the replica before."""
import shutil
import struct
import time
from pathlib import Path

import pytest
from reshaping import QUORUM, at, await_members, publish, read
from warren import Cluster

METADATA_GROUP, HARD_STATE, TOMBSTONE = 1, 4, 7
BLOCK, BATCH_HEADER, RECORD_HEADER = 4096, 32, 40


def queue_records(wal, wanted_kind):
    """The offset of each such record of a queue in a WAL file, with its batch's end (proto/record.h)."""
    batch = BLOCK
    while wal[batch:batch + 4] == b"BTCH":
        (total,) = struct.unpack_from("<I", wal, batch + 4)
        record, end = batch + BATCH_HEADER, batch + (total + BLOCK - 1) // BLOCK * BLOCK
        while record < batch + total:
            _, length, group, _, _, kind = struct.unpack_from("<IIQQQH", wal, record)
            if kind == wanted_kind and group != METADATA_GROUP:
                yield record, end
            record += (RECORD_HEADER + length + 7) // 8 * 8
        batch = end


def hard_states(wal):
    """The offset of each queue's hard state in a WAL file, and the replica that it names."""
    return [(record, struct.unpack_from("<QQ", wal, record + RECORD_HEADER)[1])
            for record, _ in queue_records(wal, HARD_STATE)]


def lose_what_follows_a_deletion(path):
    """Leaves a WAL file as a crash would, just after it has stored that a queue's log is deleted."""
    wal = path.read_bytes()
    end = next((end for _, end in queue_records(wal, TOMBSTONE)), len(wal))
    path.write_bytes(wal[:end].ljust(len(wal), b"\0"))


def fall_back(node, metadata):
    shutil.rmtree(node / "meta")
    shutil.copytree(metadata, node / "meta")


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


def start_n2_and_n3(c):
    for step, node in (("start", "n2"), ("start", "n3"), ("await", "n2"), ("await", "n3")):
        c.do(step, node)


@pytest.mark.parametrize("crashes_again", [False, True])
def test_a_replica_that_damage_hides_does_not_start_blank_after_the_metadata_fell_back(tmp_path,
                                                                                       crashes_again):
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
        fall_back(n3, tmp_path / "meta")
        hide_newest_replica(n3 / "wal")
        if crashes_again:
            before = set((n3 / "wal").iterdir())
            start_n2_and_n3(c)
            c.do("kill", "n3")
            c.do("kill", "n2")
            for path in set((n3 / "wal").iterdir()) - before:
                lose_what_follows_a_deletion(path)
            fall_back(n3, tmp_path / "meta")

        start_n2_and_n3(c)
        time.sleep(3)  # n3 must not help n2 to the lead meanwhile.
        c.do("start", "n1")
        c.do("await", "n1")
        publish(c, "n1", "q", [3])
        assert read(c, "n1", "q", 3, False) == list("0123")
