"""Verifies all files of a backup, and continues after a damaged one."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from flo._backup.files import Advance, DamagedError, verify
from flo._backup.manifests import RestorePoint, read_manifest
from flo._backup.sets import check_follows, check_same_cluster


class ContentVerifier:
    """Checks what files contain. That needs the server, so this base class accepts everything; see
    `cluster/restore/verifying.py`. Its methods block, and raise BackupError and OSError."""

    def check_snapshot(self, path: Path, advance: Advance) -> None:
        """Checks its rows."""

    def mismatches(self, _cuts: Sequence[RestorePoint], _advance: Advance, /) -> list[int]:
        """Restores the first restore points of a set. Returns the partitions that differ from a
        digest."""
        return []


class BackupChecker:
    """For the sets of one directory."""

    def __init__(self, advance: Advance) -> None:
        self._advance = advance
        self._first: RestorePoint | None = None

    def faults_of(self, manifests: list[Path]) -> Iterator[DamagedError]:
        """Those of the restore points of one set, oldest first; one for each file at most."""
        before: RestorePoint | None = None
        unusable: set[Path] = set()
        for path in manifests:
            try:
                cut = read_manifest(path)
                self._first = self._first or cut
                check_same_cluster(cut, self._first)
                previous = path.with_name(cut.previous or path.name)
                if cut.previous and not previous.exists():
                    yield DamagedError(previous, "is missing")
                elif before is not None and previous not in unusable:
                    check_follows(cut, before)
            except DamagedError as error:
                unusable.add(path)
                yield error
                continue
            before = cut
            for file, size in cut.files:
                try:
                    verify(file, size, self._advance)
                except DamagedError as error:
                    yield error
