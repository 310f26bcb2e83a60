"""The deterministic state machine of a partition: the same entries produce the same bytes.

It does no I/O of its own, and reads no clock or random numbers; times and ids are in the entries. A
failed command returns a result. Errors that make it impossible to continue are raised.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cluster.levels import (
    BOUNDED,
    FIRST,
    LARGE_REDIS,
    NEWEST,
    STORED_DELETIONS,
    decode_level,
    founds,
    too_new,
)
from cluster.state.checksum import seal, unseal
from cluster.state.commands import (
    CODE_AT,
    DEFER_CLEANUP,
    DEFER_TIMERS,
    EMPTY,
    FLOOR_AT,
    FROZEN,
    SEQUENCE_AT,
    SESSION_AT,
    STATUS_AT,
    decode_entry,
    deferred_by,
)
from cluster.state.deletion_log import DeletionLog
from cluster.state.errors import UnknownCommand
from cluster.state.renumbering import RENUMBER_ENTRY, VERSIONS_APART, first_version
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.state.commands import DecodedCommand, Result
    from cluster.state.context import BaseStateMachineContext
    from cluster.state.recent import RecentKeyChanges
    from cluster.state.store import ReadTransaction, WriteTransaction
    from cluster.state.timers import TimerHandler


class OperationHandlers(NamedTuple):
    """The registry of command and timer handlers through which the data types (keys, queues,
    streams and so on) plug into the state machine."""

    handlers: dict[int, Callable[..., Result]]
    """Command handlers by code, called with the context and the command."""
    field_counts: dict[int, int]
    timers: dict[int, TimerHandler]
    """Handlers by timer kind."""
    rows_of: Callable[[DecodedCommand], int]
    """Estimates how many rows a command touches beyond the few that any command does. The cleanup
    allowed per log entry grows with it."""
    runs_frozen: Callable[[DecodedCommand], bool]
    """Tells whether a command may run even while an operator has made the partition read-only."""
    before_timers: int = 0
    """The operation code whose commands run before a log entry's timers. They carry the writes of
    Redis scripts, and so must see the state that the previous entry left."""


_STATE_KEY: Final = b"state"
# applied_index, stamp_ms, revision, last_session, last_id, dead keys
_STATE: Final = Struct("<QQQQQQ")
LEVEL_KEY: Final = b"level"
CONFIGURATION_KEY: Final = b"replicas"


def read_applied_index(txn: ReadTransaction) -> int:
    """The last entry applied to a store, read without loading the rest. Raises `CorruptState`."""
    return int(_read_state(txn)[0])


def read_level(txn: ReadTransaction) -> tuple[int, str]:
    """The feature level of a stored state, and the first release that knows it. Raises
    `CorruptState`."""
    row = txn.get(Table.META, LEVEL_KEY)
    return (FIRST, "") if row is None else decode_level(unseal(Table.META, LEVEL_KEY, row))


def read_configuration(txn: ReadTransaction) -> bytes | None:
    """The content of the last configuration entry that a state has applied. Raises
    `CorruptState`."""
    row = txn.get(Table.META, CONFIGURATION_KEY)
    return None if row is None else unseal(Table.META, CONFIGURATION_KEY, row)


def write_configuration(txn: WriteTransaction, entry: bytes) -> None:
    """Applies the content of a configuration entry, so that snapshots carry it."""
    txn.put(Table.META, CONFIGURATION_KEY, seal(CONFIGURATION_KEY, entry))


def skip_numbers(txn: WriteTransaction, count: int, *, session: int = 0, version: int = 0) -> None:
    """Advances a stored state's counters for key versions and object ids by `count`, so that a
    restored cluster does not reuse numbers that its predecessor issued. Session ids continue from
    `session` if it is given, and versions from `version` if that is higher. Only for a new
    cluster's initial state."""
    applied_index, stamp_ms, revision, last_session, last_id, buried = _read_state(txn)
    revision = max(revision + count, version)
    numbers = (revision, session or last_session, last_id + count)
    body = _STATE.pack(applied_index, stamp_ms, *numbers, buried)
    txn.put(Table.META, _STATE_KEY, seal(_STATE_KEY, body))
    if read_level(txn)[0] >= STORED_DELETIONS:
        DeletionLog().begin(txn, revision)  # Watches of the former cluster start over.


