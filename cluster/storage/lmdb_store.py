"""The state of a partition in LMDB.

Commits only reach the page cache, and an operating-system crash may keep any part of them. So a
start returns to the last checkpoint (`checkpoints`), and the log has the rest. `trust` has the
rules for a state without one.
"""

from __future__ import annotations

import errno
import logging
import os
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING, Any, Final

import lmdb

from cluster.state.checksum import seal
from cluster.state.errors import CorruptState, MapFull, StoreFull
from cluster.state.store import (
    LATER_TABLES,
    UNFINISHED_KEY,
    Table,
    refuse_unfinished,
    verified_reads,
    verified_writes,
)
from cluster.storage import files, pending_changes
from cluster.storage.checkpoint_file import has_checkpoint, read_record, roll_back
from cluster.storage.checkpoints import LmdbCheckpoints
from cluster.storage.files import DiskFailed, SyncFailed, sync_path
from cluster.storage.holes import HolePuncher
from cluster.storage.lmdb_errors import (
    DAMAGE,
    access_error,
    means_broken_disk,
    means_full,
    no_address_space,
)
from cluster.storage.lmdb_format import engine_version
from cluster.storage.lmdb_tables import LmdbReadTransaction, LmdbWriteTransaction, Tables
from cluster.storage.pinned_state import LEAKED_PAGES, PinnedLmdbSnapshot
from cluster.storage.start_check import check_pages
from cluster.storage.trust import IntegrityMarkers, needs_full_check, outside_lmdb, set_full_check
from cluster.util.address_space import MORE_ADDRESS_SPACE, map_bytes_for
from cluster.util.read_ahead import ReadAhead
from cluster.util.system_memory import trim_heap
from flo._util.system import IS_LINUX

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from contextlib import AbstractContextManager
    from types import TracebackType

    from cluster.state.overlay import Overlay
    from cluster.state.store import ReadTransaction
    from cluster.state.yield_points import YieldPoints

_log = logging.getLogger(__name__)

_PARTS_PER_STEP: Final = 8
_TABLES: Final = list(Table)
_KEY_TABLES: Final = [
    Table.KV,
    Table.LONG,
    Table.ELEMENTS,
    Table.RUNS,
    Table.RUN_ROWS,
    Table.LISTED,
]

_OLDEST_FORMAT: dict[str, Any] = {"lib_version": 0} if engine_version(0) else {}
"""Arguments that create an environment in the format of LMDB 0.9, whatever LMDB_DEFAULT_LIB_VERSION
says. Existing files are opened in their own format."""


@contextmanager
def read_copy(path: Path) -> Generator[LmdbReadTransaction]:
    """Reads a file that `LmdbStore.copy_to` has written. Raises `CorruptState` and OSError."""
    try:
        env = lmdb.open(
            os.fspath(path), subdir=False, readonly=True, lock=False, max_dbs=len(Table)
        )
    except lmdb.MemoryError as unmapped:
        raise no_address_space(path) from unmapped
    except (lmdb.Error, OSError) as unopened:
        refused = access_error(unopened, path)
        if refused is not None:
            raise refused from unopened
        raise CorruptState(f"{path}: {unopened}") from unopened
    try:
        tables = Tables(env)
        lacking = [table.name for table in tables.lacking() if table not in LATER_TABLES]
        if lacking:
            raise CorruptState(f"{path}: the table {lacking[0]} is missing")
        with env.begin() as txn:
            yield LmdbReadTransaction(txn, tables)
    except lmdb.Error as error:
        raise CorruptState(f"{path}: {error}") from error
    finally:
        env.close()


