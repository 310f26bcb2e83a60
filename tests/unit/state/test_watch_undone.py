"""What a caller that waits for one key is told after a restore or a rollback."""

import pytest

from cluster.primitives.kv.queries import wait_get
from cluster.primitives.kv.watch import WatchCursor, watch
from cluster.primitives.kv.watch_sets import watch_set
from cluster.primitives.view import ReadView
from cluster.state.commands import EMPTY
from cluster.state.machine import skip_numbers
from cluster.state.recent import ChangeBuffer
from cluster.state.renumbering import RENUMBER_ENTRY, VERSIONS_APART, first_version
from cluster.storage.records import RENUMBER_KIND, RaftLogEntry
from tests.unit.state.helpers import NAMESPACE, START_MS, Bench, delete, put

KEY = b"key"
HISTORIES = {
    "older again": ([put(KEY, b"old")], [put(KEY, b"new")], b"old"),
    "missing again": ([], [put(KEY, b"new")], None),
    "exists again": ([put(KEY, b"old")], [delete(KEY)], b"old"),
}
"""The commands that stay, those that are undone, and the value afterwards."""


def restore(bench, now_us=START_MS * 1000):
    version = first_version(bench.replica.recent.last, START_MS, now_us)
    with bench.damage() as txn:
        skip_numbers(txn, VERSIONS_APART, version=version)
    bench.restart()


def roll_back(bench, now_us=START_MS * 1000):
    data = bytes([RENUMBER_KIND]) + RENUMBER_ENTRY.pack(now_us, 1 << 40)
    entry = RaftLogEntry(bench.replica.applied_index + 1, 1, data)
    bench.replica.apply([entry], entry.index)


def bench_with(*commands):
    bench = Bench()
    bench.rise()
    bench.run(*commands, put(b"other", b""))
    return bench


def read(bench, query, *args):
    replica = bench.replica
    with replica.view() as (txn, stamp_ms):
        view = ReadView(txn, stamp_ms, None, level=replica.level, recent=replica.recent)
        return query(view, (NAMESPACE, *args))


def alone(bench, revision):
    """The values that a watch at this revision gets."""
    result = read(bench, watch, KEY, True, 1000, False, *WatchCursor(revision, revision, 0, None))
    if result[0] == EMPTY:
        return []
    assert not result[1], "a single key is never `compacted`"
    return [value for _, _, value in result[4]]


def in_a_set(bench, revision):
    member = (1, KEY, True, False, False, *WatchCursor(revision, revision, 0, None))
    result = read(bench, watch_set, revision, 0, 1, revision, 1000, (), (member,))
    return [] if result[0] == EMPTY else [value for each in result[4] for _, _, value in each[4]]


@pytest.mark.parametrize("ask", [alone, in_a_set])
@pytest.mark.parametrize("undo", [restore, roll_back])
@pytest.mark.parametrize("history", HISTORIES)
def test_a_watch_gets_the_state_that_has_returned_once(history, undo, ask):
    kept, undone, value = HISTORIES[history]
    seen, bench = bench_with(*kept, put(b"other", b""), *undone).replica.recent, bench_with(*kept)
    undo(bench)
    assert ask(bench, seen.last) == [value]
    assert ask(bench, bench.replica.recent.last) == []


@pytest.mark.parametrize("undo", [restore, roll_back])
def test_also_if_the_same_state_returns_a_second_later_again(undo):
    first, second = bench_with(put(KEY, b"old")), bench_with(put(KEY, b"old"))
    undo(first)
    undo(second, (START_MS + 1000) * 1000)
    assert alone(second, first.one(put(KEY, b"new"))[1]) == [b"old"]


def test_a_watch_at_the_keys_own_version_keeps_waiting():
    """`If-None-Match` and `Last-Event-ID` name that version, however old it is."""
    bench = bench_with(put(KEY, b"old"))
    restore(bench)
    assert alone(bench, bench.get(KEY).version) == []


def test_forgotten_deletions_alone_repeat_no_value():
    bench = bench_with(put(KEY, b"old"))
    seen = bench.replica.recent.last
    bench.run(delete(b"other"))
    bench.replica.recent.gone = ChangeBuffer(revision=bench.replica.recent.last)
    assert alone(bench, seen) == []


def test_a_get_that_waits_for_a_change_takes_a_lower_version():
    """The node that forwards the call keeps its version while the partition returns."""
    bench = bench_with(put(KEY, b"old"))
    version = bench.get(KEY).version
    roll_back(bench)
    assert read(bench, wait_get, KEY, True, version + 5) == (0, version, b"old")
    assert read(bench, wait_get, KEY, True, version) == (EMPTY,)