def _read_state(txn: ReadTransaction) -> tuple[int, int, int, int, int, int]:
    row = txn.get(Table.META, _STATE_KEY)
    return _STATE.unpack(bytes(_STATE.size) if row is None else unseal(Table.META, _STATE_KEY, row))


class StateMachine:
    """Applies log entries in order, within transactions of a store.

    Call `apply` any number of times, then `finish`, which completes the transaction's changes.
    After a transaction that was not committed, `load` resets the memory to the content of the
    store.
    """

    def __init__(
        self,
        rules: OperationHandlers,
        context: BaseStateMachineContext,
        *,
        newest_level: int = NEWEST,
    ) -> None:
        self.applied_index = 0
        """The index of the last applied entry. `apply` accepts only the next index."""
        self._handlers, self._field_counts = rules.handlers, rules.field_counts
        self._timers, self._before_timers = rules.timers, rules.before_timers
        self._rows_of = rules.rows_of
        self._runs_frozen = rules.runs_frozen
        self._applied_bytes = 0
        self._newest_level = newest_level
        self._context = context

    @property
    def context(self) -> BaseStateMachineContext:
        """The context that command handlers work on. Read it only between entries; only entries
        change it."""
        return self._context

    @property
    def stamp_ms(self) -> int:
        """The applied time, unix milliseconds; it never goes back."""
        return self._context.stamp_ms

    @property
    def level(self) -> int:
        """The partition's feature level, which decides what commands do and write; see
        `cluster/levels.py`."""
        return self._context.level

    @property
    def revision(self) -> int:
        """The version of the latest change of a key."""
        return self._context.revision

    @property
    def due_ms(self) -> int:
        """The earliest time at which anything expires or falls due, unix milliseconds."""
        return self._context.due_ms

    @property
    def timers_due_ms(self) -> int:
        """When the next timer is due, such as a message's delay or lease timeout, in unix
        milliseconds."""
        return self._context.timers.earliest_ms

    @property
    def recent(self) -> RecentKeyChanges:
        """The buffers of the last few thousand written and deleted keys, which serve watches."""
        return self._context.recent

    @property
    def unfinished_bytes(self) -> int:
        """An estimate of the memory held by cached records and session results that are not yet
        encoded as rows: the size of the entries applied since they last were, plus their large
        results."""
        return self._applied_bytes + self._context.sessions.kept_bytes

    def listen(self, *, listening: bool) -> None:
        """Sets whether any call is blocked waiting for data; see `Context.listening`."""
        self._context.listening = listening

    def take_touched(self) -> dict[bytes, int]:
        """Removes and returns the wait keys (such as queue names) for which data may have arrived,
        with about how many blocked calls each can serve."""
        touched, self._context.touched = self._context.touched, {}
        return touched

    def load(self, txn: ReadTransaction) -> None:
        """Reloads everything from the store. Raises `CorruptState` and `UnknownCommand`."""
        self._set_level(*read_level(txn))
        self.applied_index, stamp_ms, revision, last_session, last_id, buried = _read_state(txn)
        self._context.stamp_ms = stamp_ms
        self._context.revision = revision
        self._context.last_id = last_id
        self._applied_bytes = 0
        self._context.load(txn, last_session, buried)

    def apply(self, txn: WriteTransaction, index: int, payload: bytes) -> list[Result]:
        """Applies one entry; returns the results in the order of its commands.

        An empty payload only advances the applied index. Raises `UnknownCommand`, `CorruptState`,
        and `StoreFull` if the transaction does; the transaction must be dropped then.
        """
        assert index == self.applied_index + 1, (
            f"log entry {index} is out of order: the last applied is {self.applied_index}"
        )
        results = self._apply_commands(txn, index, payload) if payload else []
        self.applied_index = index
        self._applied_bytes += len(payload)
        return results

    def raise_level(self, txn: WriteTransaction, entry: bytes) -> None:
        """Applies the content of a LEVEL entry; the partition's feature level never decreases. The
        caller then calls `apply`."""
        level, release = decode_level(entry)
        before = self._context.level
        if level > before:
            self._set_level(level, release)
            self._context.rise(txn, before)
            if before < BOUNDED:  # Lower levels do not number all changes.
                self._context.recent.begin(self._context.revision)
            if before < STORED_DELETIONS <= level:
                self._context.recent.deletions.begin(txn, self._context.revision)
            txn.put(Table.META, LEVEL_KEY, seal(LEVEL_KEY, entry))
            if founds(entry):
                self._context.found(txn)

    def renumber(self, txn: WriteTransaction, entry: bytes) -> None:
        """Applies the content of a RENUMBER entry, which does for a running partition what
        `skip_numbers` does for a restored one. The caller then calls `apply`."""
        context = self._context
        now_us, context.sessions.last_session = RENUMBER_ENTRY.unpack(entry)
        at_ms = context.stamp_ms or now_us // 1000
        context.revision = first_version(context.revision, at_ms, now_us)
        # Other partitions remember the ids of posts, also from an earlier return to this state.
        context.last_id += VERSIONS_APART + max(0, now_us - at_ms * 1000)
        context.note_rollback(txn)
        context.recent.begin(context.revision)  # Watches start over.
        context.recent.deletions.begin(txn, context.revision)

    def _set_level(self, level: int, release: str) -> None:
        if level > self._newest_level:
            raise UnknownCommand(too_new("the state of this partition", level, release))
        self._context.level = level
        self._context.sessions.keeps_large = level >= LARGE_REDIS

    def finish(self, txn: WriteTransaction) -> None:
        """Writes the cached changes, sessions, counters and applied index to `txn`. They change
        with most entries, so they are written once for all entries since the last call."""
        context = self._context
        context.flush(txn)
        context.sessions.finish(txn)
        context.recent.deletions.flush(txn)
        self._applied_bytes = 0
        body = _STATE.pack(
            self.applied_index,
            context.stamp_ms,
            context.revision,
            context.sessions.last_session,
            context.last_id,
            context.buried,
        )
        txn.put(Table.META, _STATE_KEY, seal(_STATE_KEY, body))

    def _apply_commands(self, txn: WriteTransaction, index: int, payload: bytes) -> list[Result]:
        context = self._context
        stamp_ms, commands = decode_entry(payload, self._field_counts)
        handlers, sessions, freeze = self._handlers, context.sessions, context.freeze
        # Leaders' clocks differ, so all replicas keep the time from going back in the same way.
        context.begin_entry(txn, index, max(context.stamp_ms, stamp_ms))
        results: list[Result] = []
        deferred = deferred_by(payload)
        are_timers_due, yield_points = not deferred & DEFER_TIMERS, context.yield_points
        for command in commands:
            code, session_id, sequence = command[CODE_AT], command[SESSION_AT], command[SEQUENCE_AT]
            if are_timers_due and code != self._before_timers:
                are_timers_due = False
                context.timers.run(context, self._timers)
            result = sessions.admit(session_id, sequence, command[FLOOR_AT]) if session_id else None
            if freeze.is_on and result is None and not self._runs_frozen(command):
                result = (FROZEN,)
            if result is None:
                yield_points.command = len(results)
                result = handlers[code](context, command)
                if session_id and cast(int, result[STATUS_AT]) != EMPTY:
                    sessions.keep(session_id, sequence, result)
            results.append(result)
        if are_timers_due:
            context.timers.run(context, self._timers)
        context.end_entry(commands, self._rows_of, cleans_up=not deferred & DEFER_CLEANUP)
        return results
