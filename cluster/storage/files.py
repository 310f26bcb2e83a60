"""The interface between the log and the disk: a flat directory of files; with the POSIX
implementation.

The log uses only the interfaces `File` and `Storage`, so that a simulation can substitute in-memory
files and decide what survives a crash.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable
from typing import Protocol

from flo._util.forks import forget, keep_from_children
from flo._util.system import allocate, sync_data, sync_file

LOCK_NAME = "LOCK"

NO_SPACE = (errno.ENOSPC, errno.EDQUOT)

Bytes = bytes | bytearray | memoryview
Guard = Callable[[], None]
"""Raises `OSError` if this process may no longer write."""


class File(Protocol):
    """One open file. Every method but `close` may raise `OSError`; after `close` all of them do."""

    def write_at(self, offset: int, data: Bytes) -> None:
        """Write all of `data` at `offset`; the file grows, with zero bytes in a gap, when needed.

        Durable only after the next `sync`. After an `OSError` any part may have been written.
        """
        ...

    def reserve(self, nbytes: int) -> bool:
        """Give an empty file `nbytes` of disk space, which read as zero bytes, without writing
        them; false if the system cannot do that. Durable only after the next `sync`."""
        ...

    def read_at(self, offset: int, nbytes: int) -> bytes:
        """Read up to `nbytes` from `offset`; shorter only where the file ends."""
        ...

    def size(self) -> int:
        """Return the length in bytes."""
        ...

    def sync(self) -> None:
        """Return once every write made so far, and the length, would survive a power cut.

        After an `OSError` the unsynced writes may be lost even if a later `sync` succeeds.
        """
        ...

    def close(self) -> None:
        """Release the handle. Syncs nothing."""
        ...


class Storage(Protocol):
    """One directory of files, without sub-directories. Every method may raise `OSError`.

    `create`, `rename` and `remove` are durable only after `sync_directory`.
    """

    def open(self, name: str) -> File:
        """Open a file for reading and writing; `FileNotFoundError` when there is none."""
        ...

    def create(self, name: str) -> File:
        """Create an empty file; an existing one is emptied."""
        ...

    def list(self) -> list[str]:
        """Return the names of all files, sorted."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file, replacing `new` if it exists; `FileNotFoundError` without `old`."""
        ...

    def remove(self, name: str) -> None:
        """Remove a file; `FileNotFoundError` when there is none."""
        ...

    def sync_directory(self) -> None:
        """Return once every `create`, `rename` and `remove` so far would survive a power cut."""
        ...


class DiskFailed(Exception):
    """The disk has failed: nobody knows what it holds. Stop the node."""

    def __init__(self, path: str | os.PathLike[str], what: str, error: Exception) -> None:
        reported = error.strerror if isinstance(error, OSError) else None
        super().__init__(
            f"{os.fspath(path)} could not be {what}: {reported or error}."
            " Check the disk, then restart the node"
        )


class SyncFailed(DiskFailed):
    """A sync failed: data may be lost, and a second sync could report success wrongly. Stop the
    node."""

    def __init__(self, path: str | os.PathLike[str], error: Exception) -> None:
        super().__init__(path, "synced", error)


def is_disk_failure(error: BaseException | None) -> bool:
    """Whether an error, or its cause, means that trying again is unsafe or useless."""
    while error is not None:
        if isinstance(error, DiskFailed):
            return True
        if isinstance(error, OSError) and error.errno == errno.EIO:
            return True
        error = error.__cause__
    return False


def sync_path(path: str | os.PathLike[str]) -> None:
    """Sync a file or a directory by its name.

    Raises `SyncFailed`. Raises `OSError` when it cannot be opened, or for lack of space: then the
    caller may write again and sync again.
    """
    descriptor = os.open(path, os.O_RDONLY)
    try:
        sync_file(descriptor)
    except OSError as error:
        if error.errno in NO_SPACE:
            raise
        raise SyncFailed(path, error) from error
    finally:
        os.close(descriptor)


def free_bytes(folder: str | os.PathLike[str]) -> int | None:
    """The free space available to this process on the folder's file system; None if unknown."""
    try:
        reported = os.statvfs(folder)
    except OSError:
        return None
    return reported.f_bavail * reported.f_frsize if reported.f_blocks or reported.f_bavail else None


def volume_bytes(folder: str | os.PathLike[str]) -> int:
    """The total size of the folder's file system; 0 if unknown."""
    try:
        reported = os.statvfs(folder)
    except OSError:
        return 0
    return reported.f_blocks * reported.f_frsize


