"""Keeps a data directory to one owner: by a file lock, and by a record in that file where the lock
may not reach other machines. `cluster/storage/DESIGN.md` has the rule and its reasons."""

import errno
import logging
import os
import socket
import time
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from threading import Event, Lock, Thread

from flo._util.forks import forget, keep_from_children
from flo._util.system import IS_POSIX, file_system_of, read_boot_id, sync_data

if IS_POSIX:
    import fcntl

LOCK_FILE = "lock"
POLL_S, REFRESH_S, OVERDUE_S, EXPIRY_S = 0.1, 1.0, 5.0, 10.0
REPLACED = "another process has taken over the data directory: run only one node on it"
_LOCAL = ("bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs", "zfs")
_RECORD, _INTENT, _BYTES = 0, 64 << 10, 256  # In different pages: a cache writes back whole ones.
_RELEASED = "released"

_logger = logging.getLogger("flo.node")
# Unlike `time.monotonic`, it includes the time for which the machine was suspended.
_now = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))

process_locks: dict[Path, "DirectoryLock"] = {}
"""By directory, those that this process holds until it ends. Its starts and restarts use them."""


class DirectoryLock:
    """Held once `claim` is true; a `shared` one writes nothing. Raises BlockingIOError if the
    directory is in use, and other OSErrors."""

    def __init__(self, path: Path, *, shared: bool = False) -> None:
        self._path, self._is_shared, self._is_owner = path, shared, False
        self._mutex, self._closed = Lock(), Event()
        self._fd = os.open(path, os.O_RDONLY if shared else os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(self._fd, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        except OSError as error:
            self.close()
            raise self._in_use() if isinstance(error, BlockingIOError) else error from None
        keep_from_children(self._fd)
        self._file_system, boot_id = file_system_of(self._fd), read_boot_id()
        self.is_local = self._file_system in _LOCAL
        self._mount = f"{boot_id}/{os.fstat(self._fd).st_dev}" if boot_id else None
        self._token, self._count = os.urandom(16).hex(), 0
        self._seen: list[str] = []
        self._expires_at = self._overdue_at = inf

    def claim(self) -> bool:
        """False while it is not known whether the former owner is alive: then call it again."""
        if self._is_shared:
            return self.is_local or self._is_vacant()
        if self.is_local and os.fstat(self._fd).st_size:
            os.ftruncate(self._fd, 0)  # This stops an owner that has mounted this disk.
        if not self.is_local and self._is_vacant():
            self._expires_at = _now() + EXPIRY_S  # In case another newcomer is faster.
            self._is_owner = self._swap(self._mount)
        return self.is_local or self._is_owner

    def hold(self) -> "DirectoryLock":
        """Claims it, and refreshes the record until `close`. Blocks; closes it after an error."""
        try:
            while not self.claim():
                time.sleep(POLL_S)
        except BaseException:
            self.close()
            raise
        if self._is_owner:
            Thread(target=self._keep_fresh, name="flo owner record", daemon=True).start()
        return self

    def confirm(self) -> None:
        """Call it before a write. Raises OSError if the owner was replaced, or cannot tell."""
        while _now() >= self._overdue_at:
            if not self.refresh():
                raise OSError(errno.ESTALE, REPLACED)

    def is_lost(self) -> bool:
        with suppress(OSError):
            self.confirm()
        return not (self.is_local or self._is_owner)

    def refresh(self) -> bool:
        """False if the owner was replaced. Raises OSError."""
        with self._mutex:
            if not (self._is_owner and self._renew(self._mount)):
                self._is_owner, self._overdue_at = False, -inf
            return self._is_owner

    def warn_unless_local(self) -> None:
        if self._file_system and not self.is_local:
            _logger.warning(
                "%s is on a file system that machines may share (%s). If two open it and one"
                " stalls, data can be lost: use a local disk or a block volume",
                *(self._path.parent, self._file_system),
            )

    def close(self, *, hands_over: bool = False) -> None:
        """With `hands_over`, the record stays for a process that this one starts."""
        with self._mutex:
            if self._is_owner and not (hands_over and self._mount):
                with suppress(OSError):  # Then a successor on another machine has to wait.
                    self._renew(_RELEASED)
            self._is_owner, self._overdue_at = False, -inf
            if not self._closed.is_set():
                self._closed.set()
                forget(self._fd)
                os.close(self._fd)

    def _keep_fresh(self) -> None:
        while self._is_owner and not self._closed.wait(REFRESH_S):
            with suppress(OSError):  # `confirm` tries again.
                self.refresh()

    def _is_vacant(self) -> bool:
        former = self._seen
        self._seen = token, _, mount, owner = self._read(_RECORD)
        if self._read(_INTENT)[0] == token and mount in ("", _RELEASED, self._mount):
            return True
        if not former:
            _logger.warning("checking for up to %g s if %s is in use", EXPIRY_S, self._path.parent)
        if self._seen != former:
            self._expires_at = _now() + EXPIRY_S
            if former[:1] == [token] != [self._token] and mount != _RELEASED:
                raise self._in_use(f" ({owner})")
        return _now() >= self._expires_at

    def _renew(self, mount: str | None) -> bool:
        with suppress(FileNotFoundError):
            found = self._read(_RECORD)
            if found != self._seen and found[0] == self._token == self._read(_INTENT)[0]:
                self._seen = found  # An I/O error has interrupted the last swap.
            return found == self._seen and self._swap(mount)
        return False

    def _swap(self, mount: str | None) -> bool:
        """Lamport's splitter: of those that have seen the same record, at most one succeeds."""
        began_at, self._count = _now(), self._count + 1
        owner = f"pid {os.getpid()} on {socket.gethostname()!a:.80}"
        record = [self._token, str(self._count), mount or "unknown", owner]
        for offset, other, expected in (_INTENT, _RECORD, self._seen), (_RECORD, _INTENT, record):
            os.pwrite(self._fd, " ".join(record).encode().ljust(_BYTES), offset)
            sync_data(self._fd)
            if self._read(other) != expected:
                return False
        self._seen, self._overdue_at = record, began_at + OVERDUE_S
        return True

    def _read(self, offset: int) -> list[str]:
        # NFS and FUSE check their caches at an open. SMB lets only the lock's descriptor read.
        with open(self._path, "rb", buffering=0) as reopened:
            if not os.path.sameopenfile(reopened.fileno(), self._fd):
                raise FileNotFoundError(errno.ENOENT, "its lock file was replaced")
        if hasattr(os, "posix_fadvise"):
            os.posix_fadvise(self._fd, 0, 0, os.POSIX_FADV_DONTNEED)
        text = os.pread(self._fd, _BYTES, offset).decode(errors="replace")
        return [*text.strip("\0 ").split(" ", 3), "", "", ""][:4]

    def _in_use(self, owner: str = "") -> BlockingIOError:
        return BlockingIOError(
            errno.EWOULDBLOCK,
            f"the data directory {self._path.parent} is in use by another process{owner}: stop that"
            " node first, or give this one its own directory",
        )
