"""Checkpoints: versions of a state that survive a power cut, although commits are not synced.

LMDB never overwrites a page that an open read transaction can see. So one such transaction, the
*pin*, keeps the last synced version whole, whatever part of later commits reaches the disk. Only
the meta pages are overwritten, and `checkpoint_file` has a copy of them.
"""

from __future__ import annotations

import errno
from functools import partial
from typing import TYPE_CHECKING, Protocol

from cluster.storage.checkpoint_file import has_checkpoint, record_of, write_record
from cluster.storage.trust import forget_boot

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    import lmdb


class Checkpoints(Protocol):
    """Those of one state. Call the methods between commits, for one checkpoint at a time."""

    @property
    def index(self) -> int:
        """The last entry in the newest checkpoint; 0 if there is none."""
        ...

    @property
    def written_bytes(self) -> int:
        """An estimate of the pages that commits have written since the last one began."""
        ...

    def begin(self, index: int) -> Callable[[], None]:
        """Pins the last whole store, which ends with this entry. Returns a function that makes it
        durable: that blocks, and may run in any thread while commits continue. Both raise OSError,
        the function also SyncFailed."""
        ...

    def end(self, *, is_durable: bool) -> None:
        """Called when that function has returned or raised."""
        ...


class LmdbCheckpoints:
    """`Checkpoints` of an environment that was just rolled back, or has none; create it before any
    write. `sync` syncs the file `data`."""

    def __init__(self, env: lmdb.Environment, data: Path, sync: Callable[[], None]) -> None:
        self._env = env
        self._data = data
        self._sync = sync
        self._is_first = not has_checkpoint(data.parent)
        self._pins: list[lmdb.Transaction[bytes]] = [] if self._is_first else [env.begin()]
        """The oldest one also protects all later versions."""
        self.index = 0
        self.count = 0
        """Of those that were written since the state was opened."""
        self.written_bytes = 0
        self._commit_bytes = 0
        self._next_index = 0
        self._is_between_slices = False
        self._whole: tuple[bytes, lmdb.Transaction[bytes]] | None = None
        """Meanwhile, the record and a pin of the last commit before the slices."""

    @property
    def has_any(self) -> bool:
        return not self._is_first

    def begin_slices(self) -> None:
        """Until `end_slices`, a checkpoint gets the present commit. Raises OSError."""
        if not self.is_current:
            self._whole = record_of(self._env, self._data), self._env.begin()
        self._is_between_slices = True

    def end_slices(self) -> None:
        whole, self._whole, self._is_between_slices = self._whole, None, False
        if whole is not None:
            whole[1].abort()

    @property
    def is_current(self) -> bool:
        """Whether the newest checkpoint has the last commit."""
        return not self._is_first and self._pins[0].id() == self._env.info()["last_txnid"]

    @property
    def can_reopen(self) -> bool:
        """Whether the only open transaction is a pin that a new environment could take again."""
        readers = [line.rpartition(" ")[2] for line in self._env.readers().splitlines()]
        return self.is_current and sum([each.isdigit() for each in readers]) == 1

    def move_to(self, env: lmdb.Environment) -> None:
        """Call it after `can_reopen`, before the next write."""
        self._env, self._pins = env, [env.begin()]

    def committed(self, grown_bytes: int) -> None:
        """LMDB does not tell what a commit writes. Without free pages the file grows by that much,
        and commits that reuse pages are assumed to be as large."""
        if grown_bytes:
            self._commit_bytes = max(grown_bytes, self._commit_bytes * 7 // 8)
        self.written_bytes += self._commit_bytes

    def begin(self, index: int) -> Callable[[], None]:
        if not self._is_between_slices:
            record, pin = record_of(self._env, self._data), self._env.begin()
        elif self._whole is not None:
            (record, pin), self._whole = self._whole, None
        else:
            raise OSError(errno.EBUSY, "changes are being stored")
        self._pins.append(pin)
        self._next_index, self.written_bytes = index, 0
        return partial(self._write, record)

    def end(self, *, is_durable: bool) -> None:
        if is_durable:
            while len(self._pins) > 1:
                self._pins.pop(0).abort()
            if self._is_first:
                forget_boot(self._data.parent)
            self.index, self._is_first = self._next_index, False
            self.count += 1
        elif len(self._pins) > 1 or not has_checkpoint(self._data.parent):
            self._pins.pop().abort()

    def _write(self, record: bytes) -> None:
        self._sync()
        write_record(self._data.parent, record, is_first=self._is_first)
