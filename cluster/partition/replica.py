"""A partition's state on one node: the state machine, and the store that holds its data."""

from __future__ import annotations

import logging
from contextlib import ExitStack, contextmanager
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, cast

from cluster.levels import TERM_IDS
from cluster.partition.stored_state import StoredState, reported
from cluster.primitives.redis.scripts.rounds import ScriptBatchExecution
from cluster.raft.configuration import Configuration, decode_configuration
from cluster.state.errors import UnknownCommand
from cluster.state.machine import read_configuration, write_configuration
from cluster.state.parts import drop_parts, join_parts, joined_bytes, stage_part
from cluster.state.store import LATER_TABLES, Table
from cluster.state.term_starts import read_term_starts, write_term_start
from cluster.state.yield_points import NO_YIELD_POINTS, YieldPoints
from cluster.storage.records import (
    COMMANDS_KIND,
    CONFIGURATION_KIND,
    JOIN_KIND,
    LEVEL_KIND,
    NOOP_KIND,
    PART_KIND,
    RENUMBER_KIND,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence
    from contextlib import AbstractContextManager
    from types import TracebackType

    from cluster.primitives.context import Context
    from cluster.primitives.kv.notifier import KeyspaceEventCollector
    from cluster.primitives.runs.end_counts import EndedRunCounts
    from cluster.primitives.runs.hints import RunHints
    from cluster.primitives.usage.quotas import Quotas
    from cluster.state.commands import Result
    from cluster.state.machine import StateMachine
    from cluster.state.overlay import Overlay
    from cluster.state.recent import RecentKeyChanges
    from cluster.state.store import ReadTransaction, Store
    from cluster.storage.records import RaftLogEntry
    from cluster.util.read_ahead import ReadAhead


logger = logging.getLogger("flo.partition")

UNFLUSHED_BYTES_MAX = 8 << 20
"""Limit of applied changes kept in memory, unless they can be flushed in several short commits."""
WHOLE_FLUSH_BYTES = 128 << 10
"""The largest flush that is done in one commit; larger flushes are split into several commits, if
possible. So many scattered rows delay all calls by about 2 ms."""
LONG_FLUSH_BYTES = 10 << 20
"""Above this size, a flush yields to the event loop while it writes its single commit. This applies
if one entry made the changes, or if they cannot be split into several commits."""
_UNFINISHED_BYTES_MAX: Final = 256 << 10
"""The bytes of applied entries after which the state machine encodes its cached records and session
results as rows. Only rows count towards the memory limit for unflushed changes."""
_TABLES: Final = list(Table)
_IN_ORDER: Final = [
    Table.QUEUE_BODY,
    Table.QUEUE_READY,
    Table.QUEUE_STATE,
    Table.STREAM_RECORDS,
    Table.STREAM_PARTS,
]
_JOIN_COPIES: Final = 4
_STEP_BYTES: Final = 128 << 10
_ROW_COST_BYTES: Final = 512


def _always() -> bool:
    return True


def _digest_steps(txn: ReadTransaction) -> Iterator[str]:
    """Yields "" after each short step, and at last the digest of the state."""
    digest = blake2b(digest_size=32)
    room = _STEP_BYTES
    for table in Table:
        # So a release that lacks the table has the same digest.
        if table in LATER_TABLES and not any(txn.scan(table, b"")):
            continue
        digest.update(b"table %d\n" % table)
        for key, value in txn.scan(table, b""):
            digest.update(b"%d %d\n%b%b" % (len(key), len(value), key, value))
            room -= _ROW_COST_BYTES + len(value)
            if room < 0:
                room = _STEP_BYTES
                yield ""
    yield digest.hexdigest()


class _ReadScope:
    """A context manager for reading the applied state. It wraps the store's read transaction, which
    on exit turns LMDB's errors about a damaged file into `CorruptState`."""

    __slots__ = ("changes", "reading", "stamp_ms")

    def __init__(
        self, reading: AbstractContextManager[ReadTransaction], changes: Overlay, stamp_ms: int
    ) -> None:
        self.reading = reading
        self.changes = changes
        self.stamp_ms = stamp_ms

    def __enter__(self) -> tuple[ReadTransaction, int]:
        self.reading.__enter__()
        return self.changes, self.stamp_ms

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.reading.__exit__(kind, error, traceback)


class Replica(StoredState):
    """Applies committed entries in memory, and flushes the changes to the store from time to time.

    Unflushed changes are still in the log, and are applied again after a crash. So a row that
    changes often is written to the store once, and a short-lived one never.
    """

    def __init__(
        self,
        store: Store,
        machine: StateMachine,
        *,
        unflushed_bytes_max: int = UNFLUSHED_BYTES_MAX,
        read_ahead: ReadAhead | None = None,
    ) -> None:
        super().__init__(store, machine, read_ahead)
        self.on_part: Callable[[], None] | None = None
        """Called after applying each log entry that carries one chunk of an oversized batch (a PART
        entry)."""
        self.unflushed_bytes_max = unflushed_bytes_max
        """Once the unflushed changes reach this size, `apply` first flushes them in one commit."""
        self.notifier: KeyspaceEventCollector = cast("Context", machine.context).notifier
        self.damage_at_start = ""
        self.quotas: Quotas = cast("Context", machine.context).quotas
        self._frozen: Iterator[str] | None = None
        """An iterator that incrementally hashes a point-in-time copy of the state, to compare
        replicas; None while there is no such copy."""
        self._freeze_at = 0
        """The log index at which to take a point-in-time copy of the state, which is hashed to
        compare replicas; 0 for none. `apply` returns after this entry."""
        self._frozen_yield_points = NO_YIELD_POINTS
        self._freezing = ExitStack()
        self.pinned: tuple[Overlay, ReadTransaction] | None = None
        """The state that `pin` has retained: a copy of the unflushed changes, and a read
        transaction of the store. None if nothing is pinned."""
        self._pin_at = 0
        """The log index at which to hold a read snapshot of the state open for an integrity check;
        0 for none. `apply` returns after this entry."""
        self._pinned_yield_points = NO_YIELD_POINTS
        self._pinning = ExitStack()

    @property
    def needs_slices(self) -> bool:
        """Whether the flush should be split into several commits (`flush_slice`): the changes are
        many, or such a flush is in progress."""
        is_much = self.sliced is not None or self._changes.nbytes > WHOLE_FLUSH_BYTES
        return is_much and self.can_slice

    @property
    def has_adjacent_changes(self) -> bool:
        """Whether most changes since the last flush began are at the ends of queues and streams,
        where rows share pages."""
        return 4 * self._changes.count_rows(_IN_ORDER) > 3 * self._changes.count_rows(_TABLES)

    @property
    def has_long_flush(self) -> bool:
        nbytes = self.unflushed_bytes
        if nbytes <= LONG_FLUSH_BYTES or self.is_unflushable:
            return False
        return nbytes - self._bytes_before_entry > LONG_FLUSH_BYTES or self._is_much_unflushed()

    @property
    def stamp_ms(self) -> int:
        """The time of the last applied entry, unix milliseconds."""
        return self._machine.stamp_ms

    @property
    def level(self) -> int:
        """The partition's feature level: the version of the state machine's behaviour, which is
        raised through the log after an upgrade; see `cluster/levels.py`."""
        return self._machine.level

    @property
    def refuses_writes(self) -> bool:
        """Whether an operator has made the partition read-only for clients, with
        `flo cluster freeze`."""
        return self._machine.context.freeze.is_on

    @property
    def configuration(self) -> Configuration | None:
        """The Raft membership in the last applied configuration entry; None before the first."""
        with self.view(whole=False) as (txn, _):
            data = read_configuration(txn)
        return None if data is None else decode_configuration(data)

    @property
    def term_starts(self) -> bytes:
        with self.view(whole=False) as (txn, _):
            return read_term_starts(txn)

    @property
    def due_ms(self) -> int:
        """The earliest time at which anything in the state expires or falls due, unix
        milliseconds."""
        return self._machine.due_ms

    @property
    def openings(self) -> dict[tuple[int, bytes], int]:
        """The number of blocked requests that upcoming timers will wake, by due time and wait key
        (such as a queue's name)."""
        return self._machine.context.timers.openings

    @property
    def timers_due_ms(self) -> int:
        """When the state machine's next timer is due, such as a message's delay or lease timeout,
        in unix milliseconds."""
        return self._machine.timers_due_ms

    @property
    def events_due_ms(self) -> int:
        """The earliest time at which a key expires, if watchers or subscribers are to be notified
        of it."""
        earliest_ms = cast("Context", self._machine.context).expiry.earliest_ms
        return earliest_ms if self.recent.watched.count else self.notifier.due_ms(earliest_ms)

    @property
    def recent(self) -> RecentKeyChanges:
        """The latest changes of keys, for reads that ask what has changed."""
        return self._machine.recent

    @property
    def partition_count(self) -> int:
        return cast("Context", self._machine.context).posts.partition_count

    @property
    def ends(self) -> EndedRunCounts:
        return cast("Context", self._machine.context).ends

    @property
    def hints(self) -> RunHints:
        return cast("Context", self._machine.context).hints

    @property
    def unconfirmed_ends(self) -> dict[str, int]:
        return cast("Context", self._machine.context).unconfirmed_ends

    def recall(self, session: int, sequence: int) -> Result | None:
        """The stored result of a session's command, if any; see `SessionTable.recall`."""
        return self._machine.context.sessions.recall(session, sequence, self.stamp_ms)

    def begin_round(
        self, txn: ReadTransaction, stamp_ms: int, maybe_yield: Callable[[], None] | None = None
    ) -> ScriptBatchExecution:
        """Creates the context in which a leader runs Redis scripts, and collects their writes for
        one log entry. `txn` must read the applied state (see `view`)."""
        return ScriptBatchExecution(
            cast("Context", self._machine.context), txn, stamp_ms, maybe_yield
        )

    def listen(self, *, listening: bool) -> None:
        """Tells the state machine whether any call is blocked waiting for data; see
        `Context.listening`."""
        self._machine.listen(listening=listening)

    def take_touched(self) -> dict[bytes, int]:
        """Removes and returns the wait keys (such as queue names) that may have new data, with
        about how many blocked requests each can serve."""
        return self._machine.take_touched()

    def apply(
        self,
        entries: Sequence[RaftLogEntry],
        durable_index: int,
        has_time: Callable[[], bool] = _always,
    ) -> list[list[Result]]:
        """Applies consecutive entries; returns the results of each applied entry, in order.

        It applies at least one entry, and further ones while `has_time` returns true.
        `durable_index` is the last entry that this node's own log has synced. Entries beyond it are
        not applied: after a crash the state could hold changes that the log lacks.

        Raises `StoreFull` with nothing applied if changes had to be flushed first and there was no
        space; call it again with the same entries later. After any other error the replica is
        unusable, since its memory and its store may differ; `failure` names the entry.
        """
        assert self._usable, "this replica stopped at an error and must be reopened"
        last_index = entries[-1].index
        assert last_index <= durable_index, (
            f"cannot apply entry {last_index}: the log is only synced to {durable_index}"
        )
        if self._is_much_unflushed():
            self.flush()
        self._usable = False
        machine = self._machine
        results: list[list[Result]] = []
        index = entries[0].index
        try:
            for entry in entries:
                index, self.notifier.entry_term = entry.index, entry.term
                self._bytes_before_entry = self.unflushed_bytes
                results.append(machine.apply(self._changes, index, self._payload(entry)))
                if machine.unfinished_bytes >= _UNFINISHED_BYTES_MAX:
                    self._finish()
                if index in (last_index, self._freeze_at, self._pin_at):
                    break
                if not has_time() or self._is_much_unflushed() or self.has_long_flush:
                    break
        except Exception as error:
            self.fail_at(index, reported(self._store, error))
        if machine.applied_index == self._freeze_at:
            self._finish()
            self._freezing.enter_context(self._store.read())
            self._freezing.enter_context(self.progress.sequential())
            self._frozen = _digest_steps(self._changes.copy(self._frozen_yield_points))
        if machine.applied_index == self._pin_at:
            self.pin(self._pinned_yield_points)
        self._usable = True
        return results

    def freeze_at(self, index: int, yield_points: YieldPoints = NO_YIELD_POINTS) -> None:
        """Requests a point-in-time copy of the state as of entry `index`, to be hashed and compared
        with other replicas. The store reuses no pages until `thaw` releases the copy."""
        self.thaw()
        self._freeze_at, self._frozen_yield_points = index, yield_points

    @property
    def is_frozen(self) -> bool:
        return self._frozen is not None

    def digest_frozen(self) -> str:
        """Hashes the next part of the point-in-time copy of the state, for comparison with other
        replicas. Returns the digest when it is complete, else ""."""
        assert self._frozen is not None, "the state must be frozen before its digest is computed"
        return next(self._frozen)

    def thaw(self) -> None:
        self._freeze_at, self._frozen = 0, None
        self._freezing.close()

    def pin(self, yield_points: YieldPoints = NO_YIELD_POINTS) -> None:
        """Keeps the applied state as `pinned`, until `unpin`. The store reuses no pages
        meanwhile."""
        self.unpin()
        self._finish()
        changes = self._changes.copy(yield_points)
        self.pinned = changes, self._pinning.enter_context(self._store.read())

    def pin_at(self, index: int, yield_points: YieldPoints) -> None:
        """Arranges for a read-only view of the state to be retained as `pinned` once entry `index`
        is applied."""
        self._pin_at, self._pinned_yield_points = index, yield_points

    def unpin(self) -> None:
        self._pin_at, self.pinned = 0, None
        self._pinning.close()

    def flush(self) -> None:
        """Writes the applied changes to the store, in one transaction. A multi-commit flush in
        progress is finished first.

        Raises `StoreFull` if there is no space; reads still see the changes, and they stay in
        memory.
        """
        self._flush_all(self.yield_points if self.has_long_flush else NO_YIELD_POINTS)

    def close(self) -> None:
        """Flushes the remaining changes if possible (the log has them too), and closes the
        replica."""
        if self._usable:
            try:
                self.flush()
            except Exception as error:
                logger.warning(
                    "the last changes were not stored; the next start replays them from the log: "
                    "%s",
                    error,
                )
        self.abandon()

    def abandon(self) -> None:
        """Closes the replica without writing anything more."""
        self._usable = False
        self.thaw()
        self.unpin()
        self._reading.close()

    def view(self, *, whole: bool = True) -> _ReadScope:
        """A context manager for the applied state and its time in unix milliseconds. The block must
        not await.

        Without `whole`, the rows of sessions and of the state machine's counters may be stale: no
        query reads them, and they change with every entry.
        """
        assert self._usable, "this replica stopped at an error and must be reopened"
        self._finish(whole=whole)
        return _ReadScope(self._store.read(), self._changes, self._machine.stamp_ms)

    @contextmanager
    def copy(self, yield_points: YieldPoints) -> Generator[ReadTransaction]:
        """Yields a copy of the applied state that stays valid while further entries are applied and
        flushed. Its session and counter rows, which no query reads, may be stale."""
        with self.view(whole=False):
            yield self._changes.copy(yield_points)

    def digest(self) -> str:
        """A digest of the whole state: equal on replicas with the same applied index."""
        self._finish()
        with self._store.read(), self.progress.sequential():
            return "".join(_digest_steps(self._changes))

    def _payload(self, entry: RaftLogEntry) -> bytes:
        """Returns the encoded commands of a log entry, reassembling a batch that spans several
        entries. An entry without commands, such as a membership change, is applied as a side
        effect, and yields empty bytes."""
        data = entry.data
        kind = data[0]
        if kind == COMMANDS_KIND:
            return data[1:]
        if kind == JOIN_KIND:
            self.yield_points.meter.nbytes += _JOIN_COPIES * joined_bytes(self._changes, data[1:])
            self.yield_points.offer()
            payload = join_parts(self._changes, data[1:])
            self.yield_points.offer()
            return payload
        if kind == PART_KIND:
            stage_part(self._changes, data[1:])
            if self.on_part is not None:
                self.on_part()
        elif kind == LEVEL_KIND:
            self._machine.raise_level(self._changes, data[1:])
        elif kind == CONFIGURATION_KIND:
            write_configuration(self._changes, data[1:])
        elif kind == RENUMBER_KIND:
            self._machine.renumber(self._changes, data[1:])
        elif kind == NOOP_KIND:
            drop_parts(self._changes)  # Of the former leader.
            if len(data) > 1 and self.level >= TERM_IDS:
                write_term_start(self._changes, data[1:])
        else:
            raise UnknownCommand(
                f"entry {entry.index} is of kind {kind}, which this version does not know: start"
                " this node with the release that the other nodes run"
            )
        return b""

    def _is_much_unflushed(self) -> bool:
        nbytes = self.unflushed_bytes
        if nbytes >= self.unflushed_bytes_max:
            return True
        return nbytes >= UNFLUSHED_BYTES_MAX and not self.can_slice
