"""Small volumes without root: a file beside a node's directory has the size that the node sees."""

import os
from contextlib import suppress
from pathlib import Path

_BLOCK_BYTES = 512
_LARGE_BYTES = 1 << 40


def resize(data_dir: Path, nbytes: int | None) -> None:
    """None makes the volume large again."""
    new = data_dir.with_suffix(".volume-new")
    new.write_text(str(nbytes or _LARGE_BYTES))
    new.replace(data_dir.with_suffix(".volume"))


def used_bytes(data_dir: Path) -> int:
    """Without the damaged files that a node has set aside. They would leave it less space than the
    majority, so it would write until a write fails, which none does here."""
    blocks = 0
    for folder, folders, names in os.walk(data_dir):
        folders[:] = [each for each in folders if "damaged-" not in each]
        for name in names:
            with suppress(FileNotFoundError):
                blocks += Path(folder, name).stat().st_blocks
    return blocks * _BLOCK_BYTES


def free_bytes(folder: str | os.PathLike[str]) -> int:
    """What the node's reserve measures. It never sees the disks of `disk_faults` fill up, as with a
    quota, so their writes really fail."""
    try:
        size = int(Path(folder).with_suffix(".volume").read_text())
    except FileNotFoundError:
        return _LARGE_BYTES
    return size if size == _LARGE_BYTES else max(0, size - used_bytes(Path(folder)))
