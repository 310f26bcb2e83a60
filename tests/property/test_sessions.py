"""The responses of a session do not depend on when it was reloaded from the store."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.state import sessions as module
from cluster.state.commands import BELOW_FLOOR, CONSUMED, Result
from cluster.state.sessions import SessionTable
from cluster.state.store import Table
from flo.wire.status import Reason
from tests.support.cases import examples
from tests.support.memory_store import MemoryStore

RESULTS_MAX, BYTES_MAX = 3, 8
small = st.tuples(st.just(0), st.integers(0, 9))
consumed = st.integers(0, 6).map(lambda count: (0, CONSUMED, ((1, b"x" * count, 0, 0, 1),)))
floors = st.sampled_from([1, 1, 1, 1, 2, 3, 4, 6, 9])
commands = st.tuples(st.integers(1, 10), floors, small | consumed)
"""Sequence, floor, and the result if it runs."""
entries = st.lists(st.lists(commands, max_size=5), max_size=10)


def run(
    sessions: SessionTable, store: MemoryStore, index: int, entry: list[tuple[int, int, Result]]
) -> list[Result | None]:
    """The responses; None for what has run."""
    with store.write() as txn:
        sessions.begin(txn, index, 1)
        if index == 1:
            assert sessions.open(7) == (0, 1)
        answers: list[Result | None] = []
        for sequence, floor, result in entry:
            answers.append(sessions.admit(1, sequence, floor))
            if answers[-1] is None:
                sessions.keep(1, sequence, result)
        sessions.end()
        sessions.finish(txn)
    return answers


def loaded(store: MemoryStore) -> SessionTable:
    sessions = SessionTable(results_max=RESULTS_MAX)
    with store.read() as txn:
        sessions.load(txn, 1)
    return sessions


@settings(max_examples=examples(300))
@given(entries)
def test_a_restart_changes_no_answer_and_no_limit(
    log: list[list[tuple[int, int, Result]]],
) -> None:
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(module, "RESULTS_BYTES_MAX", BYTES_MAX)
        going_on, restarted = MemoryStore(), MemoryStore()
        first, second = (SessionTable(results_max=RESULTS_MAX) for _ in range(2))
        for index, entry in enumerate(log, 1):
            assert run(first, going_on, index, entry) == run(second, restarted, index, entry)
            second = loaded(restarted)
            assert going_on.dump() == restarted.dump()


@settings(max_examples=examples(300))
@given(entries)
def test_stored_results_are_those_that_may_be_repeated(
    log: list[list[tuple[int, int, Result]]],
) -> None:
    """All results of a row are kept if any of them may be requested, otherwise none."""
    store, sessions = MemoryStore(), SessionTable(results_max=RESULTS_MAX)
    kept: dict[int, Result] = {}
    rows: list[list[int]] = []
    floor = 0
    for index, entry in enumerate(log, 1):
        ran: list[int] = []
        for (sequence, asked_floor, result), answer in zip(
            entry, run(sessions, store, index, entry), strict=True
        ):
            floor = max(floor, asked_floor)
            if sequence < floor:
                assert answer == (BELOW_FLOOR,)
            elif sequence in kept:
                assert answer == kept[sequence]
            elif answer is None:
                kept[sequence] = result
                ran.append(sequence)
            else:
                assert answer == (Reason.TOO_MANY_PROPOSALS,)
        rows = [row for row in [*rows, ran] if row and max(row) >= floor]
        with store.read() as txn:
            assert len(list(txn.scan(Table.RESULTS, b""))) == len(rows)
