"""How a replica's applied changes get from memory into its store: in one commit, in several, or on
a nearly full disk as compressed chunks that are merged into the tables later."""

from __future__ import annotations

import logging
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final, NoReturn, cast

import lmdb

from cluster.levels import PENDING_CHANGES
from cluster.partition.progress import (
    RowCounter,
    RowCountingReadTransaction,
    RowCountingWriteTransaction,
)
from cluster.partition.sliced_store import SlicedFlush
from cluster.primitives.usage.meter import UsageMeter
from cluster.state.errors import CorruptState, MapFull, StoreFull, StoreMerging
from cluster.state.machine import read_configuration
from cluster.state.overlay import Overlay
from cluster.state.store import verified_reads, verified_writes
from cluster.state.yield_points import NO_YIELD_POINTS, YieldPoints
from cluster.storage.lmdb_errors import DISK_ERRORS
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.pending_changes import saves_space
from cluster.util.failure import ApplyFailure

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.state.machine import StateMachine
    from cluster.state.store import ReadTransaction, Store, WriteTransaction
    from cluster.util.read_ahead import ReadAhead


logger = logging.getLogger("flo.partition")

UNFLUSHABLE_BYTES_MAX: Final = 64 << 20
"""Maximum size of the changes that a degraded replica keeps in memory when damage prevents their
flush."""


def reported(store: Store, error: Exception) -> Exception:
    """Reports an error from the replica's long-lived read transaction to `store`, which records
    damage. Returns `CorruptState` for LMDB's corruption errors, and any other error unchanged."""
    reading = store.read()
    reading.__enter__()
    try:
        reading.__exit__(type(error), error, error.__traceback__)
    except CorruptState as damage:
        return damage
    return error


