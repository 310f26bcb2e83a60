"""The same log produces the same bytes, in any store and with any grouping of entries."""

from __future__ import annotations

from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.partition import replica as module
from cluster.partition.replica import Replica
from cluster.primitives.table import new_machine
from cluster.state.errors import StoreFull
from cluster.storage.lmdb_store import LmdbStore
from tests.property.logs import Steps, logs
from tests.support.cases import examples
from tests.support.memory_store import MemoryStore
from tests.unit.state.helpers import START_MS, commands_entry, level_entry, noop_entry

if TYPE_CHECKING:
    from cluster.state.commands import Result
    from cluster.state.store import Store
    from cluster.storage.records import RaftLogEntry


def build_log(steps: Steps) -> list[RaftLogEntry]:
    """Entries of the batches; None becomes a no-op, a number raises the level."""
    log: list[RaftLogEntry] = []
    at_ms = START_MS
    for index, (batch, step_ms) in enumerate(steps, 1):
        at_ms += step_ms
        if batch is None:
            log.append(noop_entry(index))
        elif isinstance(batch, int):
            log.append(level_entry(index, batch))
        else:
            log.append(commands_entry(index, at_ms, *batch))
    return log


def replay(store: Store, log: list[RaftLogEntry], group: int) -> tuple[str, list[list[Result]]]:
    """Applies a log `group` entries at a time, and stores it; the digest and all results."""
    replica = Replica(store, new_machine())
    results = apply(replica, log, group)
    digest = replica.digest()
    replica.close()
    return digest, results


def apply(replica: Replica, log: list[RaftLogEntry], group: int) -> list[list[Result]]:
    results: list[list[Result]] = []
    while len(results) < len(log):
        start = len(results)
        results += replica.apply(log[start : start + group], log[-1].index)
        with replica.view():  # This makes rows of what the entries have left in memory.
            pass
    return results


@given(logs, st.integers(2, 40))
def test_grouping_into_transactions_does_not_matter(steps: Steps, group: int) -> None:
    log = build_log(steps)
    assert replay(MemoryStore(), log, group) == replay(MemoryStore(), log, 1)


@given(logs, st.integers(1, 5), st.integers(0, 4000))
def test_limit_of_unstored_changes_does_not_matter(steps: Steps, group: int, most: int) -> None:
    """Reaching the limit makes the replica store its changes."""
    log = build_log(steps)
    whole = replay(MemoryStore(), log, 1)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(module, "UNFLUSHED_BYTES_MAX", most)
        assert replay(MemoryStore(), log, group) == whole


@given(logs, st.integers(1, 5), st.data())
def test_time_of_storing_does_not_matter(steps: Steps, group: int, data: st.DataObject) -> None:
    log = build_log(steps)
    stored = data.draw(st.sets(st.integers(1, len(log))))
    store = MemoryStore()
    replica = Replica(store, new_machine())
    results: list[list[Result]] = []
    for start, end in pieces(stored, len(log)):
        results += apply(replica, log[start:end], group)
        replica.flush()
        assert replica.flushed_index == end
    assert (replica.digest(), results) == replay(MemoryStore(), log, 1)
    replica.abandon()
    assert Replica(store, new_machine()).digest() == replica.digest()


@given(logs, st.data())
def test_restarts_do_not_matter(steps: Steps, data: st.DataObject) -> None:
    log = build_log(steps)
    cuts = data.draw(st.sets(st.integers(1, len(log))))
    store = MemoryStore()
    results: list[list[Result]] = []
    for start, end in pieces(cuts, len(log)):
        results += replay(store, log[start:end], 3)[1]
    assert (Replica(store, new_machine()).digest(), results) == replay(MemoryStore(), log, 1)


@given(logs, st.integers(1, 5), st.data())
def test_crashes_do_not_matter(steps: Steps, group: int, data: st.DataObject) -> None:
    """Unstored entries are applied again, with the same results."""
    log = build_log(steps)
    digest, results = replay(MemoryStore(), log, 1)
    store = MemoryStore()
    replica = Replica(store, new_machine())
    last = ""
    crashes = data.draw(st.lists(st.tuples(st.integers(0, len(log)), st.booleans()), max_size=6))
    for until, is_stored in [*crashes, (len(log), False)]:
        start = replica.applied_index
        assert start == replica.flushed_index
        assert apply(replica, log[start:until], group) == results[start:until]
        if is_stored:
            replica.flush()
        last = replica.digest()
        replica.abandon()
        store.close()
        replica = Replica(store, new_machine())
    assert last == digest


@given(logs, st.integers(1, 5), st.integers(0, 4000), st.data())
def test_full_disks_do_not_matter(steps: Steps, group: int, most: int, data: st.DataObject) -> None:
    """Both when storing was due, and when the limit of unstored changes was reached."""
    log = build_log(steps)
    whole = replay(MemoryStore(), log, 1)
    full = data.draw(st.sets(st.integers(0, len(log) - 1)))
    store = MemoryStore()
    replica = Replica(store, new_machine())
    results: list[list[Result]] = []
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(module, "UNFLUSHED_BYTES_MAX", most)
        while len(results) < len(log):
            start = len(results)
            store.full = start in full
            if store.full and replica.flushed_index < start:
                with pytest.raises(StoreFull):
                    replica.flush()
            try:
                results += replica.apply(log[start : start + group], log[-1].index)
            except StoreFull:
                assert store.full
                assert replica.unflushed_bytes >= most
                store.full = False
                results += replica.apply(log[start : start + group], log[-1].index)
    assert (replica.digest(), results) == whole
    store.full = False
    replica.close()
    assert Replica(store, new_machine()).digest() == whole[0]


@settings(max_examples=examples(15))
@given(logs, st.integers(1, 10))
def test_lmdb_and_memory_hold_the_same(steps: Steps, group: int) -> None:
    log = build_log(steps)
    with TemporaryDirectory() as path:
        store = LmdbStore(path, boot_id="boot")
        assert replay(store, log, group) == replay(MemoryStore(), log, 1)
        store.close()
        reopened = LmdbStore(path, boot_id=None)
        replica = Replica(reopened, new_machine())
        assert replica.digest() == replay(MemoryStore(), log, 1)[0]
        replica.close()
        reopened.close()


def pieces(cuts: set[int], length: int) -> list[tuple[int, int]]:
    """The parts of a log, from where to where."""
    ends = [*sorted(cuts), length]
    return list(zip([0, *ends[:-1]], ends, strict=True))
