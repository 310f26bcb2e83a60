"""Salvages one partition: reads what is intact, applies the log, and rebuilds."""

import shutil
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from cluster.primitives.context import Context
from cluster.restore.salvage.losses import LostObject, LostRowDescriber
from cluster.restore.salvage.pages import DamagedLmdbReader, LostRange
from cluster.restore.salvage.rebuilding import rebuild
from cluster.restore.salvage.replaying import INCONSISTENT, SalvageLogReplayer
from cluster.restore.salvage.row_repair import STATE_KEY, RowRepairer
from cluster.restore.states import ScratchPartitionStores
from cluster.state.errors import CorruptState
from cluster.state.store import Store, Table
from cluster.storage.checkpoint_file import read_metas
from cluster.storage.records import RaftLogEntry
from flo._backup.files import Advance, BackupError, unreadable
from flo._util.display import moment

_BATCH_ROWS = 10_000


class SalvageSource(NamedTuple):
    """A state file, and the log that continues it."""

    file: Path | None
    """None for the empty state before the first entry."""
    entry: int | None
    """The last one in the file, if that is known without reading it."""
    level: int
    """Counts if the file has lost its own."""
    batches: Callable[[int], Iterable[list[RaftLogEntry]]]
    """The entries after a given one. Raises BackupError where the log is damaged."""


class SalvageResult(NamedTuple):
    entry: int
    stamp_ms: int
    rows: int
    lost: list[LostObject]
    damaged: set[Table]


def salvage(
    states: ScratchPartitionStores, number: int, origin: SalvageSource, advance: Advance
) -> SalvageResult:
    """Replaces a partition of `states`. Raises BackupError if the file gives nothing."""
    folder, lost = states.folder / "readable", list[str]()
    states.drop(number)
    for each in (folder, states.folder_of(number)):
        shutil.rmtree(each, ignore_errors=True)
    store = states.open_store(number, folder)
    try:
        holes = [] if origin.file is None else _copy_rows(origin.file, store, advance)
        store.merge_all()
        damaged = {each.table for each in holes}
        with store.write() as txn:
            is_placed = origin.entry is not None or txn.get(Table.META, STATE_KEY) is not None
            RowRepairer(txn, damaged, lost.append).mend(origin.entry or 0, origin.level)
            names = LostRowDescriber(txn)
            lost[:0] = [name for hole in holes for name in names.of(hole)]
        context = Context(number, states.partition_count)
        lacks_sessions = bool(damaged & {Table.SESSIONS, Table.META})
        replayer = SalvageLogReplayer(context, lost.append, lacks_sessions=lacks_sessions)
        with store.read() as stored:
            replayer.machine.load(stored)
        try:
            if not is_placed:
                raise BackupError("the state's last applied log index is unreadable")
            for entries in origin.batches(replayer.machine.applied_index):
                replayer.apply(store, entries)
                advance(0)
        except BackupError as error:
            since = f" after {moment(context.stamp_ms)}" * bool(context.stamp_ms)
            lost.append(f"any writes{since}: {error}")
        with store.write() as txn:
            RowRepairer(txn, damaged, lost.append).prepare_export()
        with store.read() as stored:
            rows = sum(1 for table in Table if table for _ in stored.scan(table, b""))
            rebuild(states, context, stored, advance, lost.append)
    except INCONSISTENT as error:
        raise BackupError(f"{origin.file} cannot be salvaged: {error}") from error
    finally:
        store.discard()
        shutil.rmtree(folder)
    listed = [LostObject(number, each) for each in dict.fromkeys(lost)]
    return SalvageResult(replayer.machine.applied_index, context.stamp_ms, rows, listed, damaged)


def _copy_rows(path: Path, store: Store, advance: Advance) -> list[LostRange]:
    metas: tuple[bytes, ...] = ()
    with suppress(OSError, CorruptState):
        metas = read_metas(path.parent)
    try:
        opened = path.open("rb")
    except OSError as error:
        raise unreadable(path, error) from error
    with opened:
        file = DamagedLmdbReader(opened, metas)
        rows, count = file.rows(), _BATCH_ROWS
        while count == _BATCH_ROWS:
            count = 0
            with store.write() as txn:
                for row in islice(rows, _BATCH_ROWS):
                    txn.put(*row)
                    count += 1
            advance(0)
    return [
        LostRange(table, file.full_key(table, first), last and file.full_key(table, last))
        for table, first, last in file.holes
    ]
