"""The files of states that a comparison between replicas has rejected.

state/NNNN/differs          the state must not be used; the file names the nodes that agreed
state/set-aside-NNNN.mdb    the last state of partition NNNN that was replaced after a comparison
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.control.directory_files import state_folder
from cluster.storage.files import sync_path
from cluster.storage.freeing import delete_file

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.raft.types import NodeId

logger = logging.getLogger("flo.snapshot")

_MARK: Final = "differs"


def set_aside(data_dir: Path, number: int) -> None:
    """Preserves a rejected state file under a hard link, which outlasts its replacement. Raises
    OSError and SyncFailed."""
    state = state_folder(data_dir, number) / "data.mdb"
    kept = data_dir / "state" / f"set-aside-{number:04d}.mdb"
    if not state.exists() or (kept.exists() and kept.samefile(state)):
        return
    if kept.exists():
        logger.warning(
            "partition %d: deleting %s, because only the most recently replaced state file is kept",
            number,
            kept,
        )
        delete_file(kept)
    try:
        kept.hardlink_to(state)
    except OSError:  # Some file systems have no hard links.
        state.rename(kept)
    sync_path(kept.parent)
    logger.warning("partition %d: the replaced state is set aside as %s", number, kept)


def set_aside_files(data_dir: Path) -> dict[int, Path]:
    """By partition."""
    paths = sorted((data_dir / "state").glob("set-aside-*.mdb"))
    numbers = {each.stem.removeprefix("set-aside-"): each for each in paths}
    return {int(number): each for number, each in numbers.items() if number.isdecimal()}


def set_aside_bytes(data_dir: Path) -> int:
    with suppress(OSError):
        return sum([each.stat().st_size for each in (data_dir / "state").glob("set-aside-*.mdb")])
    return 0


def mark(data_dir: Path, number: int, sources: tuple[NodeId, ...]) -> None:
    """Durably marks a state as differing from the replicas on the nodes `sources`. Raises OSError
    and SyncFailed."""
    folder = state_folder(data_dir, number)
    if folder.exists():
        (folder / _MARK).write_text(" ".join(map(str, sources)))
        sync_path(folder / _MARK)
        sync_path(folder)


def read_mark(data_dir: Path, number: int) -> tuple[NodeId, ...] | None:
    """The nodes whose replicas agreed with each other when this state was marked as differing; None
    if it has no mark."""
    with suppress(OSError):
        text = (state_folder(data_dir, number) / _MARK).read_bytes()
        return tuple(map(int, re.findall(rb"\d{1,5}", text)))
    return None


def unmark(data_dir: Path, number: int) -> None:
    """Removes the mark of a differing state. If this fails, the next start repairs the state once
    more."""
    with suppress(OSError):
        (state_folder(data_dir, number) / _MARK).unlink()