class StoredState:
    """A replica's store, and the overlay of applied changes that are not flushed to it yet.
    `Replica` makes the changes."""

    def __init__(self, store: Store, machine: StateMachine, read_ahead: ReadAhead | None) -> None:
        self.progress = RowCounter(read_ahead)
        self._store = store
        self.may_slice = False
        """Whether a flush may be split into several commits. Set by the scheduler, which must then
        call `flush_slice` often enough."""
        self.sliced: SlicedFlush | None = None
        """The multi-commit flush in progress, or None. Reads look at the newer changes first, then
        at this flush's changes, then at the store."""
        self.unflushed_apply_s = 0.0
        """The time spent applying entries since the last flush began, which estimates their replay
        time. The caller of `apply` adds to it."""
        self._lacked_space = False
        """True from a `StoreFull` until a complete flush succeeds. Flushes are not split into
        several commits meanwhile."""
        self._bytes_before_entry = 0
        self._machine = machine
        self._usable = True
        """False while the state is being changed or flushed, and permanently after a fatal error or
        closing. `apply`, `view` and flushes assert it."""
        self.is_unflushable = False
        """Whether damage has made a degraded replica's flush fail. Changes then stay in memory, up
        to `UNFLUSHABLE_BYTES_MAX`."""
        self.is_degraded = False
        """Whether the replica runs on a damaged state; see `cluster/repair/degrading.py`."""
        self.failure: ApplyFailure | None = None
        """The first exception that an entry has caused, whatever its type, with the entry's index.
        It is never reset."""
        if isinstance(store, LmdbStore):
            store.load_pending()
        with store.read() as stored:
            txn = verified_reads(stored)
            machine.load(txn)
            read_configuration(txn)  # Damage that is found now makes a start rebuild the state.
        self.flushed_index = machine.applied_index
        """The index of the last entry whose changes are all in the store. It never decreases, and
        flushed_index <= applied_index."""
        self.meter = UsageMeter(self.flushed_index)
        self.uncheckpointed_bytes = 0
        """Size of the changes that were flushed since the last checkpoint began."""
        self._written_back_index = self._finished_index = machine.applied_index
        """The applied index up to which the state machine's cache of decoded records has been
        encoded into rows, so that reads see them. `_finished_index` is the same mark for sessions
        and counters too, and is never higher."""
        self._reading = ExitStack()
        self.yield_points = machine.context.yield_points
        """The points at which `apply` and `flush` may yield. While either is suspended, the state
        must not be read."""
        self._changes = Overlay(self._begin_read(), self.yield_points)
        """The in-memory overlay with the applied changes that are neither flushed nor part of a
        multi-commit flush in progress."""

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry; reads see its changes."""
        return self._machine.applied_index

    @property
    def backing(self) -> Store:
        """The underlying store, for information about its files. Read the applied state through
        `view`."""
        return self._store

    @property
    def unflushed_bytes(self) -> int:
        """Approximate memory taken by changes that are not flushed yet."""
        sliced = self.sliced
        return self._changes.nbytes + (0 if sliced is None else sliced.changes.nbytes)

    @property
    def can_slice(self) -> bool:
        store = self._store
        is_allowed = self.may_slice and not self.is_degraded and not self._lacked_space
        return is_allowed and isinstance(store, LmdbStore) and store.can_slice

    @property
    def key_bytes(self) -> int:
        store = self._store
        return store.key_bytes if isinstance(store, LmdbStore) else 0

    @property
    def merge_needs_checkpoint(self) -> bool:
        store = self._store
        return isinstance(store, LmdbStore) and store.merge_needs_checkpoint

    @property
    def awaits_checkpoint(self) -> bool:
        """Whether the store has checkpoints, and the newest lacks a flushed entry."""
        store = self._store
        return isinstance(store, LmdbStore) and 0 < store.checkpoints.index < self.flushed_index

    def tolerates(self, error: Exception) -> bool:
        """Whether an error fails only the read that raised it, which is so for damage in a degraded
        replica."""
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

    def _fail_to_flush(self, error: Exception) -> NoReturn:
        """Re-raises an error from a flush. Unless the disk or corruption caused it, it first
        records the range of unflushed log entries as the suspected cause, for the stopped replica's
        report."""
        if self.failure is None and not isinstance(error, (CorruptState, *DISK_ERRORS)):
            self.failure = ApplyFailure(error, self.flushed_index + 1, self._machine.applied_index)
        raise error

    def flush_slice(self, has_time: Callable[[], bool], *, may_end: bool = True) -> None:
        """Writes the next commit of a flush that is split into several, beginning one if necessary.
        Only its beginning and its end invalidate open scans. Raises `StoreFull`, after which only
        `flush` continues it."""
        assert self._usable, "this replica stopped at an error and must be reopened"
        sliced = self.sliced or self._begin_slices()
        if sliced is None:
            self._flush_all(NO_YIELD_POINTS)
            return
        self._usable = False
        try:
            is_written = sliced.write_slice(has_time)
        except StoreFull:
            self._usable = self._lacked_space = True
            raise
        except Exception as error:
            self._fail_to_flush(reported(self._store, error))
        self._usable = True
        if is_written and may_end:
            self._end_slices(sliced, NO_YIELD_POINTS)

    def _flush_all(self, yield_points: YieldPoints) -> None:
        assert self._usable, "this replica stopped at an error and must be reopened"
        try:
            if self.sliced is not None:
                self._end_slices(self.sliced, yield_points)
            self._merge()
            is_kept = self.is_unflushable and self.unflushed_bytes <= UNFLUSHABLE_BYTES_MAX
            if self.flushed_index < self._machine.applied_index and not is_kept:
                self._flush_whole(yield_points)
                self._merge()
        except StoreFull:
            self._lacked_space = True
            raise
        self._lacked_space = False

    def _begin_slices(self) -> SlicedFlush | None:
        store = cast("LmdbStore", self._store)
        self._finish()
        try:
            store.begin_slices()
        except OSError:
            return None
        self._usable = False
        try:
            changes, index = self._changes.freeze(), self._machine.applied_index
            self.sliced = SlicedFlush(changes, index, store, self.meter, self.progress)
        except Exception as error:
            self._fail_to_flush(reported(store, error))
        self._usable, self.unflushed_apply_s = True, 0.0
        return self.sliced

    def _end_slices(self, sliced: SlicedFlush, yield_points: YieldPoints) -> None:
        self._usable = False
        try:
            self._write(sliced.changes, sliced.write_remainder, yield_points)
        except StoreFull:
            if sliced.share_done:
                self._undo_slices(sliced)
            self._usable = self._lacked_space = True
            raise
        except Exception as error:
            self._fail_to_flush(reported(self._store, error))
        self._reading.close()
        self._changes.move_to(self._begin_read())
        self._note_flushed(sliced.index, sliced.changes.nbytes)
        self.sliced, self._usable = None, True

    def _undo_slices(self, sliced: SlicedFlush) -> None:
        """Rolls back the commits of a multi-commit flush that ran out of disk space. No checkpoint
        can free their pages, and a compressed form of the changes may fit into that space."""
        store, changes = cast("LmdbStore", self._store), sliced.changes
        self._reading.close()
        is_undone = store.undo_slices()
        changes.move_to(self._begin_read())
        if is_undone:
            self.sliced = SlicedFlush(changes, sliced.index, store, self.meter, self.progress)

    def _flush_whole(self, yield_points: YieldPoints) -> None:
        self._finish()
        self._usable = False
        changes = self._changes
        try:
            changes.write_late()  # While the store can still be read.
            self.meter.before_store(changes, yield_points)
        except Exception as error:
            self._fail_to_flush(reported(self._store, error))
        # An open read transaction would keep LMDB from reusing free pages.
        self._reading.close()
        try:
            self._write(changes, changes.write_to, yield_points)
        except StoreFull:
            changes.move_to(self._begin_read())
            self._usable = True
            raise
        except Exception as error:
            if self.is_unflushable or not (self.is_degraded and isinstance(error, CorruptState)):
                self._fail_to_flush(error)
            logger.error(
                "cannot store changes in the damaged state file, so they stay in memory and in "
                "the log: %s",
                error,
            )
            changes.move_to(self._begin_read())
            self._usable = self.is_unflushable = True
            return
        self.is_unflushable, self.unflushed_apply_s = False, 0.0
        self._note_flushed(self._machine.applied_index, changes.nbytes)
        if yield_points is not NO_YIELD_POINTS:
            changes.release(yield_points)
        changes.begin_anew(self._begin_read())
        self._usable = True

    def _note_flushed(self, index: int, nbytes: int) -> None:
        self.flushed_index = index
        self.meter.stored(index)
        self.uncheckpointed_bytes += nbytes
        self._bytes_before_entry = max(0, self._bytes_before_entry - nbytes)

    def _write(
        self,
        changes: Overlay,
        write: Callable[[WriteTransaction, YieldPoints], None],
        yield_points: YieldPoints,
    ) -> None:
        """Runs `write` in a transaction of the store. If space runs out, saves `changes` as
        compressed chunks to be merged into the tables later, where possible."""
        store = self._store
        try:
            with store.write() as txn:
                write(
                    RowCountingWriteTransaction(verified_writes(txn), self.progress), yield_points
                )
        except StoreFull as error:
            if (
                isinstance(error, MapFull)
                or self.is_degraded
                or self._machine.level < PENDING_CHANGES
            ):
                raise
            if not isinstance(store, LmdbStore) or not saves_space(changes):
                raise
        else:
            return
        if yield_points is NO_YIELD_POINTS:
            yield_points = YieldPoints(self.progress.on_step)
        store.write_pending(changes, yield_points)

    def _merge(self) -> None:
        """Merges some of the changes that were saved in compressed form on a nearly full disk into
        their tables. Raises `StoreFull` while any remain."""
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
            self._fail_to_flush(error)
        self._changes.move_to(self._begin_read())
        if not is_done:
            raise StoreMerging(
                f"no space to store a large change in {store.path} at once. It is stored in steps,"
                " and the partition then resumes automatically"
            )

    def free_buffers(self) -> bool:
        """Frees LMDB's page buffers after a large flush; false if that should be retried later."""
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

    def _finish(self, *, whole: bool = True) -> None:
        """Writes the state machine's cached changes to the overlay as rows; with `whole`, also its
        sessions and counters."""
        machine = self._machine
        index = machine.applied_index
        if index == (self._finished_index if whole else self._written_back_index):
            return
        was_usable, self._usable = self._usable, False
        try:
            if whole:
                machine.finish(self._changes)
                self._finished_index = index
            else:
                machine.context.flush(self._changes)
        except Exception as error:
            self._fail_to_flush(reported(self._store, error))
        self._written_back_index = index
        self._usable = was_usable

    def _begin_read(self) -> ReadTransaction:
        """Opens a read transaction that lasts until the next write to the store."""
        self._reading = ExitStack()
        txn = self._reading.enter_context(self._store.read())
        return RowCountingReadTransaction(verified_reads(txn), self.progress)
