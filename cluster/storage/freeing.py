"""Deletes large files without blocking the caller."""

from __future__ import annotations

import os
from contextlib import suppress
from threading import Thread
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from io import FileIO
    from pathlib import Path

LARGE_BYTES = 4 << 20
"""The size from which a deleted file's blocks are freed in a background thread. Freeing a smaller
file takes a few milliseconds at most."""


def close_file(file: FileIO) -> None:
    """Closes a file without blocking the event loop.

    The last close of a deleted file frees its space, which takes most of a second for a gigabyte.
    """
    if not file.closed:
        reported = os.fstat(file.fileno())
        if not reported.st_nlink and reported.st_size >= LARGE_BYTES:
            Thread(target=file.close, name="flo-free", daemon=True).start()
        else:
            file.close()


def delete_file(path: Path) -> None:
    """Unlinks a file at once; the space of a large file is freed in a background thread."""
    held: FileIO | None = None
    with suppress(OSError):
        held = path.open("rb", buffering=0)
    try:
        path.unlink(missing_ok=True)
    finally:
        if held is not None:
            close_file(held)
