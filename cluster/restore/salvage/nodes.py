"""Salvages a partition from the data directories of stopped nodes."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

from cluster.control.directory_files import state_folder
from cluster.restore.node_files import NodeFiles
from cluster.restore.node_replica import OfflineReplicaReader
from cluster.restore.salvage.partitions import SalvageResult, SalvageSource, salvage
from cluster.restore.states import ScratchPartitionStores
from cluster.storage.records import RaftLogEntry
from flo._backup.files import Advance, BackupError


def salvage_best(
    states: ScratchPartitionStores,
    number: int,
    nodes: Sequence[NodeFiles],
    end: int | None,
    advance: Advance,
) -> tuple[NodeFiles, SalvageResult] | None:
    """Tries each file, and takes the one that gets furthest and loses least. `end` is the last
    entry to apply."""
    tried: list[tuple[NodeFiles, SalvageSource, SalvageResult]] = []
    present = None
    for node in nodes:
        for origin in _origins(node, number, end) if number in node.partitions else ():
            present = None
            with suppress(BackupError):
                present = salvage(states, number, origin, advance)
                if present.rows or present.entry > 1:
                    tried.append((node, origin, present))
    if not tried:
        return None
    node, origin, best = max(tried, key=lambda each: _rank(each[2]))
    return node, best if best is present else salvage(states, number, origin, advance)


def _rank(salvaged: SalvageResult) -> tuple[int, int, int]:
    return salvaged.stamp_ms, salvaged.rows, -len(salvaged.lost)


def _origins(node: NodeFiles, number: int, end: int | None) -> Iterator[SalvageSource]:
    wal, damage = node.readable_log
    copy, snapshot = None, None
    with suppress(BackupError):
        copy = None if wal is None else OfflineReplicaReader(node, wal, number)
    with suppress(OSError):
        snapshot = node.snapshot(number)
    batches = partial(_batches, copy, end, damage)
    if copy is not None and not copy.base:
        yield SalvageSource(None, 0, node.level, batches)
    if snapshot is not None:
        yield SalvageSource(snapshot[2], snapshot[0], node.level, batches)
    yield SalvageSource(state_folder(node.path, number) / "data.mdb", None, node.level, batches)


def _batches(
    copy: OfflineReplicaReader | None, end: int | None, damage: str, after: int
) -> Iterator[list[RaftLogEntry]]:
    if copy is None or after < copy.base:
        raise BackupError(damage or "the log does not continue from the state's last applied entry")
    yield from copy.batches(after, min(copy.last, end or copy.last))
    if damage:
        raise BackupError(damage)
