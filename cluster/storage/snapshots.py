"""The snapshots of one partition: complete copies of its state, each at one applied index.

A snapshot is one file, an LMDB environment without free pages, with this name:

    <index>-<term>-<digest>.snapshot

It is written under another name, checked row by row, synced, and renamed, and then the directory is
synced. So a file with such a name is complete. There is at most one. It is sent to backups and to
replicas that are far behind, and rebuilds a damaged state.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from hashlib import blake2b
from shutil import copyfile
from typing import TYPE_CHECKING, NamedTuple, Protocol

from cluster.state.errors import CorruptState
from cluster.state.machine import read_applied_index, read_level
from cluster.storage import files
from cluster.storage.copy_check import check_copy
from cluster.storage.files import NO_SPACE, sync_path
from cluster.storage.freeing import close_file, delete_file
from cluster.storage.lmdb_store import read_copy

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

_DIGEST_BYTES = 16
_READ_BYTES = 1 << 20
_UNFINISHED = ".tmp"
_NAME = re.compile(r"^(\d{1,20})-(\d{1,20})-([0-9a-f]{32})\.snapshot$")


class SnapshotInfo(NamedTuple):
    """Identifies a snapshot: the state after entry `last_index`, which has term `last_term`."""

    last_index: int
    last_term: int
    size: int
    digest: bytes


class SnapshotDamaged(Exception):
    """A snapshot does not match its digest, or has damaged rows; the message names the file."""


class PendingSnapshot(Protocol):
    """A copy of a state that is not published as a snapshot yet."""

    @property
    def applied_index(self) -> int: ...

    def publish(self, term: int) -> SnapshotInfo:
        """Syncs the copy and makes it the newest snapshot. `term` is the term of its last entry.
        Blocks."""
        ...

    def discard(self) -> None:
        """Deletes the copy."""
        ...


class OutgoingSnapshot(Protocol):
    """A snapshot that is being sent; it remains readable when a newer one replaces it."""

    @property
    def info(self) -> SnapshotInfo: ...

    def read(self, offset: int, count: int) -> bytes: ...

    def close(self) -> None: ...


class IncomingSnapshot(Protocol):
    """A snapshot that is being received, in order."""

    @property
    def info(self) -> SnapshotInfo: ...

    @property
    def received(self) -> int:
        """Number of bytes received so far."""
        ...

    def write(self, data: bytes) -> None:
        """Writes the next bytes. Raises OSError."""
        ...

    def publish(self) -> None:
        """Makes the complete file the newest snapshot, synced. Blocks.

        Raises SnapshotDamaged, OSError, or CorruptState if the sender's state was damaged; the file
        is unusable then.
        """
        ...

    def discard(self) -> None:
        """Deletes an incomplete snapshot."""
        ...


class Snapshots(Protocol):
    """The snapshots of one partition."""

    is_kept: bool
    """Whether the replica keeps a snapshot, and the log since, to rebuild its state from."""
    refused: SnapshotInfo | None
    """The last incoming snapshot that did not fit on the disk, until one is complete."""

    def lacking_bytes(self, margin: int = 0) -> int:
        """The space that `refused` lacks now, if `margin` bytes are to stay free; else 0."""
        ...

    @property
    def latest(self) -> SnapshotInfo | None:
        """The newest complete snapshot."""
        ...

    def take(self) -> PendingSnapshot:
        """Copies the state, which may be in use. Blocks; callable in any thread. Raises OSError,
        and CorruptState."""
        ...

    def check(self) -> None:
        """Checks the newest snapshot. Blocks. Raises OSError and SnapshotDamaged."""
        ...

    def open(self) -> OutgoingSnapshot:
        """Opens the newest snapshot for sending. Raises OSError."""
        ...

    def receive(self, info: SnapshotInfo) -> IncomingSnapshot:
        """Starts to receive a snapshot. Raises OSError."""
        ...

    @property
    def is_staged(self) -> bool:
        """Whether the newest snapshot is verified, and copied if necessary, so that it can be
        installed as the state."""
        ...

    def stage(self) -> None:
        """Prepares the newest snapshot for installation: verifies it, and copies it unless it can
        be moved. Blocks. Raises OSError and SnapshotDamaged."""
        ...

    def unstage(self) -> None:
        """Undoes `stage`, and deletes the staged copy of the snapshot, if any."""
        ...

    def remove(self) -> None:
        """Deletes the newest snapshot; transfers that have it open can still read it. Raises
        OSError."""
        ...


def ignore_level(_level: int) -> None:
    """A `note_level` callback that does nothing, for snapshots outside a data directory."""


class DiskSnapshots:
    """Stores a replica's snapshots as files in a folder. `copy_state` writes a copy of the state to
    a file descriptor.

    `note_level` is called with the feature level (format version) of a received snapshot before it
    is published; it may raise.
    """

    def __init__(
        self,
        folder: Path,
        copy_state: Callable[[int], None],
        note_level: Callable[[int], None] = ignore_level,
        check_rows: Callable[[Path], None] = check_copy,
    ) -> None:
        self.check_rows = check_rows
        self._checked: SnapshotInfo | None = None
        """The snapshot whose rows were last verified. They are intact as long as its digest
        matches."""
        self.folder = folder
        self.note_level = note_level
        self.is_kept = True
        self.refused: SnapshotInfo | None = None
        self._incoming_path = folder / f"incoming{_UNFINISHED}"
        self.is_staged = False
        self._sources: list[OutgoingSnapshotFile] = []
        self.staged_path = folder / f"staged{_UNFINISHED}"
        self._copy_state = copy_state
        is_new = not folder.exists()
        _create_folder(folder)
        for path in folder.glob(f"*{_UNFINISHED}"):
            path.unlink()
        # A killed process may have renamed a file without syncing the folder. The snapshot must
        # survive a power cut before the log drops the entries in it.
        if not is_new:
            sync_path(folder)
        found = [info for path in folder.iterdir() if (info := _parse(path)) is not None]
        self.latest = max(found, default=None)

    def take(self) -> PendingSnapshotFile:
        path = self.folder / f"copy{_UNFINISHED}"
        try:
            with path.open("wb") as file:
                self._copy_state(file.fileno())
            self.check_rows(path)
            with read_copy(path) as txn:
                applied_index = read_applied_index(txn)
        except OSError as error:
            path.unlink(missing_ok=True)
            raise _named(error, path) from error
        except BaseException:
            path.unlink(missing_ok=True)
            raise
        return PendingSnapshotFile(self, path, applied_index)

    def open(self) -> OutgoingSnapshotFile:
        assert self.latest is not None, "there is no snapshot"
        source = OutgoingSnapshotFile(self.path_of(self.latest), self.latest)
        self._sources = [*[each for each in self._sources if each.is_open], source]
        return source

    @property
    def is_movable(self) -> bool:
        """Whether the newest snapshot can be renamed to become the state file: it is not retained
        for recovery, not being sent, and has no other hard link (a restore shares one file among
        data directories). Raises OSError."""
        latest = self.latest
        if self.is_kept or latest is None:
            return False
        is_read = any(each.is_open and each.info == latest for each in self._sources)
        return not is_read and self.path_of(latest).stat().st_nlink == 1

    def receive(self, info: SnapshotInfo) -> IncomingSnapshotFile:
        if self._lacking(info.size):  # An attempt would take the space of the log and the states.
            self.refused = info
            raise _named(OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)), self._incoming_path)
        return IncomingSnapshotFile(self, self._incoming_path, info)

    def lacking_bytes(self, margin: int = 0) -> int:
        refused = self.refused
        return 0 if refused is None else self._lacking(refused.size + margin)

    def _lacking(self, nbytes: int) -> int:
        with suppress(OSError):
            nbytes -= self._incoming_path.stat().st_size
        free = files.free_bytes(self.folder)
        return 0 if free is None else max(0, nbytes - free)

    def stage(self) -> None:
        source = self.verified_path(with_rows=True)
        try:
            if not self.is_movable:
                copyfile(source, self.staged_path)
        except OSError as error:
            self.unstage()
            raise _named(error, self.staged_path) from error
        self.is_staged = True

    def unstage(self) -> None:
        self.is_staged = False
        delete_file(self.staged_path)

    def remove(self) -> None:
        self.latest = None
        self.unstage()
        for path in self.folder.glob("*.snapshot"):
            delete_file(path)

    def path_of(self, info: SnapshotInfo) -> Path:
        return self.folder / f"{info.last_index}-{info.last_term}-{info.digest.hex()}.snapshot"

    def check(self) -> None:
        if self.latest is not None:
            self.verified_path(with_rows=True)

    def verified_path(self, *, with_rows: bool = False) -> Path:
        """Path of the newest snapshot, after comparing its digest. An earlier release may have
        written it with damaged rows. Raises SnapshotDamaged."""
        latest = self.latest
        assert latest is not None, "there is no snapshot"
        path = self.path_of(latest)
        if not path.exists():
            raise SnapshotDamaged(f"{path} is missing")
        if _digest(path) != latest.digest:
            raise SnapshotDamaged(
                f"{path} does not match the digest in its name: it was damaged on the disk, and "
                "the log no longer has the entries that it covers"
            )
        if with_rows and latest != self._checked:
            try:
                self.check_rows(path)
            except CorruptState as damage:
                raise SnapshotDamaged(f"{path} is a copy of a damaged state: {damage}") from damage
            self._checked = latest
        return path

    def adopt(self, path: Path, info: SnapshotInfo) -> None:
        """Renames a checked, synced file to make it the newest snapshot, and deletes older ones."""
        self.unstage()
        path.rename(self.path_of(info))
        sync_path(self.folder)
        self.latest = self._checked = info
        for other in self.folder.glob("*.snapshot"):
            if other != self.path_of(info):
                other.unlink()


class PendingSnapshotFile:
    """A `PendingSnapshot` in a temporary file."""

    def __init__(self, snapshots: DiskSnapshots, path: Path, applied_index: int) -> None:
        self._snapshots = snapshots
        self._path = path
        self.applied_index = applied_index

    def publish(self, term: int) -> SnapshotInfo:
        sync_path(self._path)
        size = self._path.stat().st_size
        info = SnapshotInfo(self.applied_index, term, size, _digest(self._path))
        self._snapshots.adopt(self._path, info)
        return info

    def discard(self) -> None:
        delete_file(self._path)


class OutgoingSnapshotFile:
    """An `OutgoingSnapshot` that reads an open snapshot file."""

    def __init__(self, path: Path, info: SnapshotInfo) -> None:
        self.info = info
        self._file = path.open("rb", buffering=0)

    @property
    def is_open(self) -> bool:
        return not self._file.closed

    def read(self, offset: int, count: int) -> bytes:
        return os.pread(self._file.fileno(), count, offset)

    def close(self) -> None:
        close_file(self._file)


class IncomingSnapshotFile:
    """An `IncomingSnapshot` that is written to a temporary file."""

    def __init__(self, snapshots: DiskSnapshots, path: Path, info: SnapshotInfo) -> None:
        self.info = info
        self.received = 0
        self._snapshots = snapshots
        self.path = path
        self._file = path.open("wb", buffering=0)

    def write(self, data: bytes) -> None:
        try:
            self.received += os.pwrite(self._file.fileno(), data, self.received)
        except OSError as error:
            if error.errno in NO_SPACE:
                self._snapshots.refused = self.info
            raise _named(error, self.path) from error
        if self.received >= self.info.size:
            self._snapshots.refused = None

    def publish(self) -> None:
        self._file.close()
        sync_path(self.path)
        try:
            if _digest(self.path) != self.info.digest:
                raise SnapshotDamaged("a received snapshot does not match its digest")
            self._snapshots.check_rows(self.path)
            with read_copy(self.path) as txn:
                applied_index = read_applied_index(txn)
                level, _ = read_level(txn)
            if applied_index != self.info.last_index:
                raise SnapshotDamaged(
                    f"a received snapshot of entry {self.info.last_index} holds the state after"
                    f" entry {applied_index}"
                )
        except (SnapshotDamaged, CorruptState):
            self.path.unlink()
            raise
        self._snapshots.note_level(level)
        self._snapshots.adopt(self.path, self.info)

    def discard(self) -> None:
        self._file.close()
        delete_file(self.path)


def _parse(path: Path) -> SnapshotInfo | None:
    match = _NAME.match(path.name)
    if match is None:
        return None
    index, term, digest = match.groups()
    return SnapshotInfo(int(index), int(term), path.stat().st_size, bytes.fromhex(digest))


def _named(error: OSError, path: Path) -> OSError:
    """A copy of `error` with the file name, and a remedy if the disk is full."""
    advice = "; free space on this disk" if error.errno in NO_SPACE else ""
    return OSError(error.errno, f"{error.strerror}{advice}", os.fspath(path))


def _digest(path: Path) -> bytes:
    digest = blake2b(digest_size=_DIGEST_BYTES)
    with path.open("rb") as file:
        while data := file.read(_READ_BYTES):
            digest.update(data)
    return digest.digest()


def _create_folder(folder: Path) -> None:
    """Creates the snapshot folder durably, as the log drops the entries that a snapshot covers."""
    missing = [path for path in (folder, *folder.parents) if not path.exists()]
    for path in reversed(missing):
        path.mkdir()
        sync_path(path.parent)
