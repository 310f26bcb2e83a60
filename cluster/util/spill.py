"""Moves bytes from the heap to an unnamed file, whose pages the kernel can reclaim."""

import mmap
import shutil
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryFile

FREE_BYTES_MIN = 1 << 30
"""The disk keeps so much for the log and the states."""


def spill(pieces: Iterable[bytes], folder: Path | None) -> memoryview | None:
    """None if the disk has no space. The file disappears with the last reference to the view."""
    try:
        if folder is None or shutil.disk_usage(folder).free < FREE_BYTES_MIN:
            return None
        with TemporaryFile(dir=folder) as file:
            file.writelines(pieces)
            file.flush()
            return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
    except OSError:
        return None
