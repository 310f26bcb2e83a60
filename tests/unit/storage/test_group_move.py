"""A group's entries are written again at the end of the log."""

from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest

from cluster.storage.records import ENTRY, HardState
from cluster.storage.wal import Wal
from tests.support.memory_files import Crash, MemoryStorage, Operation
from tests.unit.storage.wal_kit import SMALL, append, extend, reopened, state, sync

NO_TAIL = replace(SMALL, tail_bytes=0)


def held_log():
    """Group 2 has entries of two terms in the oldest segment, and group 1 needs only the newest."""
    storage = MemoryStorage()
    wal = Wal.open(storage, NO_TAIL)
    group = wal.group(2)
    append(group, 4, nbytes=100)
    append(group, 4, term=3, nbytes=100)
    group.set_hard_state(HardState(3, 1, 7))
    sync(wal)
    extend(wal, 4)
    wal.group(1).compact(wal.group(1).last_index)
    sync(wal)
    assert not wal.plan_release()
    return storage, wal, group


@pytest.mark.parametrize("base", [0, 2, 4, 7])
def test_old_segments_are_released_again_and_again(base):
    storage, wal, group = held_log()
    entries, hard_state = state(wal)[2]
    for _ in range(2):
        assert group.move_to_end(base)
        assert not wal.plan_release(), "the new copy is not durable"
        sync(wal)
        assert wal.plan_release()
        wal.release()
        assert wal.bytes_in_use <= 2 * SMALL.segment_bytes
        assert state(wal)[2] == (entries[base:], hard_state)
        assert group.durable_index == 8
        extend(wal, 4)
        wal.group(1).compact(wal.group(1).last_index)
        sync(wal)
    wal.close()
    assert reopened(storage)[2] == (entries[base:], hard_state)


@pytest.mark.parametrize("operations", range(8))
@pytest.mark.parametrize("mode", Crash)
def test_a_crash_loses_no_entry(operations, mode):
    storage, wal, group = held_log()
    before = state(wal)[2]
    append(wal.group(1), 2, nbytes=300)  # The open batch has room for only some of them.
    assert group.move_to_end(0)
    storage.fail(Operation.ANY, after=operations)
    with suppress(OSError):
        sync(wal)
    storage.crash(Random(operations), mode)
    assert reopened(storage)[2] == before


def test_more_than_a_batch_stays_where_it_is():
    _, wal, group = held_log()
    room = group.move_bytes_max - ENTRY.size
    append(group, 1, term=3, nbytes=room)
    sync(wal)
    assert not group.move_to_end(7)
    assert not wal.has_unwritten
    assert group.move_to_end(8)
    append(group, 1, term=3, nbytes=room + 1)
    sync(wal)
    assert not group.move_to_end(9)
