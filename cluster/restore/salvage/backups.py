"""Restores a backup, and salvages the partitions that damage keeps from being restored."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from cluster.control.topology import CONTROL
from cluster.gate.grants import ApiKeyTable
from cluster.levels import NEWEST
from cluster.restore.node_keys import write_keys
from cluster.restore.replay import BATCH_BYTES, replay
from cluster.restore.salvage.losses import LostObject
from cluster.restore.salvage.partitions import SalvageSource, salvage
from cluster.restore.salvage.rebuilding import rejoin_callers
from cluster.restore.states import ScratchPartitionStores
from cluster.state.store import Table
from cluster.storage.records import RaftLogEntry
from flo._backup.files import Advance, BackupError, DamagedError, MismatchError
from flo._backup.manifests import PartitionManifest, read_manifest, time_of
from flo._backup.sets import entries_of


def salvage_backup(
    states: ScratchPartitionStores,
    chain: Sequence[Path],
    advance: Advance,
    warn: Callable[[str], None],
) -> list[LostObject]:
    def tolerate(mismatch: MismatchError) -> None:
        warn(str(mismatch))

    damaged: list[PartitionManifest] = []
    for part in read_manifest(chain[0]).parts:
        try:
            replay(states, map(read_manifest, chain), [part.partition], advance, tolerate)
        except DamagedError as error:
            warn(f"{error}; salvaging it")
            states.drop(part.partition)
            damaged.append(part)
    level = max((each.level for each in states.replicas.values()), default=NEWEST)
    lost = [each for part in damaged for each in _salvage(states, chain, part, level, advance)]
    states.at_ms = time_of(chain[-1])
    if damaged:
        rejoin_callers(states)
    return lost


def _salvage(
    states: ScratchPartitionStores,
    chain: Sequence[Path],
    part: PartitionManifest,
    level: int,
    advance: Advance,
) -> list[LostObject]:
    assert part.snapshot is not None
    number, file = part.partition, chain[0].with_name(part.snapshot.file)
    try:
        origin = SalvageSource(file, part.snapshot.entry, level, partial(_batches, chain, number))
        _, _, _, lost, tables = salvage(states, number, origin, advance)
    except BackupError as error:
        states.begin_empty(number)
        lost, tables = [LostObject(number, f"all its data: {error}")], set(Table)
    if (
        number == CONTROL
        and Table.KV in tables
        and not (states.api_keys() or ApiKeyTable()).is_closed
    ):
        write_keys(states, ApiKeyTable()._replace(version=1 << 32, is_closed=True))
        lost.append(
            LostObject(
                number, "any API keys: clients need one, so run `flo key create` with --secret-file"
            )
        )
    return lost


def _batches(chain: Sequence[Path], number: int, index: int) -> Iterator[list[RaftLogEntry]]:
    """Each entry has a checksum of its own, so those before the damage of a file count."""
    batch, size = list[RaftLogEntry](), 0
    try:
        for path in chain:
            for _, term, data in entries_of(read_manifest(path), [number]):
                index, size = index + 1, size + len(data)
                batch.append(RaftLogEntry(index, term, data))
                if size >= BATCH_BYTES:
                    yield batch
                    batch, size = [], 0
    except DamagedError:
        yield batch
        raise
    yield batch
