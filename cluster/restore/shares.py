"""Divides the new partitions among processes, and fills those of one.

Each new partition has one writer, which makes the same changes in the same order however the work
is divided. The old states are only read meanwhile.
"""

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from math import gcd
from pathlib import Path
from typing import NamedTuple

from cluster.primitives.view import ReadView
from cluster.restore.move_data import move_data, move_settings
from cluster.restore.move_runs import FunctionRunRepartitioner
from cluster.restore.moving import DataRepartitioner
from cluster.restore.offline import OfflineRequestExecutor
from cluster.restore.states import ScratchPartitionStores, plain_errors
from cluster.restore.workers import run_all
from cluster.state.errors import CorruptState
from cluster.storage.lmdb_errors import DAMAGE
from cluster.storage.lmdb_store import read_copy
from flo._backup.files import Advance


class MovedObjectCounts(NamedTuple):
    objects: int
    dropped_runs: int


class _SourceStateFile(NamedTuple):
    file: Path
    stamp_ms: int
    level: int


def shares_of(former: int, count: int, processes: int) -> list[list[int]]:
    """The new partitions of each process. Those with the same sources stay together, so that few
    processes read an old partition."""
    step, parts = gcd(former, count), min(processes, count)
    targets = sorted(range(count), key=lambda target: target % step)
    return [targets[count * n // parts : count * (n + 1) // parts] for n in range(parts)]


def fill(
    old: OfflineRequestExecutor, new: OfflineRequestExecutor, processes: int, on_objects: Advance
) -> MovedObjectCounts:
    """Moves everything; with a single share, in this process."""
    shares = shares_of(old.partition_count, new.partition_count, processes)
    if len(shares) == 1:
        with ExitStack() as stack:
            views = [stack.enter_context(old.view(number)) for number in old.partitions]
            return _move_all(DataRepartitioner(views, new, on_objects))
    old.states.store()
    sources = []
    for number in old.partitions:
        replica = old.states.replicas[number]
        sources.append(
            _SourceStateFile(old.states.file_of(number), replica.stamp_ms, replica.level)
        )
    made = new.states
    made.store()
    made.close()
    task = partial(_fill_share, sources, made.folder, made.partition_count, now_ms=new.now_ms)
    moved = run_all([partial(task, share) for share in shares], on_objects)
    for number in new.partitions:
        made.add(number)
    return MovedObjectCounts(
        sum(each.objects for each in moved), sum(each.dropped_runs for each in moved)
    )


def _fill_share(
    sources: Sequence[_SourceStateFile],
    folder: Path,
    count: int,
    share: Sequence[int],
    on_objects: Advance,
    *,
    now_ms: int,
) -> MovedObjectCounts:
    with plain_errors(folder), ScratchPartitionStores(folder, count) as made, ExitStack() as stack:
        views = [
            ReadView(stack.enter_context(read_copy(file)), stamp_ms, None, level=level)
            for file, stamp_ms, level in sources
        ]
        # Again, since `read_copy` would take a full disk for damage.
        stack.enter_context(plain_errors(folder))
        made.at_ms = now_ms
        for number in share:
            made.add(number)
        try:
            return _move_all(
                DataRepartitioner(views, OfflineRequestExecutor(made, share), on_objects)
            )
        except DAMAGE as error:
            raise CorruptState(f"LMDB: {error}") from error


def _move_all(move: DataRepartitioner) -> MovedObjectCounts:
    for step in (move_settings, move_data):
        for source, view in enumerate(move.old):
            step(move, source, view.txn)
    runs = FunctionRunRepartitioner(move)
    runs.move_all()
    move.finish()
    return MovedObjectCounts(move.objects, runs.dropped)
