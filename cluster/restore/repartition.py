"""Makes states with another number of partitions, as they are at the moment of the given ones."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.control.topology import CONTROL
from cluster.levels import encode_level, release_of
from cluster.primitives.kv.notifier import read_setting, write_setting
from cluster.primitives.transfer.commands import VERSIONS_APART
from cluster.restore.move_runs import count_runs
from cluster.restore.moving import is_power_of_two
from cluster.restore.offline import OfflineRequestExecutor
from cluster.restore.shares import fill
from cluster.restore.states import ScratchPartitionStores, plain_errors
from cluster.storage.records import LEVEL_KIND, RaftLogEntry
from flo._backup.files import BackupError, make_folder


class RepartitionResult(NamedTuple):
    states: ScratchPartitionStores
    objects: int
    dropped_runs: int


@contextmanager
def repartitioned(
    states: ScratchPartitionStores,
    count: int,
    folder: Path,
    on_objects: Callable[[int], None],
    *,
    drop_runs: bool = False,
    processes: int = 1,
) -> Iterator[RepartitionResult]:
    """New states in `folder`, which is made anew; the given ones if they have this count.

    `states` are changed: their posts get delivered. `on_objects` is told how many more objects are
    moved. Raises BackupError, and OSError or StoreFull for `folder`.
    """
    if count == states.partition_count:
        yield RepartitionResult(states, 0, 0)
        return
    if folder.exists():
        shutil.rmtree(folder)
    make_folder(folder)
    with plain_errors(folder), ScratchPartitionStores(folder, count) as made:
        old = OfflineRequestExecutor(states)
        _check_runs(old, count, drop_runs=drop_runs)
        _settle(old)
        _check_runs(old, count, drop_runs=drop_runs)  # Posts and events may have started some.
        new = _found(old, made)
        moved = fill(old, new, processes, on_objects)
        new.settle()
        _copy_control(states, made)
        yield RepartitionResult(made, *moved)


def _check_runs(old: OfflineRequestExecutor, count: int, *, drop_runs: bool) -> None:
    former = old.partition_count
    if drop_runs or (is_power_of_two(former) and is_power_of_two(count)):
        return
    if runs := count_runs(old):
        lower = 1 << count.bit_length() - 1
        others = f"a power of two, such as {lower} or {2 * lower}"
        raise BackupError(
            f"run ids encode their partition, and the backup has {runs:,} run{'s' * (runs > 1)} "
            f"with ids for {former} partitions, which do not fit {count}: choose "
            f"{(others if is_power_of_two(former) else former)}, or add --drop-runs, which omits "
            "all runs, finished or not"
        )


def _settle(old: OfflineRequestExecutor) -> None:
    for number in old.partitions:
        old.apply(
            number
        )  # So a restore that continues does not compare it with the restore point's digest.
        with old.changing(number) as context:
            # In the copies of stopped nodes, a target may know later posts than their source.
            context.last_id += VERSIONS_APART
    old.settle()


def _found(old: OfflineRequestExecutor, made: ScratchPartitionStores) -> OfflineRequestExecutor:
    """Empty partitions with the level and settings of the old ones, and numbers above theirs."""
    level = max(old.states.replicas[number].level for number in old.partitions)
    entry = RaftLogEntry(1, 1, bytes([LEVEL_KIND]) + encode_level(level, release_of(level)))
    former = []
    events = (0, 0)
    for number in old.partitions:
        with old.changing(number) as context:
            former.append(context)
            events = max(events, read_setting(context.txn))
    revision = max(each.revision for each in former) + 1
    last_id = max(each.last_id for each in former)
    is_bounded = any(each.bounds.default is not None for each in former)
    all_counted = all(each.bounds.all_counted for each in former)
    made.at_ms = old.states.at_ms
    for number in range(made.partition_count):
        made.add(number).apply([entry], entry.index)
    new = OfflineRequestExecutor(made)
    new.now_ms = old.now_ms
    for number in new.partitions:
        with new.changing(number) as context:
            context.revision, context.last_id = revision, last_id
            if is_bounded:
                context.bounds.found(context.txn, is_empty=all_counted)
            if events[0]:
                write_setting(context.txn, *events)
    return new


def _copy_control(states: ScratchPartitionStores, made: ScratchPartitionStores) -> None:
    if CONTROL in states.replicas:
        states.replicas[CONTROL].flush()
        path = made.folder / "control.snapshot"
        with path.open("wb") as file:
            states.stores[CONTROL].copy_to(file.fileno())
        made.add(CONTROL, path)
