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
    """The checkpoints of one partition's state. Call the methods between commits, for one
    checkpoint at a time."""

    @property
    def index(self) -> int:
        """The last entry in the newest checkpoint; 0 if there is none."""
        ...

    @property
    def written_bytes(self) -> int:
        """An estimate of the bytes that commits have written since the last checkpoint began."""
        ...

    def begin(self, index: int) -> Callable[[], None]:
        """Begins a checkpoint by pinning the last complete flush, which ends with entry `index`.
        Returns a blocking function that makes it durable, and may run in any thread while commits
        continue. Both raise OSError, the function also SyncFailed."""
        ...

    def end(self, *, is_durable: bool) -> None:
        """Finishes a checkpoint, after the function from `begin` has returned or raised."""
        ...


class LmdbCheckpoints:
    """`Checkpoints` of an LMDB environment that was just rolled back, or has no checkpoint yet.
    Create it before any write. `sync` syncs the file `data`."""

    def __init__(self, env: lmdb.Environment, data: Path, sync: Callable[[], None]) -> None:
        self._env = env
        self._data = data
        self._sync = sync
        self._is_first = not has_checkpoint(data.parent)
        self._pins: list[lmdb.Transaction[bytes]] = [] if self._is_first else [env.begin()]
        """Read transactions that keep checkpointed pages from reuse, oldest first. The oldest also
        protects all later versions. Never empty once a checkpoint exists."""
        self.index = 0
        self.count = 0
        """The number of checkpoints written since the state was opened."""
        self.written_bytes = 0
        self._commit_bytes = 0
        self._next_index = 0
        self._whole_id: int | None = None
        """While a flush is split into several LMDB commits, the id of the last commit before that
        flush; otherwise None."""
        self._whole_record = b""
        self._whole_pin: lmdb.Transaction[bytes] | None = None
        """A read transaction that keeps the last consistent state from being overwritten during a
        multi-commit flush, unless a checkpoint does so."""

    @property
    def has_any(self) -> bool:
        return not self._is_first

    def begin_slices(self) -> None:
        """Begins a flush in several commits: holds the current, consistent version open, so that
        checkpoints use it until `end_slices`. Raises OSError."""
        if not self.is_current:
            self._whole_record = record_of(self._env, self._data)
            self._whole_pin = self._env.begin()
        self._whole_id = self._env.info()["last_txnid"]

    def end_slices(self) -> None:
        self._whole_id = None
        self._drop_whole_pin()

    def _drop_whole_pin(self) -> None:
        unused, self._whole_pin = self._whole_pin, None
        if unused is not None:
            unused.abort()

    @property
    def is_current(self) -> bool:
        """Whether the newest checkpoint covers the last commit, ignoring the commits of an
        unfinished flush."""
        last = self._env.info()["last_txnid"] if self._whole_id is None else self._whole_id
        return not self._is_first and self._pins[0].id() == last

    def can_reopen(self, closable: int = 0) -> bool:
        """Whether the LMDB environment can be reopened: the checkpoint is current, and the only
        readers are the checkpoint's own read transaction and `closable` transactions that the
        caller will close."""
        readers = [line.rpartition(" ")[2] for line in self._env.readers().splitlines()]
        is_in_use = sum([each.isdigit() for each in readers]) != 1 + closable
        return self.is_current and not is_in_use

    def move_to(self, env: lmdb.Environment) -> None:
        """Switches to a reopened LMDB environment, and opens the read transaction that keeps the
        checkpoint's pages from reuse. Call it after `can_reopen`, before the next write."""
        self._env, self._pins = env, [env.begin()]

    def committed(self, grown_bytes: int) -> None:
        """Adds a commit to the estimate `written_bytes`, which LMDB does not report. Without free
        pages the file grows by what a commit writes; commits that reuse pages are assumed to be as
        large."""
        if grown_bytes:
            self._commit_bytes = max(grown_bytes, self._commit_bytes * 7 // 8)
        self.written_bytes += self._commit_bytes

    def begin(self, index: int) -> Callable[[], None]:
        if self._whole_id is None:
            record, pin = record_of(self._env, self._data), self._env.begin()
        elif self._whole_pin is not None:
            record, pin, self._whole_pin = self._whole_record, self._whole_pin, None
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
            if self.is_current:  # It began before the slices. A second pin would prevent an undo.
                self._drop_whole_pin()
        elif len(self._pins) > 1 or not has_checkpoint(self._data.parent):
            pin = self._pins.pop()
            if self._whole_pin is None and pin.id() == self._whole_id:
                self._whole_pin = pin  # For the next attempt.
            else:
                pin.abort()

    def _write(self, record: bytes) -> None:
        self._sync()
        write_record(self._data.parent, record, is_first=self._is_first)
