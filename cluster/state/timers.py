"""Timers of the state machine: rows in order of time, which run by the applied time.

A TIMERS row is `at_ms (8 bytes, big endian) + kind (1 byte) + what -> nothing`. Each kind has a
handler, which gets `what`. A primitive keeps its own rows about what is due, and moves or deletes
the timer when they change. Since times are in the log entries, timers run at the same place on all
replicas.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.state.context import BaseStateMachineContext
    from cluster.state.store import ReadTransaction, WriteTransaction

TimerHandler: TypeAlias = "Callable[..., None]"
"""Runs a due timer; called with the context and the timer's payload (`what`)."""

TIMERS_PER_ENTRY: Final = 256
"""Timers that one log entry runs, so that its cost is limited; the next entries continue."""

SOON: Final = b"a"
SOON_MS: Final = 20
"""A command that sets a timer due within this many milliseconds may ask the leader for a precise
wakeup, so that the timer does not wait for the next tick; see `cluster.partition.alarm`."""

OPENING: Final = b"\x00o"
"""The signal from the state machine to the leader that a timer will soon make data available to
blocked requests. The leader then sets an event loop timer for that moment."""
OPENING_MS: Final = 2000
"""A timer that will unblock a request gets an exact event loop timer only if it is due within this
time. For later timers the regular tick suffices, as it is late by at most 1% of this time."""
_OPENINGS_MAX: Final = 1024

NEVER_MS: Final = 2**64 - 1
_TIME_BYTES: Final = 8
_KINDS: Final = [bytes((kind,)) for kind in range(256)]


class Timers:
    """The TIMERS table, with a lower bound of its earliest time, so that most entries need no
    scan."""

    __slots__ = ("_earliest_ms", "_to_run", "openings")

    def __init__(self) -> None:
        self._earliest_ms = NEVER_MS
        self._to_run: set[bytes] = set()
        """Timers due in this entry that have not run yet; their rows are deleted already."""
        self.openings: dict[tuple[int, bytes], int] = {}
        """The number of blocked calls that timers will wake, by due time and wait key (such as a
        queue's name). It is not replicated state; `cluster.partition.alarm` consumes it."""

    @property
    def earliest_ms(self) -> int:
        """No timer is due before this time, unix milliseconds."""
        return self._earliest_ms

    def load(self, txn: ReadTransaction) -> None:
        """Reloads the earliest time from the store."""
        self._earliest_ms = NEVER_MS
        for key, _ in txn.scan(Table.TIMERS, b""):
            self._earliest_ms = _time_of(key)
            break

    def add(self, txn: WriteTransaction, at_ms: int, kind: int, what: bytes) -> None:
        """Adds a timer: the first entry with time `at_ms` or later calls the handler of `kind` with
        `what`.

        Adding the same time, kind and `what` twice makes one timer. `what` has at most 400 bytes.
        """
        key = _key_of(at_ms, kind, what)
        txn.put(Table.TIMERS, key, seal(key, b""))
        self._earliest_ms = min(self._earliest_ms, at_ms)

    def insert(self, txn: WriteTransaction, at_ms: int, kind: int, what: bytes) -> None:
        """Like `add`, for a timer that must not exist yet."""
        key = _key_of(at_ms, kind, what)
        txn.insert(Table.TIMERS, key, seal(key, b""))
        if at_ms < self._earliest_ms:
            self._earliest_ms = at_ms

    def expect(self, at_ms: int) -> None:
        """Updates the earliest due time for a new timer whose row is not written yet;
        `insert_timer` writes it later."""
        if at_ms < self._earliest_ms:
            self._earliest_ms = at_ms

    def announce_wakeup(self, context: BaseStateMachineContext, at_ms: int, topic: bytes) -> None:
        """Records that a timer at `at_ms` will produce work for a call that is blocked on the wait
        key `topic`, such as a queue's name."""
        if at_ms <= context.stamp_ms + OPENING_MS and len(self.openings) < _OPENINGS_MAX:
            self.openings[at_ms, topic] = self.openings.get((at_ms, topic), 0) + 1
        context.touch(OPENING, 1)

    def remove(self, txn: WriteTransaction, at_ms: int, kind: int, what: bytes) -> None:
        """Deletes a timer. Raises `CorruptState` when it does not exist."""
        key = _key_of(at_ms, kind, what)
        if txn.delete(Table.TIMERS, key):
            return
        if key not in self._to_run:
            raise corrupt(Table.TIMERS, key, "an expected timer row is missing")
        self._to_run.remove(key)

    def run(self, context: BaseStateMachineContext, handlers: Mapping[int, TimerHandler]) -> None:
        """Runs due timers, earliest first, at most `TIMERS_PER_ENTRY`.

        A timer is deleted before its handler is called. The handler may add others, which run with
        a later entry even if they are due, and may remove those that are due with it.
        """
        if context.stamp_ms < self._earliest_ms:
            return
        due = self._take_due(context.txn, context.stamp_ms)
        self._to_run.update(due)
        for key in due:
            if key in self._to_run:
                self._to_run.remove(key)
                handlers[key[_TIME_BYTES]](context, key[_TIME_BYTES + 1 :])

    def _take_due(self, txn: WriteTransaction, stamp_ms: int) -> list[bytes]:
        due: list[bytes] = []
        self._earliest_ms = NEVER_MS
        for key, row in txn.scan(Table.TIMERS, b""):
            if len(due) == TIMERS_PER_ENTRY or _time_of(key) > stamp_ms:
                self._earliest_ms = _time_of(key)
                break
            unseal(Table.TIMERS, key, row)
            due.append(key)
        for key in due:
            txn.delete(Table.TIMERS, key)
        return due


def insert_timer(txn: WriteTransaction, at_ms: int, kind: int, what: bytes) -> None:
    """Writes a timer's row to the table TIMERS. Its due time must have been registered with
    `Timers.expect`."""
    key = _key_of(at_ms, kind, what)
    txn.insert(Table.TIMERS, key, seal(key, b""))


def discard_timer(txn: WriteTransaction, at_ms: int, kind: int, what: bytes) -> None:
    """Deletes a timer that may have run already, of an object that was deleted."""
    txn.delete(Table.TIMERS, _key_of(at_ms, kind, what))


def _key_of(at_ms: int, kind: int, what: bytes) -> bytes:
    return at_ms.to_bytes(_TIME_BYTES, "big") + _KINDS[kind] + what


def _time_of(key: bytes) -> int:
    return int.from_bytes(key[:_TIME_BYTES], "big")
