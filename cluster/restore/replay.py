"""Builds the states of a restore point from the snapshots and logs of a backup."""

import errno
import itertools
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from shutil import copyfile
from tempfile import TemporaryDirectory

from cluster.partition.replica import Replica
from cluster.restore.states import ScratchPartitionStores, plain_errors
from cluster.state.errors import CorruptState, UnknownCommand
from cluster.storage.copy_check import check_copy
from cluster.storage.lmdb_format import format_problem
from cluster.storage.records import RaftLogEntry
from flo._backup.files import (
    Advance,
    BackupError,
    DamagedError,
    MismatchError,
    quiet,
    unreadable,
    verify,
)
from flo._backup.manifests import PartitionManifest, RestorePoint, read_manifest
from flo._backup.sets import entries_of
from flo.wire.messages.backup import RECORD_HEAD

BATCH_BYTES = 256 << 10
KEEP_EVERY_BYTES = 32 << 20
"""Of the log; at most so much is applied again after an interruption."""


@contextmanager
def replayed(
    chain: Sequence[Path],
    folder: Path,
    advance: Advance = quiet,
    on_compared: Callable[[RestorePoint], None] = lambda _: None,
    on_mismatch: Callable[[MismatchError], None] | None = None,
) -> Iterator[ScratchPartitionStores]:
    """The states at the last restore point of a chain (`flo._backup.sets.chain_to`), kept in
    `folder`. That is empty, or has what a call with the same chain has left since the machine was
    started.

    Every file is verified before it is used, and the states at every restore point that has
    digests. Raises BackupError, and OSError for `folder`; errors of the states in the block become
    these too. With `on_mismatch`, a state that differs from its digest is only reported.
    """
    first = read_manifest(chain[0])
    with plain_errors(folder), ScratchPartitionStores(folder, first.partition_count) as states:
        numbers = [part.partition for part in first.parts]
        for cut in replay(states, map(read_manifest, chain), numbers, advance, on_mismatch):
            on_compared(cut)
        with _naming_entry(states):
            yield states


def replay(
    states: ScratchPartitionStores,
    cuts: Iterable[RestorePoint],
    numbers: Collection[int],
    advance: Advance,
    on_mismatch: Callable[[MismatchError], None] | None = None,
    *,
    checked: Container[Path] = (),
) -> list[RestorePoint]:
    """Adds some partitions to `states`; returns the restore points that have all digests. The rows
    of the `checked` snapshots are known to be intact."""
    rest = iter(cuts)
    first, compared = next(rest), list[RestorePoint]()
    with _naming_entry(states):
        parts = [part for part in first.parts if part.partition in numbers]
        ends = {part.partition: _load(states, first, part, advance, checked) for part in parts}
        log = _LogReplayer(states, ends, advance)
        for cut in itertools.chain([first], rest):
            log.apply(cut)
            last = compared[-1] if compared else None
            for mismatch in _mismatches(states, first, last, cut, ends):
                if on_mismatch is None:
                    raise mismatch
                on_mismatch(mismatch)
            if all(part.digest for part in cut.parts):
                compared.append(cut)
            states.at_ms = cut.at_ms
        states.store()
    return compared


def check_snapshot(path: Path, advance: Advance) -> None:
    """Checks its pages and rows. Raises DamagedError, or BackupError for an unknown format."""
    if problem := format_problem(path):
        raise BackupError(problem)
    try:
        _check_mapped(path, lambda: advance(0))
    except FileNotFoundError as error:
        raise unreadable(path, error) from error
    except CorruptState as damage:
        raise DamagedError(path, f"is a copy of a damaged state: {damage}") from damage


def _check_mapped(path: Path, on_step: Callable[[], None]) -> None:
    """Some FUSE file systems have no memory maps; a copy in TMPDIR is checked then."""
    try:
        check_copy(path, on_step)
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise
        with TemporaryDirectory(prefix="flo-backup-") as folder:
            check_copy(copyfile(path, Path(folder, path.name)), on_step)


def apply_all(replica: Replica, entries: list[RaftLogEntry]) -> None:
    """Raises what `Replica.apply` raises."""
    while entries:
        entries = entries[len(replica.apply(entries, entries[-1].index)) :]