class _SharedReadTxn:
    """One read transaction that serves all reads until the next commit.

    Opening one costs more than the read itself. It does not prevent the reuse of pages: the store
    retires it before a write begins, which closes it unless a read is still in progress.
    """

    __slots__ = ("_stale", "_store", "_transaction", "_txn", "_users")

    def __init__(self, store: LmdbStore, tables: Tables, pending: Overlay | None) -> None:
        self._store = store
        self._txn = tables.env.begin()
        self._transaction: ReadTransaction = LmdbReadTransaction(self._txn, tables)
        if pending is not None:
            self._transaction = pending.above(verified_reads(self._transaction))
        self._users = 0
        self._stale = False

    def __enter__(self) -> ReadTransaction:
        assert not self._stale, (
            "a read transaction must be entered immediately after it is requested"
        )
        self._users += 1
        return self._transaction

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._users -= 1
        if self._stale:
            self.retire()
        if error is not None:
            self._store.note_damage(error)

    @property
    def is_in_use(self) -> bool:
        return self._users > 0

    def retire(self) -> None:
        """Allows no new reads; closes the transaction when the last read has ended."""
        self._stale = True
        if self._users == 0:
            self._txn.abort()


class _WriteTxnContext:
    """One write transaction: commits at the end of its block, or is rolled back."""

    __slots__ = ("_is_slice", "_store", "_tables", "_txn")

    def __init__(self, store: LmdbStore, tables: Tables, *, is_slice: bool = False) -> None:
        self._store = store
        self._tables = tables
        self._is_slice = is_slice

    def __enter__(self) -> LmdbWriteTransaction:
        self._store.begin_write()
        self._txn = self._tables.env.begin(write=True)
        return LmdbWriteTransaction(self._txn, self._tables)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is not None:
            self._txn.abort()
            self._store.note(error)
            return
        try:
            if self._store.is_between_slices:
                self._mark(LmdbWriteTransaction(self._txn, self._tables))
            self._txn.commit()
        except (lmdb.Error, OSError) as failure:
            self._txn.abort()
            self._store.note(failure)
            raise
        else:
            if not self._is_slice:
                self._store.end_slices()
            self._store.lengthen()
        finally:
            self._store.end_write()

    def _mark(self, txn: LmdbWriteTransaction) -> None:
        if not self._is_slice:
            txn.delete(Table.META, UNFINISHED_KEY)
        elif txn.get(Table.META, UNFINISHED_KEY) is None:
            txn.put(Table.META, UNFINISHED_KEY, seal(UNFINISHED_KEY, b""))


def _nothing() -> None:
    return None


