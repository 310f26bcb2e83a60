"""Reads the directory of a backup.

It has a folder for each *set*: snapshots of all partitions, and a chain of restore points, each
with the log since the one before. A set needs no other. The names of sets sort in the order in
which they were made, also where a wrong clock has given their restore points other times.
"""

import os
from collections.abc import Container, Iterator
from pathlib import Path
from typing import BinaryIO

from flo._backup.files import BackupError, DamagedError, check_size, unreadable
from flo._backup.manifests import (
    LOG_NAME,
    MANIFEST_NAME,
    NEXT_MANIFEST,
    SET_NAME,
    PartitionManifest,
    RestorePoint,
    read_manifest,
    time_of,
)
from flo._util.display import moment
from flo.wire.crc import crc32
from flo.wire.messages.backup import RECORD_HEAD

_ENTRY_BYTES_MAX = 1 << 30
_STAMP_CHARS = 20
_LOST = "-*.json"


def names_in(folder: Path) -> list[str]:
    """Sorted. Raises BackupError."""
    try:
        return sorted(os.listdir(folder))
    except OSError as error:
        raise BackupError(f"cannot read the directory {folder}: {error.strerror}") from error


def sets_in(directory: Path) -> list[Path]:
    """Oldest first, unfinished ones too. The directory may itself be a set."""
    found = [directory / name for name in names_in(directory) if SET_NAME.match(name)]
    return found or [directory] * bool(manifests_of(directory))


def manifests_of(folder: Path) -> list[Path]:
    """Those of one set, oldest first; none if it was deleted just now.

    A last manifest that is lost is among them, with `*` for its digest. So whoever needs it fails,
    and does not take an older restore point for the newest.
    """
    try:
        names = names_in(folder)
        if _lost(names):
            # A listing may miss both names of a file that is being renamed.
            names = names_in(folder)
    except BackupError:
        if folder.exists():
            raise
        return []
    return [folder / name for name in (*filter(MANIFEST_NAME.match, names), *_lost(names))]


def is_lost(manifest: Path) -> bool:
    return manifest.name.endswith(_LOST)


def logs_without_cut(names: list[str]) -> list[str]:
    """Among the sorted names of a set, the logs that are later than all manifests."""
    last = next(filter(MANIFEST_NAME.match, reversed(names)), "")[:_STAMP_CHARS]
    return [name for name in names if name[:_STAMP_CHARS] > last and LOG_NAME.match(name)]


def _lost(names: list[str]) -> list[str]:
    logs = [] if NEXT_MANIFEST in names else logs_without_cut(names)
    return [name[:_STAMP_CHARS] + _LOST for name in logs]


def finished_sets(directory: Path) -> list[list[Path]]:
    """The manifests of each set that has any, oldest first. Raises BackupError."""
    found = [each for folder in sets_in(directory) if (each := manifests_of(folder))]
    if not found:
        raise BackupError(
            f"{directory} has no complete backup: specify the directory that `flo backup create` "
            "or `flo backup follow` has written"
        )
    return found


def check_one_cluster(sets: list[list[Path]]) -> None:
    """Raises DamagedError for a set that begins or ends with a restore point of another cluster
    than the oldest. Damaged ones are left to whoever needs them."""
    first: RestorePoint | None = None
    for path in (path for each in sets for path in (each[0], each[-1])):
        try:
            cut = read_manifest(path)
        except DamagedError:
            continue
        first = first or cut
        check_same_cluster(cut, first)


def check_same_cluster(cut: RestorePoint, first: RestorePoint) -> None:
    """Raises DamagedError."""
    if cut.cluster_id != first.cluster_id:
        raise DamagedError(
            cut.path,
            f"belongs to cluster {cut.cluster_id}, but {first.path} to cluster "
            f"{first.cluster_id}: keep each cluster's backups in a directory of their own",
        )


def choose(directory: Path, at_ms: int | None = None) -> Path:
    """The manifest of the last restore point that is not after `at_ms`, or of the one that was made
    last.
    Raises BackupError."""
    sets = finished_sets(directory)
    check_one_cluster(sets)
    paths = [path for each in sets for path in each]
    if at_ms is not None:
        first_ms = min(map(time_of, paths))
        if at_ms < first_ms:
            raise BackupError(
                f"{directory} has no restore point before {moment(at_ms)}: the earliest is from "
                f"{moment(first_ms)}"
            )
        paths = sorted((path for path in paths if time_of(path) <= at_ms), key=time_of)
    whole = [path for path in paths if not is_lost(path)]
    if whole and is_lost(paths[-1]):
        before = moment(time_of(whole[-1]))
        raise DamagedError(
            paths[-1], f"is missing; the last complete restore point is from {before}"
        )
    return paths[-1]


def chain_to(manifest: Path, *, checks_files: bool = True) -> list[Path]:
    """The manifests from the first of the set to this one. Their files exist, with the right
    sizes. Raises DamagedError."""
    chain: list[Path] = []
    cut = read_manifest(manifest)
    while True:
        chain.append(cut.path)
        for path, size in cut.files if checks_files else ():
            check_size(path, size)
        if not cut.previous:
            return chain[::-1]
        before = read_manifest(manifest.with_name(cut.previous))
        check_follows(cut, before)
        cut = before


def check_follows(cut: RestorePoint, before: RestorePoint) -> None:
    """Raises DamagedError."""
    is_alike = cut.cluster_id == before.cluster_id and len(cut.parts) == len(before.parts)
    if not (is_alike and before.at_ms < cut.at_ms and cut.previous == before.path.name):
        raise DamagedError(
            cut.path, f"does not continue {before.path.name}: it belongs to a different backup"
        )


def entries_of(
    cut: RestorePoint, numbers: Container[int] | None = None
) -> Iterator[tuple[PartitionManifest, int, bytes]]:
    """Part, term and data of each entry that a restore point adds, to these partitions or to all.
    Raises DamagedError."""
    path = cut.path.with_name(cut.log)
    try:
        with path.open("rb") as file:
            for part in cut.parts:
                end = file.tell() + part.log_bytes
                if numbers is not None and part.partition not in numbers:
                    file.seek(end)
                while file.tell() < end:
                    yield part, *_read_entry(file, path, end)
    except OSError as error:
        raise unreadable(path, error) from error


def _read_entry(file: BinaryIO, path: Path, end: int) -> tuple[int, bytes]:
    at, head = file.tell(), file.read(RECORD_HEAD.size)
    if len(head) == RECORD_HEAD.size:
        term, length, crc = RECORD_HEAD.unpack(head)
        if 0 < length <= min(end - file.tell(), _ENTRY_BYTES_MAX):
            data = file.read(length)
            if crc32(data) == crc:
                return term, data
    raise DamagedError(path, f"is damaged: the entry at byte {at:,} does not match its checksum")
