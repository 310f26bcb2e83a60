"""Verifies a backup by restoring it, a few partitions at a time, and keeps nothing."""

import shutil
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from cluster.restore.replay import check_snapshot, replay
from cluster.restore.states import ScratchPartitionStores, plain_errors
from cluster.state.errors import UnknownCommand
from flo._backup.checking import ContentVerifier
from flo._backup.files import Advance, BackupError, MismatchError
from flo._backup.manifests import RestorePoint

_GROUP_BYTES = 256 << 20
"""Of the snapshots that are restored together; each group reads the logs again."""


def try_restore(
    cuts: Callable[[], Iterable[RestorePoint]],
    folder: Path,
    advance: Advance,
    on_mismatch: Callable[[MismatchError], None] | None = None,
    checked: Container[Path] = (),
) -> int:
    """Returns how many restore points have all digests. Deletes `folder`, and raises as `replayed`
    does."""
    first = next(iter(cuts()))
    compared: list[RestorePoint] = []
    shutil.rmtree(folder, ignore_errors=True)
    for numbers in _groups(first):
        folder.mkdir(0o700)
        try:
            with (
                plain_errors(folder),
                ScratchPartitionStores(folder, first.partition_count) as states,
            ):
                compared = replay(states, cuts(), numbers, advance, on_mismatch, checked=checked)
        finally:
            shutil.rmtree(folder, ignore_errors=True)
    return len(compared)


def check_snapshots(first: RestorePoint, advance: Advance, checked: Container[Path] = ()) -> None:
    """Needs no space. Raises DamagedError."""
    for part in first.parts:
        if part.snapshot and (path := first.path.with_name(part.snapshot.file)) not in checked:
            check_snapshot(path, advance)


def _groups(first: RestorePoint) -> Iterator[set[int]]:
    numbers, total = set[int](), 0
    for part in first.parts:
        size = part.snapshot.size if part.snapshot else 0
        if numbers and total + size > _GROUP_BYTES:
            yield numbers
            numbers, total = set(), 0
        numbers.add(part.partition)
        total += size
    yield numbers


class TrialRestoreVerifier(ContentVerifier):
    """Restores into `folder`, which is its own, or else into TMPDIR."""

    def __init__(self, folder: Path, warn: Callable[[str], None]) -> None:
        self._folder = folder
        self._warn = warn
        self._checked: set[Path] = set()

    def check_snapshot(self, path: Path, advance: Advance) -> None:
        check_snapshot(path, advance)
        self._checked = {each for each in self._checked if each.parent == path.parent} | {path}

    def mismatches(self, cuts: Sequence[RestorePoint], advance: Advance, /) -> list[int]:
        found: list[MismatchError] = []
        try:
            self._restore(cuts, advance, found.append)
        except OSError as error:
            check_snapshots(cuts[0], advance, self._checked)
            self._warn(
                f"skipped the trial restore ({error.strerror}), so only the backup's files and "
                "rows are verified: set TMPDIR to a directory with space for the largest "
                "partition"
            )
        except BackupError as error:
            if not isinstance(error.__cause__, UnknownCommand):
                raise
            self._warn("skipped the trial restore: use the release that the nodes run")
        return sorted({each.partition for each in found})

    def _restore(
        self,
        cuts: Sequence[RestorePoint],
        advance: Advance,
        on_mismatch: Callable[[MismatchError], None],
    ) -> None:
        with suppress(OSError):
            try_restore(lambda: cuts, self._folder, advance, on_mismatch, self._checked)
            return
        with TemporaryDirectory(prefix="flo-backup-") as folder:
            try_restore(lambda: cuts, Path(folder, "states"), advance, on_mismatch, self._checked)
