"""Reads the data directory of a stopped node, and changes nothing in it."""

import builtins
import os
import re
from contextlib import ExitStack, suppress
from functools import cached_property
from pathlib import Path
from typing import Any, cast

from cluster.assembly.data import snapshot_folder
from cluster.config.node import PARTITIONS_MAX
from cluster.control import local_replicas
from cluster.control.directory_files import read_founding, read_members
from cluster.control.document import MembershipDocument, founding_document
from cluster.control.topology import CONTROL
from cluster.levels import ACCESS, FIRST
from cluster.storage.files import LOCK_NAME, Bytes, DiskFile, File
from cluster.storage.log_marks import marked_batch, marked_sequence
from cluster.storage.sealed_files import DataDirectoryError, read_sealed
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from cluster.storage.wal_errors import WalDamaged
from flo._backup.files import BackupError
from flo._util.directory_lock import LOCK_FILE, DirectoryLock

FOUNDING = "founding.json"
_TAILS_BYTES = 32 << 20
"""Of entries in memory. For the others, each partition reads the files again."""
_SNAPSHOT = re.compile(r"(\d{1,20})-(\d{1,20})-[0-9a-f]{32}\.snapshot\Z")


class NodeFiles:
    """No node can start on the directory until `stack` is closed. Raises BackupError."""

    def __init__(self, path: Path, stack: ExitStack) -> None:
        self.path = path
        self._stack = stack
        for lock in (path / LOCK_FILE, path / "wal" / LOCK_NAME):
            self._share(lock)
        try:
            founding = read_founding(path)
            content = read_sealed(path / FOUNDING)
            assert founding is not None
            self.node_id = cast("int", content["node_id"])
            level = cast("int", content.get("level", FIRST))
            self._has_ids = "has_holdings" in content or (path / local_replicas.FILE).exists()
            founded = local_replicas.of_founder(founding, self.node_id)
            self.held = local_replicas.load(path) if self._has_ids else founded
        except DataDirectoryError as error:
            raise BackupError(str(error)) from error
        self.founding = founding
        self.level = level
        self.incarnation = cast("str", content["incarnation"])
        self.generation = cast("int", content["generation"])
        self.has_control = level >= ACCESS
        """Whether its cluster has the control partition."""
        self.partitions = {at for at in self.held.numbers if at != CONTROL or self.has_control}
        self.has_changed = self._has_ids or self.document().version > 0
        """Whether the members may be others than at the bootstrap."""

    def document(self) -> MembershipDocument:
        """The last members and plan that it has known."""
        stored = None
        with suppress(DataDirectoryError):
            stored = read_members(self.path)
        return stored or founding_document(self.founding)

    def known_nodes(self) -> dict[tuple[int, int], str]:
        """The incarnations of the founders that it knows, by node id and generation."""
        known = {(self.node_id, self.generation): self.incarnation} if self.held.is_founder else {}
        with suppress(DataDirectoryError):
            peers = cast("dict[str, Any]", read_sealed(self.path / "peers.json"))
            known |= {(int(n), row["generation"]): row["incarnation"] for n, row in peers.items()}
        return known

    def repairing(self) -> list[int]:
        """The partitions whose repair a release before 0.12.0 has begun. Raises BackupError."""
        if not self.generation or self._has_ids:
            return []
        path = self.path / local_replicas.REPAIR_FILE
        try:
            return cast("list[int]", read_sealed(path)["partitions"])
        except DataDirectoryError as error:
            raise BackupError(f"{path} is damaged or missing") from error

    @cached_property
    def readable_log(self) -> tuple[Wal | None, str]:
        """The log up to its first damage, and a description of the damage."""
        end: tuple[str, int] | None = None
        trouble = ""
        while True:
            try:
                wal = self.open_log(end)
                break
            except BackupError as error:
                # The error names the last damage, so there may be more before it.
                damage, trouble = error.__cause__, trouble or str(error)
                place = (damage.file, damage.offset) if isinstance(damage, WalDamaged) else None
                if place is None or (end is not None and place >= end):
                    return None, trouble
                end = place
        is_short = wal.last_batch < marked_batch(self.path)
        return wal, trouble or f"the log of {self.path} is truncated" * is_short

    def open_log(self, end: tuple[str, int] | None = None) -> Wal:
        """Reads all of it, or up to a file and an offset. Raises BackupError."""
        folder = self.path / "wal"
        tail_bytes = _TAILS_BYTES // len(self.partitions or [0])
        config = WalConfig(groups_max=PARTITIONS_MAX + 1, tail_bytes=tail_bytes, warn_bytes=1 << 62)
        try:
            wal = Wal.open(
                _ReadOnlyStorage(folder, end),
                config,
                where=str(folder),
                marked_sequence=marked_sequence(self.path),
            )
        except (WalDamaged, OSError) as error:
            raise BackupError(self.trouble(error)) from error
        self._stack.callback(wal.close)
        return wal

    def snapshot(self, number: int) -> tuple[int, int, Path] | None:
        """Last entry, its term, and the file of the newest one. Raises OSError."""
        folder = snapshot_folder(self.path, number)
        names = os.listdir(folder) if folder.exists() else []
        found = filter(None, map(_SNAPSHOT.match, names))
        return max(((int(each[1]), int(each[2]), folder / each[0]) for each in found), default=None)

    def trouble(self, error: WalDamaged | OSError) -> str:
        if isinstance(error, WalDamaged):
            return f"{self.path / 'wal' / error.file} is damaged at byte {error.offset:,}"
        return f"{error.filename or self.path} cannot be read: {error.strerror}"

    def _share(self, lock: Path) -> None:
        try:
            self._stack.callback(DirectoryLock(lock, shared=True).hold().close)
        except (FileNotFoundError, NotADirectoryError):
            return  # A running node would have it.
        except BlockingIOError:
            raise BackupError(
                f"{self.path} is in use: stop its node first. If the cluster still works, use"
                " `flo backup create`"
            ) from None
        except OSError as error:
            raise BackupError(f"{self.trouble(error)}: run this as the node's user") from error


class _ReadOnlyStorage:
    """A `Storage` that drops all changes. Opening a log only tidies up behind its last batch."""

    def __init__(self, folder: Path, end: tuple[str, int] | None) -> None:
        self._folder = folder
        self._end = end

    def open(self, name: str) -> File:
        end = self._end[1] if self._end and self._end[0] == name else None
        return _ReadOnlyFile(DiskFile(os.open(self._folder / name, os.O_RDONLY)), end)

    def create(self, name: str) -> File:
        raise FileNotFoundError(2, "the directory has no log", str((self._folder / name).parent))

    def list(self) -> builtins.list[str]:
        return sorted(
            each for each in os.listdir(self._folder) if not self._end or each <= self._end[0]
        )

    def rename(self, old: str, new: str) -> None:
        pass

    def remove(self, name: str) -> None:
        pass

    def sync_directory(self) -> None:
        pass


class _ReadOnlyFile:
    def __init__(self, file: DiskFile, end: int | None) -> None:
        self._end = end
        """From there on it reads as zero bytes."""
        self._file = file

    def read_at(self, offset: int, nbytes: int) -> bytes:
        data = self._file.read_at(offset, nbytes)
        return (
            data
            if self._end is None
            else data[: max(self._end - offset, 0)].ljust(len(data), b"\0")
        )

    def size(self) -> int:
        return self._file.size()

    def close(self) -> None:
        self._file.close()

    def write_at(self, offset: int, data: Bytes) -> None:
        pass

    def reserve(self, _nbytes: int, /) -> bool:
        return True

    def sync(self) -> None:
        pass