class DirectoryInUse(Exception):
    """The directory is locked by another process, or by another object in this one."""

    def __init__(self, directory: str) -> None:
        super().__init__(
            f"directory {directory} is in use by another process: stop that one first, "
            f"or choose another directory"
        )
        self.directory = directory


class DiskFile:
    """A `File` on a POSIX file system."""

    __slots__ = ("_descriptor", "_guard")

    def __init__(self, descriptor: int, guard: Guard | None = None) -> None:
        self._descriptor, self._guard = descriptor, guard

    def write_at(self, offset: int, data: Bytes) -> None:
        if self._guard is not None:
            self._guard()
        written = os.pwrite(self._descriptor, data, offset)
        if written == len(data):
            return
        # A nearly full disk or a signal can cut a write short; only the next call tells which.
        remainder = memoryview(data)[written:]
        while remainder:
            offset += written
            written = os.pwrite(self._descriptor, remainder, offset)
            remainder = remainder[written:]

    def reserve(self, nbytes: int) -> bool:
        return allocate(self._descriptor, nbytes)

    def read_at(self, offset: int, nbytes: int) -> bytes:
        data = os.pread(self._descriptor, nbytes, offset)
        if len(data) == nbytes:
            return data
        pieces: list[bytes] = []
        while data:
            pieces.append(data)
            offset += len(data)
            nbytes -= len(data)
            data = os.pread(self._descriptor, nbytes, offset)
        return b"".join(pieces)

    def size(self) -> int:
        return os.fstat(self._descriptor).st_size

    def shorten(self, nbytes: int) -> None:
        """Truncates the file to `nbytes` and syncs it, if it is longer."""
        if self.size() > nbytes:
            os.ftruncate(self._descriptor, nbytes)
            self.sync()

    def sync(self) -> None:
        if self._descriptor < 0:  # the only call here that would raise ValueError instead
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        sync_data(self._descriptor)
        if self._guard is not None:
            self._guard()  # A write that has stalled must not be acknowledged.

    def close(self) -> None:
        if self._descriptor >= 0:
            # The descriptor may be reused: -1 makes a late call fail instead of changing another
            # file.
            descriptor, self._descriptor = self._descriptor, -1
            os.close(descriptor)


class DiskStorage:
    """A `Storage` on a POSIX directory, locked for one object.

    The directory is created if missing. Raises `DirectoryInUse` while another object, in this
    process or another, has the lock; `close` or the end of the process releases it.
    """

    def __init__(self, directory: str, guard: Guard | None = None) -> None:
        self._guard = guard
        self._create_directory(directory)
        self._directory_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        self._lock_fd = os.open(
            LOCK_NAME, os.O_RDWR | os.O_CREAT, mode=0o600, dir_fd=self._directory_fd
        )
        try:
            fcntl.flock(self._lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            self.close()
            raise DirectoryInUse(directory) from error
        keep_from_children(self._lock_fd)

    @staticmethod
    def _create_directory(directory: str) -> None:
        if os.path.isdir(directory):
            return
        os.makedirs(directory)
        # Sync the parent, which has the new name: otherwise a power cut could remove the whole log.
        parent = os.open(os.path.dirname(os.path.abspath(directory)), os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync_file(parent)
        finally:
            os.close(parent)

    def open(self, name: str) -> DiskFile:
        return DiskFile(os.open(name, os.O_RDWR, dir_fd=self._directory_fd), self._guard)

    def create(self, name: str) -> DiskFile:
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC
        return DiskFile(os.open(name, flags, mode=0o600, dir_fd=self._writable()), self._guard)

    def list(self) -> list[str]:
        return sorted(name for name in os.listdir(self._directory_fd) if name != LOCK_NAME)

    def rename(self, old: str, new: str) -> None:
        os.rename(old, new, src_dir_fd=self._writable(), dst_dir_fd=self._directory_fd)

    def remove(self, name: str) -> None:
        os.remove(name, dir_fd=self._writable())

    def _writable(self) -> int:
        if self._guard is not None:
            self._guard()
        return self._directory_fd

    def sync_directory(self) -> None:
        sync_file(self._directory_fd)

    def close(self) -> None:
        """Release the directory. Files opened through it stay open."""
        if self._directory_fd >= 0:
            forget(self._lock_fd)
            os.close(self._lock_fd)
            os.close(self._directory_fd)
            self._directory_fd = self._lock_fd = -1
