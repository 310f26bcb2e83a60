"""Damage in rows that nobody reads is found in the background."""

from random import Random

import pytest

from cluster.primitives.checking import checked_rows
from cluster.primitives.kv import keyspace
from cluster.repair.scrubbing import FIRST_WITHIN_S, PASS_EVERY_S, STEP_EVERY_S, Scrubber
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import Table
from tests.support.memory_store import MemoryStore
from tests.unit.node.compaction_kit import Keeper


@pytest.mark.parametrize("row", [0, 4095, 4096, 9999])
def test_a_pass_finds_any_damaged_row_and_stops_only_its_replica(row):
    keeper = Keeper()
    partitions, clock = keeper.node.partitions, keeper.cluster.clock
    running = {2}
    scrubbing = Scrubber(partitions, clock, Random(row), lambda node, _: node in running)

    def scrub(after_s):
        clock.advance(after_s)
        for _ in range(8):
            clock.advance(STEP_EVERY_S)
            scrubbing.tick()
        return [each.stop_reason for each in partitions.values() if each.stop_reason]

    keys = [b"%05d" % number for number in range(10_000)]
    for partition in partitions.values():
        partition.snapshots.is_kept = False
        with partition.replica.backing.write() as txn:
            txn.put_all(Table.LISTENS, [(key, seal(key, b"value")) for key in keys])
    assert not scrub(FIRST_WITHIN_S)
    with partitions[1].replica.backing.write() as txn:
        txn.put(Table.LISTENS, keys[row], b"damaged")
    assert not scrub(FIRST_WITHIN_S), "the next pass is not due"
    members = partitions[1].group.members
    members.peers = (2, 3)
    assert not scrub(PASS_EVERY_S), "another replica has stopped"
    running.add(3)
    (why,) = scrub(0)
    assert why.startswith(f"CorruptState: table LISTENS, key {keys[row]!r}")


def test_each_piece_of_a_long_key_is_checked():
    with MemoryStore().write() as txn:
        keyspace.put(txn, b"ns\0" + b"k" * 1000, keyspace.Record(1, 0, b"value"))
        assert len(list(checked_rows(txn))) == 2
        for table in (Table.KV, Table.LONG):
            for key, value in list(txn.scan(table, b"")):
                txn.put(table, key, value + b"x")
                with pytest.raises(CorruptState):
                    list(checked_rows(txn))
                txn.put(table, key, value)
