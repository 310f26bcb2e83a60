"""A partition's state on one node: the state machine, and the store that holds its data."""

from __future__ import annotations

import logging
from contextlib import ExitStack, contextmanager
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NoReturn, cast

import lmdb

from cluster.levels import PENDING_CHANGES
from cluster.partition.progress import (
    RowCounter,
    RowCountingReadTransaction,
    RowCountingWriteTransaction,
)
from cluster.partition.sliced_store import SlicedStore
from cluster.primitives.redis.scripts.rounds import ScriptBatchExecution
from cluster.primitives.usage.meter import UsageMeter
from cluster.raft.configuration import Configuration, decode_configuration
from cluster.state.errors import CorruptState, MapFull, StoreFull, StoreMerging, UnknownCommand
from cluster.state.machine import read_configuration, write_configuration
from cluster.state.overlay import Overlay
from cluster.state.parts import drop_parts, join_parts, joined_bytes, stage_part
from cluster.state.store import LATER_TABLES, Table, verified_reads, verified_writes
from cluster.state.yield_points import NO_YIELD_POINTS, YieldPoints
from cluster.storage.lmdb_errors import DISK_ERRORS
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.pending_changes import saves_space
from cluster.storage.records import (
    COMMANDS_KIND,
    CONFIGURATION_KIND,
    JOIN_KIND,
    LEVEL_KIND,
    NOOP_KIND,
    PART_KIND,
)
from cluster.util.failure import ApplyFailure

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence
    from contextlib import AbstractContextManager
    from types import TracebackType

    from cluster.primitives.context import Context
    from cluster.primitives.kv.notifier import KeyspaceEventCollector
    from cluster.primitives.runs.end_counts import EndedRunCounts
    from cluster.primitives.usage.quotas import Quotas
    from cluster.state.commands import Result
    from cluster.state.machine import StateMachine
    from cluster.state.recent import RecentKeyChanges
    from cluster.state.store import ReadTransaction, Store, WriteTransaction
    from cluster.storage.records import RaftLogEntry
    from cluster.util.read_ahead import ReadAhead


logger = logging.getLogger("flo.partition")

UNSTORED_BYTES_MAX = 8 << 20
"""Limit of applied changes kept in memory, unless they can be stored in slices."""
WHOLE_STORE_BYTES = 1 << 20
"""More changes are stored in slices, if possible."""
LONG_STORE_BYTES = 10 << 20
"""More changes, of one entry or without slices, are stored in one commit with yield points."""
UNSTORABLE_BYTES_MAX: Final = 64 << 20
"""Of changes that a degraded replica keeps in memory, because damage prevents their store."""
_UNFINISHED_BYTES_MAX: Final = 256 << 10
"""After so many bytes of entries, what they left in the context becomes rows, which count."""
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
    """A block that reads the applied state. At its end, `reading` turns LMDB's errors about a
    damaged file into `CorruptState`."""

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


def _reported(store: Store, error: Exception) -> Exception:
    """Ends a read of `store` with an error of the replica's long read. The store notes damage;
    LMDB's errors about it are returned as `CorruptState`, all others as they are."""
    reading = store.read()
    reading.__enter__()
    try:
        reading.__exit__(type(error), error, error.__traceback__)
    except CorruptState as damage:
        return damage
    return error