def _load(
    states: ScratchPartitionStores,
    cut: RestorePoint,
    part: PartitionManifest,
    advance: Advance,
    checked: Container[Path],
) -> int:
    """Returns the last entry of the snapshot."""
    assert part.snapshot is not None, "the first restore point of a backup set must have snapshots"
    path = cut.path.with_name(part.snapshot.file)
    with _blaming(path):
        left = states.resume(part.partition)
        if left is not None:
            advance(part.snapshot.size)
            return part.snapshot.entry
        verify(path, part.snapshot.size, advance)
        if path not in checked:
            check_snapshot(path, advance)
        applied = states.add(part.partition, path).applied_index
    if applied != part.snapshot.entry:
        raise DamagedError(path, f"ends with entry {applied}, not {part.snapshot.entry}")
    return applied


class _LogReplayer:
    """Applies the entries of one restore point after the other, but for those that a state has
    already."""

    def __init__(
        self, states: ScratchPartitionStores, ends: dict[int, int], advance: Advance
    ) -> None:
        self._states = states
        self._ends = ends
        """The last entry of each partition in the files so far."""
        self._advance = advance
        self._unkept = 0
        self._resumed = {
            number: replica.applied_index
            for number, replica in states.replicas.items()
            if number in ends and replica.applied_index > ends[number]
        }

    def apply(self, cut: RestorePoint) -> None:
        parts = [part for part in cut.parts if part.partition in self._ends]
        if all(self._resumed.get(part.partition, -1) >= part.entry for part in parts):
            self._ends |= {part.partition: part.entry for part in parts}
            self._advance(cut.log_bytes)
            return
        path = cut.path.with_name(cut.log)
        verify(path, cut.log_bytes)
        with _blaming(path):
            self._apply_file(cut)
        for part in parts:
            if self._ends.get(part.partition) != part.entry:
                raise DamagedError(
                    path, f"ends before its restore point in partition {part.partition}"
                )

    def _apply_file(self, cut: RestorePoint) -> None:
        batch: list[RaftLogEntry] = []
        size = 0
        before = None
        for part, term, data in entries_of(cut, self._ends):
            if batch and part is not before:
                return  # The partition before lacks entries, which the caller tells.
            replica, before = self._states.replicas[part.partition], part
            index = self._ends[part.partition] = self._ends[part.partition] + 1
            if index > replica.applied_index:
                batch.append(RaftLogEntry(index, term, data))
            size += RECORD_HEAD.size + len(data)
            if size >= BATCH_BYTES or index >= part.entry:
                apply_all(replica, batch)
                self._unkept += size
                if self._unkept >= KEEP_EVERY_BYTES:
                    self._states.store()
                    self._unkept = 0
                self._advance(size)
                batch, size = [], 0


def _mismatches(
    states: ScratchPartitionStores,
    first: RestorePoint,
    compared: RestorePoint | None,
    cut: RestorePoint,
    numbers: Container[int],
) -> Iterator[MismatchError]:
    for part, base in zip(cut.parts, first.parts, strict=True):
        assert base.snapshot is not None
        if part.partition not in numbers:
            continue
        replica = states.replicas[part.partition]
        # A state that is further was compared before the interruption.
        if not part.digest or replica.applied_index > part.entry:
            continue
        snapshot = first.path.with_name(base.snapshot.file)
        with _blaming(snapshot):
            is_equal = replica.digest() == part.digest
        if not is_equal:
            begin = snapshot.name if compared is None else f"restore point {compared.path.name}"
            yield MismatchError(
                cut.path,
                part.partition,
                f"has a digest of partition {part.partition} that does not match the restored "
                f"state: the damage is between {begin} and {cut.log}, or was in the leader's "
                "state; `flo restore --allow-mismatch` restores the files anyway",
            )


@contextmanager
def _naming_entry(states: ScratchPartitionStores) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        for number, replica in states.replicas.items():
            if replica.failure is not None and replica.failure.error is error:
                raise BackupError(
                    f"partition {number} cannot be restored: {replica.failure.reason}. Use a"
                    " release that can apply it, or choose an earlier restore point with --at"
                ) from error
        raise


@contextmanager
def _blaming(path: Path) -> Iterator[None]:
    try:
        yield
    except UnknownCommand as error:
        raise BackupError(
            f"{path} is damaged, or was written by a later release: {error}"
        ) from error
    except CorruptState as damage:
        raise DamagedError(path, f"restores to a damaged state: {damage}") from damage
