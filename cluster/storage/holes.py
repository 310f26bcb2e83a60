"""Returns the free pages of an open LMDB file to the file system, by punching holes.

Unlike a compaction, this needs no free space. LMDB lists free pages by the transaction that freed
them, so only readers of earlier versions can see them. The checkpoint's pin is such a reader.
"""

from __future__ import annotations

import ctypes
import errno
import os
from typing import TYPE_CHECKING, Final

from cluster.storage.lmdb_trees import free_pages
from flo._util.system import IS_LINUX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from cluster.storage.lmdb_tables import Tables

_KEEP_SIZE_AND_PUNCH_HOLE: Final = 3
_RUN_PAGES_MAX: Final = 2048
_RUNS_MIN: Final = 256
"""The minimum number of holes that one step punches, even if reading a large free list has used up
its time."""
_LIBC: Final = ctypes.CDLL(None, use_errno=True) if IS_LINUX else None


class HolePuncher:
    """Punches holes for the free pages of one state file. Use it between commits, in the thread
    that commits."""

    def __init__(self, tables: Tables, file: Path) -> None:
        self._tables = tables
        self._file = file
        self._after = 0, 0
        """Where hole punching resumes in LMDB's list of free pages: the id of the transaction that
        freed the last handled range, and the first page after that range."""

    def punch(self, has_time: Callable[[], bool]) -> bool:
        """Continues punching holes for free pages; true when the pass is complete. Raises
        `CorruptState` and OSError, with EOPNOTSUPP if holes are not supported."""
        page_bytes = self._tables.env.stat()["psize"]
        runs = 0
        with self._file.open("r+b", buffering=0) as file:
            for transaction, first, count in self._free_runs():
                if (transaction, first + count) > self._after:
                    _punch(file.fileno(), first * page_bytes, count * page_bytes)
                    self._after = transaction, first + count
                    runs += 1
                    if runs >= _RUNS_MIN and not has_time():
                        return False
        self._after = 0, 0
        return True

    def _free_runs(self) -> Iterator[tuple[int, int, int]]:
        env = self._tables.env
        walk = self._tables.walk(env.info()["last_txnid"])
        if walk is None or walk.meta is None:
            raise OSError(errno.EOPNOTSUPP, "the file has an unknown format")
        # A line for each reader, which ends with its transaction.
        ends = [line.rpartition(" ")[2] for line in env.readers().splitlines()]
        oldest = min([int(each) for each in ends if each.isdigit()], default=0)
        for leaf in walk.all_leaves(walk.meta.free, is_free_list=True):
            for position, key in enumerate(leaf.keys):
                transaction = int.from_bytes(key, "big")
                if transaction > oldest:
                    return
                if transaction >= self._after[0]:
                    pages = free_pages(leaf, walk.file.value(leaf, position))
                    for page in pages:
                        walk.use(page)
                    for first, count in _runs(pages[::-1]):
                        yield transaction, first, count


def _runs(pages: list[int]) -> Iterator[tuple[int, int]]:
    """The first page and the length of each run of ascending pages."""
    start = 0
    for end in range(1, len(pages) + 1):
        if end == len(pages) or pages[end] != pages[end - 1] + 1 or end - start == _RUN_PAGES_MAX:
            yield pages[start], end - start
            start = end


def _punch(descriptor: int, offset: int, length: int) -> None:
    if _LIBC is None:
        raise OSError(errno.EOPNOTSUPP, "punching holes in files requires Linux")
    place = ctypes.c_int64(offset), ctypes.c_int64(length)
    if _LIBC.fallocate(descriptor, _KEEP_SIZE_AND_PUNCH_HOLE, *place):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
