"""Collects changes for the partitions of a new cluster, and makes them in batches."""

from collections.abc import Callable, Sequence
from functools import partial
from math import gcd

from cluster.primitives.context import Context
from cluster.primitives.sizes import bytes_of
from cluster.primitives.transfer.commands import restore
from cluster.primitives.transfer.import_runs import restore_runs
from cluster.primitives.view import ReadView
from cluster.restore.offline import OfflineRequestExecutor
from flo._backup.files import Advance, BackupError
from flo._export.documents import describe
from flo.wire.messages.export import (
    EXPIRED,
    IMPORT_FINISH,
    NUMBERED_ROW_AT,
    ROW_KIND_AT,
    RUN_KINDS,
    WRITTEN,
    Numbered,
    Row,
)
from flo.wire.routing import partition_of, stream_home

_SOURCE = 1
_BATCH_BYTES = 16 << 20
_CHANGE_BYTES = 512


def is_power_of_two(count: int) -> bool:
    return not count & (count - 1)


class DataRepartitioner:
    """From all old partitions to the share that `new` has. The changes of one partition keep their
    order; those for other shares are ignored."""

    def __init__(
        self, old: Sequence[ReadView], new: OfflineRequestExecutor, on_objects: Advance
    ) -> None:
        self.old = old
        self.new = new
        self.share = frozenset(new.partitions)
        self.step = gcd(len(old), new.partition_count)
        """The old and the new partition of a name are equal modulo this."""
        remainders = {target % self.step for target in self.share}
        self.sources = [each for each in range(len(old)) if each % self.step in remainders]
        """The old partitions that have names of this share."""
        self.keeps_slots = is_power_of_two(len(old)) and is_power_of_two(new.partition_count)
        """Whether the slot in an id still leads to the partition of the name that it came from."""
        self.objects = 0
        self._told = 0
        self._on_objects = on_objects
        self._changes: dict[int, list[Callable[[Context], object]]] = {}
        self._bytes = 0

    def home(self, namespace: bytes, name: bytes, /) -> int:
        return partition_of(namespace, name, self.new.partition_count)

    def stream_home(self, namespace: bytes, name: bytes) -> int:
        return self.home(namespace, stream_home(name))

    def heirs(self, source: int, /) -> range:
        """The new partitions that may get names of an old one."""
        step = self.step if self.keeps_slots else 1
        return range(source % step, self.new.partition_count, step)

    def takes(self, source: int, target: int) -> bool:
        """Whether an object that was found in one of `sources` belongs to this share."""
        if target in self.share:
            return True
        if (target - source) % self.step:  # The target's process may never read this source.
            raise BackupError(
                f"partition {source} contains an object that belongs to another partition, so it "
                "cannot be restored in parallel: restore with --processes 1"
            )
        return False

    def add(self, target: int, change: Callable[[Context], object], nbytes: int = 0) -> None:
        if target not in self.share:
            return
        self._changes.setdefault(target, []).append(change)
        self._bytes += _CHANGE_BYTES + nbytes
        if self._bytes >= _BATCH_BYTES:
            self.flush()

    def add_rows(self, target: int, rows: list[Numbered]) -> None:
        """Imports exported rows."""
        nbytes = sum(_CHANGE_BYTES + bytes_of(row) for _, row in rows)
        self.add(target, partial(_import, rows, self.refuse), nbytes)

    def refuse(self, row: Row) -> None:
        """Called with a row that its new partition has not accepted."""
        raise BackupError(
            f"{describe(row)} cannot be imported into its new partition: restore without "
            "--partitions"
        )

    def flush(self) -> None:
        while self._changes:
            target, changes = self._changes.popitem()
            with self.new.changing(target) as context:
                for change in changes:
                    change(context)
        self._bytes = 0
        self._on_objects(self.objects - self._told)
        self._told = self.objects

    def finish(self) -> None:
        """Ends the import, which joins callers and their children."""
        self.flush()
        for target in self.new.partitions:
            more: object = True
            while more:
                with self.new.changing(target) as context:
                    more = restore(context, (0, 0, 0, 0, _SOURCE, IMPORT_FINISH, ()))[2]


def _import(rows: list[Numbered], refuse: Callable[[Row], None], context: Context) -> None:
    handler = restore_runs if rows[0][NUMBERED_ROW_AT][ROW_KIND_AT] in RUN_KINDS else restore
    outcomes = handler(context, (0, 0, 0, 0, _SOURCE, 0, tuple(rows)))[1]
    assert isinstance(outcomes, bytes)
    for (_, row), outcome in zip(rows, outcomes, strict=True):
        if outcome not in (WRITTEN, EXPIRED):
            refuse(row)