class Replica:
    """Applies committed entries in memory, and stores the changes from time to time.

    Changes that are not stored yet are still in the log, and are applied again after a crash. So a
    row that changes often is written to the store once, and a short-lived one never.
    """

    def __init__(
        self,
        store: Store,
        machine: StateMachine,
        *,
        unstored_bytes_max: int = UNSTORED_BYTES_MAX,
        read_ahead: ReadAhead | None = None,
    ) -> None:
        self.progress = RowCounter(read_ahead)
        self.on_part: Callable[[], None] | None = None
        """Called for each part of a large batch."""
        self._store = store
        self.unstored_bytes_max = unstored_bytes_max
        """Beyond it, `apply` first stores in one commit."""
        self.may_slice = False
        """Set by whoever calls `store_slice` often enough."""
        self.sliced: SlicedStore | None = None
        """The store in progress. Its changes are between the newer ones and the stored state."""
        self.unstored_apply_s = 0.0
        """The time that the caller of `apply` has added since a store last began."""
        self._lacked_space = False
        self._bytes_before_entry = 0
        self._machine = machine
        self.notifier: KeyspaceEventCollector = cast("Context", machine.context).notifier
        self._usable = True
        self.damage_at_start = ""
        self.is_unstorable = False
        self.is_degraded = False
        """Whether it runs on a damaged state; see `cluster/upkeep/degrading.py`."""
        self.failure: ApplyFailure | None = None
        """Set by the first exception that an entry has caused, whatever its type."""
        if isinstance(store, LmdbStore):
            store.load_pending()
        with store.read() as stored:
            txn = verified_reads(stored)
            machine.load(txn)
            read_configuration(txn)  # Damage that is found now makes a start rebuild the state.
        self.stored_index = machine.applied_index
        """The last entry whose changes are in the store."""
        self.quotas: Quotas = cast("Context", machine.context).quotas
        self.meter = UsageMeter(self.stored_index)
        self.uncheckpointed_bytes = 0
        """Size of the changes that were stored since the last checkpoint began."""
        self._flushed_index = self._finished_index = machine.applied_index
        self._reading = ExitStack()
        self.yield_points = machine.context.yield_points
        """While `apply` or `store` rests, the state must not be read."""
        self._changes = Overlay(self._begin_read(), self.yield_points)
        self._frozen: Iterator[str] | None = None
        self._freeze_at = 0
        self._freezing = ExitStack()
        self.pinned: tuple[Overlay, ReadTransaction] | None = None
        """A copy of the unstored changes, and the stored state below them."""
        self._pin_at = 0
        self._pinning = ExitStack()

    @property
    def applied_index(self) -> int:
        """The last applied entry; reads see its changes."""
        return self._machine.applied_index

    @property
    def backing(self) -> Store:
        """Its store, to ask about the files; the content is read through `view`."""
        return self._store

    @property
    def unstored_bytes(self) -> int:
        """Approximate memory taken by changes that are not stored yet."""
        sliced = self.sliced
        return self._changes.nbytes + (0 if sliced is None else sliced.changes.nbytes)

    @property
    def can_slice(self) -> bool:
        store = self._store
        is_allowed = self.may_slice and not self.is_degraded and not self._lacked_space
        return is_allowed and isinstance(store, LmdbStore) and store.can_slice

    @property
    def needs_slices(self) -> bool:
        """Whether the next step of storing should be `store_slice`."""
        is_much = self.sliced is not None or self._changes.nbytes > WHOLE_STORE_BYTES
        return is_much and self.can_slice

    @property
    def key_bytes(self) -> int:
        store = self._store
        return store.key_bytes if isinstance(store, LmdbStore) else 0

    @property
    def has_adjacent_changes(self) -> bool:
        """Whether most newer changes are at the ends of queues and streams."""
        return 4 * self._changes.count_rows(_IN_ORDER) > 3 * self._changes.count_rows(_TABLES)

    @property
    def merge_needs_checkpoint(self) -> bool:
        store = self._store
        return isinstance(store, LmdbStore) and store.merge_needs_checkpoint

    @property
    def has_long_store(self) -> bool:
        nbytes = self.unstored_bytes
        if nbytes <= LONG_STORE_BYTES or self.is_unstorable:
            return False
        return nbytes - self._bytes_before_entry > LONG_STORE_BYTES or self._is_much_unstored()

    @property
    def stamp_ms(self) -> int:
        """The time of the last applied entry, unix milliseconds."""
        return self._machine.stamp_ms

    @property
    def level(self) -> int:
        """The level of the last LEVEL entry, which decides what commands do; see
        `cluster/levels.py`."""
        return self._machine.level

    @property
    def refuses_writes(self) -> bool:
        """Whether `flo cluster freeze` is in force."""
        return self._machine.context.freeze.is_on

    @property
    def configuration(self) -> Configuration | None:
        """That of the last configuration entry; None before the first."""
        with self.view(whole=False) as (txn, _):
            data = read_configuration(txn)
        return None if data is None else decode_configuration(data)

    @property
    def due_ms(self) -> int:
        """The earliest time at which anything in the state expires or falls due, unix
        milliseconds."""
        return self._machine.due_ms

    @property
    def openings(self) -> dict[tuple[int, bytes], int]:
        """See `Timers.openings`."""
        return self._machine.context.timers.openings

    @property
    def timers_due_ms(self) -> int:
        """The earliest time at which a timer of a message or record runs, unix milliseconds."""
        return self._machine.timers_due_ms

    @property
    def events_due_ms(self) -> int:
        """The earliest time at which a key expires, if watchers or subscribers are told of that."""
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
    def unconfirmed_ends(self) -> dict[str, int]:
        return cast("Context", self._machine.context).unconfirmed_ends

    def recall(self, session: int, sequence: int) -> Result | None:
        """What a session knows of one of its commands; see `SessionTable.recall`."""
        return self._machine.context.sessions.recall(session, sequence, self.stamp_ms)

    def begin_round(
        self, txn: ReadTransaction, stamp_ms: int, rest: Callable[[], None] | None = None
    ) -> ScriptBatchExecution:
        """A round of scripts above the applied state, which `view` has given as `txn`."""
        return ScriptBatchExecution(cast("Context", self._machine.context), txn, stamp_ms, rest)

    def listen(self, *, listening: bool) -> None:
        """Sets whether calls are blocked here; see `Context.listening`."""
        self._machine.listen(listening=listening)

    def take_touched(self) -> dict[bytes, int]:
        """Topics that were touched since the last call of this method; see `Context.touch`."""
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

        Raises `StoreFull` with nothing applied if changes had to be stored first and there was no
        space; call it again with the same entries later. After any other error the replica is
        unusable, since its memory and its store may differ; `failure` names the entry.
        """
        assert self._usable, "this replica stopped at an error and must be reopened"
        last_index = entries[-1].index
        assert last_index <= durable_index, (
            f"cannot apply entry {last_index}: the log is only synced to {durable_index}"
        )
        if self._is_much_unstored():
            self.store()
        self._usable = False
        machine = self._machine
        results: list[list[Result]] = []
        index = entries[0].index
        try:
            for entry in entries:
                index, self.notifier.entry_term = entry.index, entry.term
                self._bytes_before_entry = self.unstored_bytes
                results.append(machine.apply(self._changes, index, self._payload(entry)))
                if machine.unfinished_bytes >= _UNFINISHED_BYTES_MAX:
                    self._finish()
                if index in (last_index, self._freeze_at, self._pin_at):
                    break
                if not has_time() or self._is_much_unstored() or self.has_long_store:
                    break
        except Exception as error:
            self.fail_at(index, _reported(self._store, error))
        if machine.applied_index == self._freeze_at:
            self._finish()
            self._freezing.enter_context(self._store.read())
            self._freezing.enter_context(self.progress.sequential())
            self._frozen = _digest_steps(self._changes.copy())
        if machine.applied_index == self._pin_at:
            self.pin()
        self._usable = True
        return results

    def tolerates(self, error: Exception) -> bool:
        """Whether an error of a read fails only that read: it is damage, of a degraded replica."""
        store = self._store
        if not (self.is_degraded and self._usable):
            return False
        if not isinstance(error, (CorruptState, lmdb.Error)):
            return False
        if isinstance(store, LmdbStore) and isinstance(error.__cause__ or error, lmdb.Error):
            # After an error of its own, LMDB refuses all reads of the transaction.
            self._reading.close()
            store.end_write()
            self._changes.move_to(self._begin_read())
        return True

    def fail_at(self, index: int, error: Exception) -> NoReturn:
        """Notes that an entry has caused `error`, and raises it."""
        self._usable = False
        if self.failure is None:
            self.failure = ApplyFailure(error, index, index)
        raise error

    def _fail_to_store(self, error: Exception) -> NoReturn:
        """The same for the entries that are not stored yet, unless the disk is the cause."""
        if self.failure is None and not isinstance(error, (CorruptState, *DISK_ERRORS)):
            self.failure = ApplyFailure(error, self.stored_index + 1, self._machine.applied_index)
        raise error

    def freeze_at(self, index: int) -> None:
        """Once this entry is applied, the state after it is kept for `digest_frozen`, until `thaw`.
        The store reuses no pages meanwhile."""
        self.thaw()
        self._freeze_at = index

    @property
    def is_frozen(self) -> bool:
        return self._frozen is not None

    def digest_frozen(self) -> str:
        """Takes a short step; the last one returns the digest, all others ""."""
        assert self._frozen is not None, "the state must be frozen before its digest is computed"
        return next(self._frozen)

    def thaw(self) -> None:
        self._freeze_at, self._frozen = 0, None
        self._freezing.close()

    def pin(self) -> None:
        """Keeps the applied state as `pinned`, until `unpin`. The store reuses no pages
        meanwhile."""
        self.unpin()
        self._finish()
        self.pinned = self._changes.copy(), self._pinning.enter_context(self._store.read())

    def pin_at(self, index: int) -> None:
        """Calls `pin` once this entry is applied."""
        self._pin_at = index

    def unpin(self) -> None:
        self._pin_at, self.pinned = 0, None
        self._pinning.close()

    def store(self) -> None:
        """Writes the applied changes to the store, in one transaction; first the rest of a sliced
        store, in another.

        Raises `StoreFull` if there is no space; reads still see the changes, and they stay in
        memory.
        """
        assert self._usable, "this replica stopped at an error and must be reopened"
        yield_points = self.yield_points if self.has_long_store else NO_YIELD_POINTS
        try:
            if self.sliced is not None:
                self._end_slices(self.sliced, yield_points)
            self._merge()
            is_kept = self.is_unstorable and self.unstored_bytes <= UNSTORABLE_BYTES_MAX
            if self.stored_index < self._machine.applied_index and not is_kept:
                self._store_whole(yield_points)
                self._merge()
        except StoreFull:
            self._lacked_space = True
            raise
        self._lacked_space = False

    def store_slice(self, has_time: Callable[[], bool], *, may_end: bool = True) -> None:
        """Begins or continues a store that `needs_slices`. Only its beginning and its end disturb
        open scans. Raises `StoreFull`, after which only `store` continues it."""
        assert self._usable, "this replica stopped at an error and must be reopened"
        sliced = self.sliced or self._begin_slices()
        if sliced is None:
            self.store()
            return
        self._usable = False
        try:
            is_written = sliced.write_slice(has_time)
        except StoreFull:
            self._usable = self._lacked_space = True
            raise
        except Exception as error:
            self._fail_to_store(_reported(self._store, error))
        self._usable = True
        if is_written and may_end:
            self._end_slices(sliced, NO_YIELD_POINTS)

    def _begin_slices(self) -> SlicedStore | None:
        store = cast("LmdbStore", self._store)
        self._finish()
        try:
            store.begin_slices()
        except OSError:
            return None
        self._usable = False
        try:
            changes, index = self._changes.freeze(), self._machine.applied_index
            self.sliced = SlicedStore(changes, index, store, self.meter, self.progress)
        except Exception as error:
            self._fail_to_store(_reported(store, error))
        self._usable, self.unstored_apply_s = True, 0.0
        return self.sliced

    def _end_slices(self, sliced: SlicedStore, yield_points: YieldPoints) -> None:
        self._usable = False
        try:
            self._write(sliced.changes, sliced.write_rest, yield_points)
        except StoreFull:
            if sliced.share_done:
                self._undo_slices(sliced)
            self._usable = self._lacked_space = True
            raise
        except Exception as error:
            self._fail_to_store(_reported(self._store, error))
        self._reading.close()
        self._changes.move_to(self._begin_read())
        self._note_stored(sliced.index, sliced.changes.nbytes)
        self.sliced, self._usable = None, True

    def _undo_slices(self, sliced: SlicedStore) -> None:
        """No checkpoint can free their pages, and pending changes may fit into that space."""
        store, changes = cast("LmdbStore", self._store), sliced.changes
        self._reading.close()
        is_undone = store.undo_slices()
        changes.move_to(self._begin_read())
        if is_undone:
            self.sliced = SlicedStore(changes, sliced.index, store, self.meter, self.progress)

    def _store_whole(self, yield_points: YieldPoints) -> None:
        self._finish()
        self._usable = False
        changes = self._changes
        try:
            changes.write_late()  # While the store can still be read.
            self.meter.before_store(changes, yield_points)
        except Exception as error:
            self._fail_to_store(_reported(self._store, error))
        # An open read transaction would keep LMDB from reusing free pages.
        self._reading.close()
        try:
            self._write(changes, changes.write_to, yield_points)
        except StoreFull:
            changes.move_to(self._begin_read())
            self._usable = True
            raise
        except Exception as error:
            if self.is_unstorable or not (self.is_degraded and isinstance(error, CorruptState)):
                self._fail_to_store(error)
            logger.error(
                "cannot store changes in the damaged state file, so they stay in memory and in "
                "the log: %s",
                error,
            )
            changes.move_to(self._begin_read())
            self._usable = self.is_unstorable = True
            return
        self.is_unstorable, self.unstored_apply_s = False, 0.0
        self._note_stored(self._machine.applied_index, changes.nbytes)
        if yield_points is not NO_YIELD_POINTS:
            changes.release(yield_points)
        changes.begin_anew(self._begin_read())
        self._usable = True

    def _note_stored(self, index: int, nbytes: int) -> None:
        self.stored_index = index
        self.meter.stored(index)
        self.uncheckpointed_bytes += nbytes
        self._bytes_before_entry = max(0, self._bytes_before_entry - nbytes)

    def _write(
        self,
        changes: Overlay,
        write: Callable[[WriteTransaction, YieldPoints], None],
        yield_points: YieldPoints,
    ) -> None:
        """Commits what `write` writes, or without space for that `changes` as pending ones."""
        store = self._store
        try:
            with store.write() as txn:
                write(
                    RowCountingWriteTransaction(verified_writes(txn), self.progress), yield_points
                )
        except StoreFull as error:
            if isinstance(error, MapFull) or self.is_degraded or self.level < PENDING_CHANGES:
                raise
            if not isinstance(store, LmdbStore) or not saves_space(changes):
                raise
        else:
            return
        if yield_points is NO_YIELD_POINTS:
            yield_points = YieldPoints(self.progress.on_step)
        store.write_pending(changes, yield_points)

    def _merge(self) -> None:
        """Advances the merge of pending changes, if any. Raises `StoreFull` unless that ends it."""
        store = self._store
        if not isinstance(store, LmdbStore) or not store.is_merging:
            return
        self._reading.close()
        try:
            is_done = store.merge_some()
        except StoreFull:
            self._changes.move_to(self._begin_read())
            raise
        except Exception as error:
            self._usable = False
            self._fail_to_store(error)
        self._changes.move_to(self._begin_read())
        if not is_done:
            raise StoreMerging(
                f"no space to store a large change in {store.path} at once. It is stored in steps,"
                " and the partition then resumes automatically"
            )

    @property
    def awaits_checkpoint(self) -> bool:
        """Whether the store has checkpoints, and the newest lacks a stored entry."""
        store = self._store
        return isinstance(store, LmdbStore) and 0 < store.checkpoints.index < self.stored_index

    def free_buffers(self) -> bool:
        """See `LmdbStore.free_buffers`; false if it should be tried again later."""
        store = self._store
        if not isinstance(store, LmdbStore) or self.is_degraded:
            return True
        if not store.checkpoints.is_current or self.sliced is not None:
            return False
        self._usable = False
        self._reading.close()
        is_freed = store.free_buffers()
        self._changes.move_to(self._begin_read())
        self._usable = True
        return is_freed

    def close(self) -> None:
        """Stores the remaining changes if possible (the log has them too), and closes the
        replica."""
        if self._usable:
            try:
                self.store()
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
        """The applied state and its time in unix milliseconds. The block must not await.

        Unless it is `whole`, the rows of sessions and of the state machine's numbers may be older:
        no query reads them, and they change with every entry.
        """
        assert self._usable, "this replica stopped at an error and must be reopened"
        self._finish(whole=whole)
        return _ReadScope(self._store.read(), self._changes, self._machine.stamp_ms)

    @contextmanager
    def copy(self, yield_points: YieldPoints) -> Generator[ReadTransaction]:
        """The applied state, as `view(whole=False)`, for a block during which entries are applied
        and stored."""
        with self.view(whole=False):
            yield self._changes.copy(yield_points)

    def digest(self) -> str:
        """A digest of the whole state: equal on replicas with the same applied index."""
        self._finish()
        with self._store.read(), self.progress.sequential():
            return "".join(_digest_steps(self._changes))

    def _finish(self, *, whole: bool = True) -> None:
        """Makes rows of what applied entries have left in the context; `whole`: as in `view`."""
        machine = self._machine
        index = machine.applied_index
        if index == (self._finished_index if whole else self._flushed_index):
            return
        was_usable, self._usable = self._usable, False
        try:
            if whole:
                machine.finish(self._changes)
                self._finished_index = index
            else:
                machine.context.flush(self._changes)
        except Exception as error:
            self._fail_to_store(_reported(self._store, error))
        self._flushed_index = index
        self._usable = was_usable

    def _payload(self, entry: RaftLogEntry) -> bytes:
        """The encoded commands of an entry. Other kinds of entries have none; they are applied
        here."""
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
        elif kind == NOOP_KIND:
            drop_parts(self._changes)  # Of the former leader.
        else:
            raise UnknownCommand(
                f"entry {entry.index} is of kind {kind}, which this version does not know: start"
                " this node with the release that the other nodes run"
            )
        return b""

    def _is_much_unstored(self) -> bool:
        nbytes = self.unstored_bytes
        if nbytes >= self.unstored_bytes_max:
            return True
        return nbytes >= UNSTORED_BYTES_MAX and not self.can_slice

    def _begin_read(self) -> ReadTransaction:
        """Opens a read transaction that lasts until the next write to the store."""
        self._reading = ExitStack()
        txn = self._reading.enter_context(self._store.read())
        return RowCountingReadTransaction(verified_reads(txn), self.progress)
