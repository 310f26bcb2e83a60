"""Lists the files that a repair without disk space could delete."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from cluster.control.directory_files import state_folder
from cluster.repair.node_quarantine import damaged_folders
from cluster.repair.rollback_files import rollback_files
from cluster.repair.state_quarantine import read_mark, set_aside_files
from cluster.storage.wal_commits import last_commits

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

NO_ENTRY = 0, 0
_UNREPLICATED = ("*.stale", "set-aside-*.mdb", "differs")
"""Files that stand for data which is not in the log of their folder."""


class Candidate(NamedTuple):
    """Files that are deleted together."""

    paths: tuple[Path, ...]
    nbytes: int
    """Their space on the volume that receives snapshots."""
    entries: dict[int, tuple[int, int]]
    """For each of their partitions, the index and term of an entry that the majority must have."""
    is_comparable: bool = True
    """False if `entries` does not describe all their data."""
    state_of: int | None = None
    """The partition whose current state they are; None for files that were set aside."""


def set_aside_paths(data_dir: Path) -> list[Path]:
    return [*_folders(data_dir), *set_aside_files(data_dir).values()]


def set_aside_candidates(data_dir: Path) -> Iterator[Candidate]:
    """Blocks, since it reads the end of each log."""
    folders = _folders(data_dir)
    for name in sorted({each.name for each in folders}):
        paths = tuple([each for each in folders if each.name == name])
        commits = None if name.startswith("diverged-") else last_commits(data_dir / name)
        states = [each.name for each in (data_dir / name / "state").glob("*")]
        unknown = dict.fromkeys(map(int, filter(str.isdecimal, states)), NO_ENTRY)
        has_more = any(any(path.rglob(each)) for path in paths for each in _UNREPLICATED)
        entries, is_comparable = unknown | (commits or {}), commits is not None and not has_more
        yield Candidate(paths, _used_bytes(data_dir, paths), entries, is_comparable)
    for number, path in set_aside_files(data_dir).items():
        if not _is_current(data_dir, number, path):
            yield Candidate((path,), _used_bytes(data_dir, (path,)), {number: NO_ENTRY}, False)


def state_candidate(data_dir: Path, number: int) -> Candidate:
    """A state has only committed entries, unless a comparison found that its rows differ. `paths`
    has the link that preserves a rejected state, if there is one."""
    link = set_aside_files(data_dir).get(number)
    paths = (link,) if link is not None and _is_current(data_dir, number, link) else ()
    state = state_folder(data_dir, number)
    own = [state / "data.mdb", *(data_dir / "snapshots" / state.name).glob("*.snapshot")]
    differs = bool(paths) and read_mark(data_dir, number) is not None
    return Candidate(paths, _used_bytes(data_dir, own), {number: NO_ENTRY}, not differs, number)


def _folders(data_dir: Path) -> list[Path]:
    return damaged_folders(data_dir) + [each for each in rollback_files(data_dir) if each.is_dir()]


def _is_current(data_dir: Path, number: int, link: Path) -> bool:
    with suppress(OSError):
        return link.samefile(state_folder(data_dir, number) / "data.mdb")
    return False


def _used_bytes(data_dir: Path, paths: Iterable[Path]) -> int:
    total = 0
    for path in paths:
        for each in [path, *[Path(at, name) for at, _, names in os.walk(path) for name in names]]:
            with suppress(OSError):
                found = each.lstat()
                if found.st_dev == (data_dir / "snapshots").stat().st_dev:
                    total += 512 * found.st_blocks
    return total
