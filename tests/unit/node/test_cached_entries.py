"""A node's memory does not fill with log entries that it applied long ago."""

from cluster.upkeep.retention import CACHED_S
from tests.unit.node.compaction_kit import Keeper


def cached(log):
    return [each.index for each in log._entries._tail]


def pass_period(keeper):
    keeper.cluster.clock.advance(CACHED_S)
    keeper.look()


def test_old_entries_leave_memory_and_are_read_from_the_log():
    keeper = Keeper(1)
    log = keeper.node.wal.group(0)
    keeper.look()
    keeper.write(64 << 10, 0)
    keeper.tick()
    old = log.entries(1, log.last_index + 1)
    pass_period(keeper)
    assert old[-1].index in cached(log)

    keeper.write(8 << 10, 0)
    pass_period(keeper)
    assert cached(log) == list(range(len(old) + 1, log.last_index + 1)) != []
    assert log.entries(1, log.last_index + 1)[: len(old)] == old

    pass_period(keeper)
    assert (cached(log), log._entries._tail_bytes) == ([], 0)


def test_entries_stay_until_they_are_applied_and_durable():
    keeper = Keeper(1)
    log = keeper.node.wal.group(0)
    keeper.write(64 << 10, 0)
    keeper.tick()
    last = log.last_index
    log.note_applied(last - 2)
    log.evict_old()
    log.evict_old()
    assert cached(log) == [last - 1, last]

    log.truncate_from(last)
    log.append(last, log.last_term + 1, b"not synced")
    log.note_applied(last)
    log.evict_old()
    assert cached(log) == [last]