class LmdbStore:
    """Stores a replica's state in an LMDB file, in a directory of its own.

    `boot_id` identifies the current boot of the operating system, since a reboot may lose unsynced
    writes; with None, only content with a checkpoint or from a clean stop is kept. Other content is
    replaced, with a warning in the log, by what the callback `begin_anew` returns: a snapshot file,
    or None for an empty store. If it raises, nothing is deleted. `source` is such a file, or that
    of a closed store, and replaces any content; with `moves_source` it is moved, not copied. Raises
    OSError, and `CorruptState` when files that should be intact are not.

    The file may grow by `growth_bytes` while it is open. Its map is never resized, since that kills
    the process under a reader.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        growth_bytes: int | None = None,
        boot_id: str | None,
        source: Path | None = None,
        moves_source: bool = False,
        begin_anew: Callable[[], Path | None] = _nothing,
    ) -> None:
        self.path = Path(path)
        self._file = self.path / "data.mdb"
        self._sync_lock = Lock()
        self._copies_lock = Lock()
        self._copies = 0
        self._sync_error: Exception | None = None
        self._live_bytes: int | None = None
        self._key_bytes: int | None = None
        self.is_merging = False
        """Whether the file may hold compressed changes, saved on a nearly full disk, that are not
        merged into the tables yet. It then accepts no other writes, and is not copied."""
        self.is_between_slices = False
        """Whether a flush that is split into several commits is in progress, so that the last
        commit may be an inconsistent state."""
        self._whole_for_copy: lmdb.Transaction[bytes] | None = None
        self._pending: Overlay | None = None
        self._merge_count = 0
        self._free_bytes_min = 0
        self._trust = IntegrityMarkers(self.path, boot_id)
        self._trust.prepare(source, begin_anew, moves_source=moves_source)
        self.lacked_boot_id = self._trust.lacked_boot_id
        file_bytes = self._file.stat().st_size if self._file.exists() else 0
        self.map_bytes = map_bytes_for(file_bytes, growth_bytes)
        self.read_ahead = ReadAhead(self._file)
        self._env = self._open_env(is_new=not file_bytes)
        try:
            self._check_length()
            self._length = self.used_bytes
            self.checkpoints = LmdbCheckpoints(self._env, self._file, self._sync)
            self._tables = Tables(self._env)
            if any(table not in LATER_TABLES for table in self._tables.lacking()):
                self._trust.revoke()
                self._tables.complete()
            self.lengthen()
        except BaseException as failure:
            self._env.close()
            if isinstance(failure, DAMAGE):
                raise CorruptState(f"{path}: {failure}") from failure
            raise
        self._reader: _SharedReadTxn | None = None
        self._pinned: list[PinnedLmdbSnapshot] = []
        self.holes = HolePuncher(self._tables, self._file)

    def _open_env(self, *, is_new: bool) -> lmdb.Environment:
        try:
            return lmdb.open(
                os.fspath(self.path),
                map_size=self.map_bytes,
                max_dbs=len(Table),
                sync=False,
                metasync=False,
                writemap=False,  # with it, a full disk is a SIGBUS
                **(_OLDEST_FORMAT if is_new else {}),
            )
        except lmdb.MemoryError as unmapped:
            raise no_address_space(self._file) from unmapped
        except DAMAGE as error:
            raise CorruptState(f"{self.path}: {error}") from error

    def free_buffers(self) -> bool:
        """Reopens the file, since LMDB keeps the page buffers of its largest commit until it is
        closed. Call it between commits. False, without an effect, while a reader or a checkpoint
        needs the environment. Raises `DiskFailed`."""
        self.end_write()
        with self._copies_lock:
            if self._copies or not self.checkpoints.can_reopen():
                return False
            self._reopen(None)
        trim_heap()
        return True

    def _reopen(self, checkpoint: bytes | None) -> None:
        self._env.close()
        try:
            if checkpoint is not None:
                roll_back(self._file, checkpoint)
            self._env = self._open_env(is_new=False)
            self._tables.move_to(self._env)
            self.checkpoints.move_to(self._env)
        except (lmdb.Error, OSError, CorruptState) as error:
            raise DiskFailed(self._file, "reopened", error) from error
        self.read_ahead.note_new_map()

    @contextmanager
    def _copying(self) -> Generator[None]:
        with self._copies_lock:
            self._copies += 1
        try:
            yield
        finally:
            with self._copies_lock:
                self._copies -= 1

    @property
    def is_complete(self) -> bool:
        """Whether the last commit is a consistent state: no flush or merge of changes is only
        partly committed."""
        return not self.is_merging and not self.is_between_slices

    def pin(self) -> PinnedLmdbSnapshot:
        """Opens a read-only view of the last commit for other threads. It is closed with the store
        at the latest."""
        assert self.is_complete, "cannot pin the state for copying while its tables are incomplete"
        self._pinned = [each for each in self._pinned if not each.is_closed]
        self._pinned.append(PinnedLmdbSnapshot(self._tables, self._sync))
        return self._pinned[-1]

    def _close_env(self) -> None:
        for each in self._pinned:
            each.close()
        self._env.close()

    def check_pages(self, budget: int | None) -> str | None:
        """Checks the file's pages before the first read; see `start_check`. Returns a description
        of damage that is limited to some keys, whose verified reads then fail. Raises
        `CorruptState` for other damage."""
        walk = self._tables.walk(self._env.info()["last_txnid"])
        if walk is None:
            return None
        with outside_lmdb(self.path):
            damaged = check_pages(walk, None if needs_full_check(self.path) else budget)
        self._tables.known.damaged = damaged
        set_full_check(self.path, is_needed=bool(damaged))
        return f"table {damaged[0].table.name}: {damaged[0].why}" if damaged else None

    def read(self) -> AbstractContextManager[ReadTransaction]:
        """The last committed state; all reads until the next commit share one LMDB transaction."""
        reader = self._reader
        if reader is None:
            reader = self._reader = _SharedReadTxn(self, self._tables, self._pending)
        return reader

    def write(self) -> AbstractContextManager[LmdbWriteTransaction]:
        """A transaction that commits without a sync; see `cluster.state.store.Store.write`."""
        assert not self.is_merging, (
            "cannot write directly to the state file while buffered changes are pending"
        )
        return _WriteTxnContext(self, self._tables)

    @property
    def can_slice(self) -> bool:
        """Whether a flush may be split into several commits. That needs a checkpoint, to undo a
        partial flush after a crash."""
        return self.checkpoints.has_any and not self.is_merging and not self._trust.is_untrusted

    def begin_slices(self) -> None:
        """Begins a flush in several commits. Until `write` commits the last, reads, copies and
        checkpoints see the current state, without what `write_slice` commits. Raises OSError."""
        assert self.checkpoints.has_any, "this state must be stored in one commit"
        self.read()
        self.checkpoints.begin_slices()
        with self._copies_lock:
            self._whole_for_copy, self.is_between_slices = self._env.begin(), True

    def write_slice(self) -> AbstractContextManager[LmdbWriteTransaction]:
        assert self.is_between_slices, "slices must be announced, so that nobody reads them"
        return _WriteTxnContext(self, self._tables, is_slice=True)

    def end_slices(self) -> None:
        """Ends a flush that was split into several commits, if any. Called after a commit that
        leaves a consistent state."""
        if self.is_between_slices:
            self.checkpoints.end_slices()
            with self._copies_lock:
                unused, self._whole_for_copy = self._whole_for_copy, None
                self.is_between_slices = False
            if unused is not None:
                unused.abort()

    def undo_slices(self) -> bool:
        """Rolls back the commits of an unfinished multi-commit flush, which frees their disk space.
        Returns false, without an effect, while the state is read or copied, or its checkpoint is
        older. Raises `DiskFailed`."""
        with self._copies_lock:
            if self._copies or self._reader is None or self._reader.is_in_use:
                return False
            if not self.checkpoints.can_reopen(1 if self._whole_for_copy is None else 2):
                return False
            try:
                checkpoint = read_record(self.path)
            except (OSError, CorruptState):
                return False
            self._whole_for_copy, self.is_between_slices = None, False
            self.checkpoints.end_slices()
            self.end_write()
            self._reopen(checkpoint)
        self._length, self._live_bytes = self.used_bytes, None
        with suppress(OSError):
            os.truncate(self._file, self._length)
        self.begin_slices()
        return True

    def write_pending(self, changes: Overlay, yield_points: YieldPoints) -> None:
        """Commits changes in compressed form, to be merged into the tables later; see
        `pending_changes`. Raises `StoreFull`."""
        writer = self.write()
        self.is_merging = True  # Before the commit, for `copy_to`.
        try:
            with writer as txn:
                pending = pending_changes.write_parts(verified_writes(txn), changes, yield_points)
        except BaseException:
            self._set_pending(None)
            raise
        self._set_pending(pending)

    def load_pending(self) -> None:
        """After opening the file, makes reads see the changes that it holds in compressed form, not
        yet merged into the tables. Raises `CorruptState`, also for a partly committed flush."""
        with self.read() as txn:
            refuse_unfinished(txn)
            pending = pending_changes.read_parts(verified_reads(txn))
        if pending is not None:
            self._set_pending(pending)

    def merge_some(self) -> bool:
        """Merges a few compressed chunks of changes, saved on a nearly full disk, into the tables;
        true when none is left. After using half of the free disk space it waits for a checkpoint,
        which frees the replaced pages. Raises `StoreFull`."""
        if self.checkpoints.is_current:
            self._free_bytes_min = self._free_bytes() // 2
        for _ in range(_PARTS_PER_STEP):
            if self.is_merging and self._free_bytes() >= self._free_bytes_min:
                self._merge_part()
        return not self.is_merging

    def merge_all(self) -> None:
        """Merges into the tables all changes that a flush had stored compressed for lack of disk
        space. Use it instead of `load_pending` on a copied state file, which has no checkpoints and
        may be damaged."""
        with self.read() as txn:
            pages = txn.stored_rows() if isinstance(txn, LmdbReadTransaction) else None
            refuse_unfinished(txn if pages is None else pages)
            self.is_merging = pending_changes.has_parts(txn if pages is None else pages)
        while self.is_merging:
            self._merge_part()

    @property
    def merge_needs_checkpoint(self) -> bool:
        """Whether a checkpoint is needed to free pages although no new entry was applied. This
        happens when changes that a flush stored compressed, for lack of disk space, are later
        merged into the tables."""
        return self._merge_count > 0 and not self.checkpoints.is_current

    def _merge_part(self) -> None:
        with _WriteTxnContext(self, self._tables) as txn:
            has_more = pending_changes.merge_part(verified_writes(txn))
        if not has_more:
            self._set_pending(None)

    def _set_pending(self, pending: Overlay | None) -> None:
        self._merge_count += 1
        self._pending = pending
        self.is_merging = pending is not None
        self._free_bytes_min = self._free_bytes() // 2
        self.end_write()

    def _free_bytes(self) -> int:
        return files.free_bytes(self.path) or 0

    def _refuse_incomplete_copy(self, merge_count: int) -> None:
        if self.is_merging or merge_count != self._merge_count:
            raise OSError(
                errno.ENOSPC,
                "the state file is busy: a large change is being written in steps",
            )

    @property
    def used_bytes(self) -> int:
        """Size of the content on disk."""
        return (self._env.info()["last_pgno"] + 1) * self._env.stat()["psize"]

    @property
    def live_bytes(self) -> int:
        """Size of the pages that hold data."""
        if self._live_bytes is None:
            try:
                self._live_bytes = self._tables.live_bytes(_TABLES)
            except lmdb.Error:  # A read or a write of the damaged table reports it.
                return self.used_bytes
        return self._live_bytes

    @property
    def key_bytes(self) -> int:
        """The total size of the tables that commands read at random: those of key-value pairs,
        Redis collection elements and workflow runs."""
        if self._key_bytes is None:
            try:
                self._key_bytes = self._tables.live_bytes(_KEY_TABLES)
            except lmdb.Error:
                return 0
        return self._key_bytes

    def copy_to(self, descriptor: int) -> None:
        """Writes the last whole state to a file, without free pages; callable in any thread.

        Reads and writes continue meanwhile. Raises OSError, CorruptState, and SyncFailed if the
        disk has lost writes: then the copy may lack them, and the log must keep them.
        """
        with self._copying():
            self._copy_to(descriptor)

    def _copy_to(self, descriptor: int) -> None:
        merge_count = self._merge_count
        self._refuse_incomplete_copy(merge_count)
        try:
            with self._begin_whole() as txn, self.read_ahead.sequential():
                self._env.copyfd(descriptor, compact=True, txn=txn)
        except lmdb.IncompatibleError as leak:
            self._trust.mark_untrusted()
            raise CorruptState(LEAKED_PAGES) from leak
        except lmdb.Error as error:
            self.note_damage(error)
            code = errno.ENOSPC if means_full(error, self.path) else errno.EIO
            raise OSError(code, f"cannot copy the state: {error}") from error
        self._refuse_incomplete_copy(merge_count)
        self._sync()

    def _begin_whole(self) -> lmdb.Transaction[bytes]:
        with self._copies_lock:
            if not self.is_between_slices:
                return self._env.begin()
            txn, self._whole_for_copy = self._whole_for_copy, None
        if txn is None:
            raise OSError(errno.EBUSY, "the state file is busy: changes are being stored")
        return txn

    def discard(self) -> None:
        """Closes without a sync, since the content is about to be replaced."""
        self.end_write()
        self._close_env()

    def close(self) -> None:
        """Takes a final checkpoint and closes the store. A store without checkpoints is synced and
        marked as clean instead.

        If that fails, or a flush is only partly committed, the next start recovers the store as
        after a power cut.
        """
        if self.is_between_slices:
            self.discard()
            return
        self.end_write()
        try:
            if not has_checkpoint(self.path):
                self._sync()
                self._trust.declare_clean()
            elif not self.checkpoints.is_current and not self._trust.is_untrusted:
                self.checkpoints.begin(0)()
        except (OSError, SyncFailed) as error:
            _log.error(
                "%s could not be synced and is rebuilt at the next start: %s. Check the disk",
                *(self.path, error.__cause__ or error),
            )
        finally:
            self._close_env()

    def begin_write(self) -> None:
        """Prepares the store for a write transaction: removes the clean-shutdown marker, and
        creates any missing tables."""
        self._trust.revoke()
        self.end_write()
        # Not at the start: the store of an earlier release must open on a full disk too.
        if self._tables.lacking():
            try:
                self._tables.complete()
            except (lmdb.Error, OSError) as failure:
                self.note(failure)
                raise
            finally:
                self.lengthen()

    def end_write(self) -> None:
        """Called by a write transaction after its commit: the next read opens a new transaction."""
        if self._reader is not None and not self.is_between_slices:
            self._reader.retire()
            self._reader = None

    def note(self, error: BaseException) -> None:
        """Called with the error that ended a write transaction. Raises `StoreFull`, `CorruptState`
        or `DiskFailed` in place of errors of LMDB."""
        if isinstance(error, lmdb.MapFullError):
            raise MapFull(
                f"the state in {self.path} has outgrown its memory map of {self.map_bytes >> 20} "
                "MiB. Restart the node to resize the map; for a much larger one, "
                f"{MORE_ADDRESS_SPACE}"
            ) from error
        if isinstance(error, (lmdb.Error, OSError)):
            if means_full(error, self.path):
                with suppress(OSError):  # The pages that it has appended would keep the disk full.
                    os.truncate(self._file, self.used_bytes)
                raise StoreFull(
                    f"no space for the state in {self.path}: {error}. Free space on this disk; "
                    "the node then resumes automatically"
                ) from error
            if means_broken_disk(error):
                self._trust.mark_untrusted()
                raise DiskFailed(self._file, "written", error) from error
        self.note_damage(error)

    def note_damage(self, error: BaseException) -> None:
        """Called with the error that ended any transaction: damaged content is not opened again.
        Raises `CorruptState` in place of errors of LMDB."""
        if isinstance(error, CorruptState):
            self._trust.mark_untrusted()
        elif isinstance(error, DAMAGE):
            self._trust.mark_untrusted()
            raise CorruptState(f"LMDB: {error}") from error

    def lengthen(self) -> None:
        """Extends the file to its last page after a commit, and invalidates the cached table sizes.
        LMDB does not write trailing free pages, but a short file would look truncated when it is
        next opened."""
        used, self._live_bytes, self._key_bytes = self.used_bytes, None, None
        self.checkpoints.committed(used - self._length)
        self._length = used
        if self._file.stat().st_size < used:
            with suppress(OSError):
                os.truncate(self._file, used)

    def _sync(self) -> None:
        """Syncs the state file; callable in any thread. Raises SyncFailed, also after an earlier
        failure: the kernel reports lost writes only once."""
        with self._sync_lock:
            if self._sync_error is None:
                try:
                    self._env.sync(True)
                    if not IS_LINUX:  # LMDB's sync may stop at the drive's cache on macOS.
                        sync_path(self._file)
                except (lmdb.Error, SyncFailed) as error:
                    self._sync_error = error
                    self._trust.mark_untrusted()
            if self._sync_error is not None:
                raise SyncFailed(self._file, self._sync_error) from self._sync_error

    def _check_length(self) -> None:
        """Raises `CorruptState` if the file ends before its last page: reading it would be a
        SIGBUS."""
        used, there = self.used_bytes, self._file.stat().st_size
        if used > there:
            raise CorruptState(f"the file ends after {there} of {used} bytes: it was truncated")
