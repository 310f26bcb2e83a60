"""The data directory of a node: its identity, the peers it knows, and the level it needs.

Two files, each replaced as a whole (`cluster/storage/sealed_files.py`):

- `founding.json`: this node's id and incarnation, the founding configuration, and the level that a
  program must know to open the directory (`cluster/levels.py`);
- `peers.json`: the incarnation first seen of every other node, and whether it accepted ours.

Once members have changed, it has two more:

- `replicas.json`: the id of each replica that it holds (`holdings.py`);
- `members.json`: the last document of members, so that a start finds the other nodes.

`peers.json` is created first, so a directory with a `founding.json` always has both. Both have a
checksum. A damaged file prevents the start; it is never replaced by a new one.
"""

import errno
import fcntl
import os
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from threading import Lock
from typing import NotRequired, TypedDict, cast

from cluster.control import holdings
from cluster.control.document import CONTROL, Document, document_of
from cluster.control.founding import (
    FoundingConfig,
    FoundingMismatch,
    FoundingParameters,
    check_founding,
    found_cluster,
    listed,
)
from cluster.forks import forget, keep_from_children
from cluster.levels import ACCESS, FIRST, MEMBERS, NEWEST, release_of, too_new
from cluster.storage.sealed_files import (
    FIRST_FORMAT,
    LEVEL_FORMAT,
    DataDirectoryError,
    Fsync,
    read_sealed,
    sync_directory,
    write_sealed,
)

_FOUNDING_FILE = "founding.json"
_PEERS_FILE = "peers.json"
_MEMBERS_FILE = "members.json"
_LOCK_FILE = "lock"
# Files that an interrupted first start, or the file system, leaves in a directory without data.
_FIRST_FILES = (_PEERS_FILE, holdings.FILE, holdings.REPAIR_FILE, _MEMBERS_FILE)
_HARMLESS = {
    "lost+found",
    _LOCK_FILE,
    *_FIRST_FILES,
    *(f"{name}.tmp" for name in (*_FIRST_FILES, _FOUNDING_FILE)),
}


class IncarnationMismatch(DataDirectoryError):
    """A known node has another data directory than when it was first seen."""


def read_founding(directory: Path) -> FoundingConfig | None:
    """The founding configuration in a data directory; None without one. Raises
    DataDirectoryError."""
    path = directory / _FOUNDING_FILE
    return _founding_of(_read_founding_file(path)) if path.exists() else None


class _PeerRecord(TypedDict):
    incarnation: str
    generation: int
    met: bool
    unsure: NotRequired[bool]
    """It knew the id of the cluster no better than this node."""


class DataDirectory:
    """A node's persistent identity, locked against other processes until `close`.

    Everything that a method records is synced when it returns.
    """

    founding: FoundingConfig
    node_id: int
    incarnation: str
    """128 random bits in hex, created with the directory."""
    generation: int
    """0, or the unix time in milliseconds when a release before 0.12.0 created the directory to
    repair a lost disk. A higher generation replaces a lower one."""
    held: holdings.Holdings
    document: Document | None = None
    """The last one that was stored."""
    level = FIRST
    """The level that a program must know to open the directory; no partition here is above it."""

    def __init__(
        self,
        path: Path,
        node_id: int,
        parameters: FoundingParameters,
        *,
        fsync: Fsync = os.fsync,
    ) -> None:
        """Opens or creates the directory.

        Raises DataDirectoryError, FoundingMismatch, or PlacementError.
        """
        self.path = path
        self.node_id = node_id
        self._fsync = fsync
        self._level_lock = Lock()
        self._held_lock = Lock()
        if node_id not in parameters.zones:
            raise FoundingMismatch(
                f"node id {node_id} is not one of the cluster's node ids "
                f"{listed(parameters.zones)}: give the node the id it has in the member list"
            )
        _create_directory(path, fsync)
        self._lock_fd = _lock(path)
        try:
            if (path / _FOUNDING_FILE).exists():
                self._load(parameters)
            else:
                self._create(parameters)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Unlocks the directory."""
        if self._lock_fd >= 0:
            forget(self._lock_fd)
            os.close(self._lock_fd)
            self._lock_fd = -1

    @property
    def is_new(self) -> bool:
        """Whether it has met no node yet that confirms the id of the cluster."""
        return self.is_founder and all(each.get("unsure", False) for each in self._peers.values())

    @property
    def is_founder(self) -> bool:
        """False if it has joined, or replaces a lost directory."""
        return self.held.is_founder

    @property
    def replica_numbers(self) -> Mapping[int, int]:
        """By partition, the number of the replica that it holds."""
        return self.held.numbers

    @property
    def open_partitions(self) -> list[int]:
        """Those whose replicas a start opens."""
        return [at for at in self.held.numbers if at != CONTROL or self.level >= ACCESS]

    def incarnations(self) -> list[tuple[int, int, str]]:
        """Node id, generation and incarnation of this directory, and of the known peers."""
        peers = [
            (int(at), row["generation"], row["incarnation"]) for at, row in self._peers.items()
        ]
        return sorted([(self.node_id, self.generation, self.incarnation), *peers])

    def adopt_cluster_id(self, cluster_id: str) -> None:
        """Replaces the id of a new directory; synced when this returns. Raises
        DataDirectoryError."""
        with self._level_lock:
            former = self.founding
            self.founding = replace(former, cluster_id=cluster_id)
            try:
                self._write_founding(self.level)
            except DataDirectoryError:
                self.founding = former
                raise

    def remember_peer(
        self, node_id: int, incarnation: str, generation: int = 0, is_unsure: bool = False
    ) -> None:
        """Records the incarnation of a node; synced when this returns.

        Only the first incarnation, or one of a higher generation, may hold the founding replicas of
        the node. Raises IncarnationMismatch for another one, and DataDirectoryError when the
        record cannot be stored. Unless the node `is_unsure`, it confirms the id of the cluster.
        """
        known = self._peers.get(str(node_id))
        if known is None or generation > known["generation"]:
            # If the peer had accepted us before its disk was lost, this still counts, so `may_vote`
            # stays true.
            met = known is not None and known["met"]
            record: _PeerRecord = {
                "incarnation": incarnation,
                "generation": generation,
                "met": met,
            }
            self._store_peer(node_id, {**record, "unsure": True} if is_unsure else record)
        elif known["incarnation"] != incarnation:
            raise IncarnationMismatch(
                f"node {node_id} came back with an empty or different data directory (known "
                f"incarnation {known['incarnation'][:8]}, now {incarnation[:8]}); it has lost what "
                "it voted for and acknowledged. Start it with its former data directory, or with "
                "an empty one: it then gets new copies from the others"
            )
        elif known.get("unsure") and not is_unsure:
            self._store_peer(node_id, {**known, "unsure": False})

    def note_level(self, level: int) -> None:
        """Makes `level` the one that programs must know to open the directory; synced when this
        returns.

        Call it before any data of that level is stored; callable from any thread. Raises
        DataDirectoryError.
        """
        with self._level_lock:
            if level > self.level:
                self._write_founding(level)
                self.level = level

    def set_replica(self, partition: int, number: int | None) -> None:
        """Records a new replica, or with None the end of one. Raises DataDirectoryError."""
        with self._held_lock:
            numbers = {at: each for at, each in self.held.numbers.items() if at != partition}
            if number is not None:
                numbers[partition] = number
            if numbers != self.held.numbers:
                self._hold(self.held._replace(numbers=numbers))

    def succeed(self) -> None:
        """Gives up all founding replicas. Raises DataDirectoryError."""
        with self._held_lock:
            self._hold(holdings.Holdings({}, is_founder=False))

    def mark_removed(self) -> None:
        """Records that the cluster has removed this node. Raises DataDirectoryError."""
        with self._held_lock:
            self._hold(self.held._replace(is_removed=True))

    def store_document(self, document: Document) -> None:
        """Raises DataDirectoryError."""
        self._write(_MEMBERS_FILE, document.to_json())
        self.document = document

    def record_met(self, node_id: int) -> None:
        """Record that a remembered peer has accepted our incarnation; synced when this returns."""
        known = self._peers[str(node_id)]
        if not known["met"]:
            self._store_peer(node_id, {**known, "met": True})

    def may_vote(self, replicas: Sequence[int]) -> bool:
        """Whether this node may vote and acknowledge in a partition with these replicas.

        To a peer that never met it, a node whose directory was emptied looks like a new one. But if
        it ever acknowledged an entry, a majority did so too, and each node of that majority knows
        its old incarnation. So this node must be accepted by enough replicas to include one of
        them. Once true, this stays true.
        """
        others = [node_id for node_id in replicas if node_id != self.node_id]
        met = sum(
            str(node_id) in self._peers and self._peers[str(node_id)]["met"] for node_id in others
        )
        majority = len(replicas) // 2 + 1
        return not others or met >= len(replicas) - majority + 1

    def _create(self, parameters: FoundingParameters) -> None:
        foreign = sorted({entry.name for entry in self.path.iterdir()} - _HARMLESS)
        if foreign:
            raise DataDirectoryError(
                f"{self.path} has no {_FOUNDING_FILE} but holds {', '.join(foreign[:3])}: it is no "
                "data directory, or a damaged one. Use an empty directory, or restore the file"
            )
        self.founding = found_cluster(parameters)
        self.incarnation = secrets.token_hex(16)
        self._peers: dict[str, _PeerRecord] = {}
        self.generation = 0
        self.held = holdings.of_founder(self.founding, self.node_id)
        for name in (holdings.FILE, _MEMBERS_FILE):
            (self.path / name).unlink(missing_ok=True)  # Of an interrupted join.
        self._write(_PEERS_FILE, self._peers)
        self._write_founding(FIRST)

    def _write_founding(self, level: int) -> None:
        content: dict[str, object] = {
            "node_id": self.node_id,
            "incarnation": self.incarnation,
            "generation": self.generation,
            "founding": self.founding.to_json(),
        }
        if level == FIRST:
            # The first release can open this format, until the level is raised.
            self._write(_FOUNDING_FILE, content)
        else:
            content |= {"level": level, "release": release_of(level)}
            self._write(_FOUNDING_FILE, content, LEVEL_FORMAT)

    def _load(self, parameters: FoundingParameters) -> None:
        # A process may have died between a rename and its sync. Sync first, so that a power cut
        # cannot revert what is read here and told to others.
        try:
            sync_directory(self.path, self._fsync)
        except OSError as error:
            raise DataDirectoryError(f"cannot sync {self.path}: {error.strerror}") from error
        content = _read_founding_file(self.path / _FOUNDING_FILE)
        stored_id = cast("int", content["node_id"])
        if stored_id != self.node_id:
            raise FoundingMismatch(
                f"node id differs: {self.path} belongs to node {stored_id}, this start is node "
                f"{self.node_id}. Give each node its own data directory"
            )
        self.incarnation = cast("str", content["incarnation"])
        self.level = cast("int", content.get("level", FIRST))
        self.founding = _founding_of(content)
        check_founding(self.founding, parameters, self.path)
        self.generation = cast("int", content["generation"])
        self._peers = cast("dict[str, _PeerRecord]", read_sealed(self.path / _PEERS_FILE))
        self.held = holdings.load(self.path, self.founding, self.node_id, self.level)
        if not self.is_founder and not (self.path / holdings.FILE).exists():
            self._hold(self.held)
        if (self.path / _MEMBERS_FILE).exists():
            self.document = document_of(read_sealed(self.path / _MEMBERS_FILE))

    def _hold(self, held: holdings.Holdings) -> None:
        # Earlier programs would take every replica for a founding one.
        self.note_level(MEMBERS)
        self._write(holdings.FILE, held.to_json())
        self.held = held

    def _store_peer(self, node_id: int, record: _PeerRecord) -> None:
        peers = {**self._peers, str(node_id): record}
        self._write(_PEERS_FILE, peers)
        # Only now, as a record that could not be stored must not be used.
        self._peers = peers

    def _write(
        self, name: str, content: Mapping[str, object], file_format: int = FIRST_FORMAT
    ) -> None:
        write_sealed(self.path / name, content, self._fsync, file_format)


def _read_founding_file(path: Path) -> dict[str, object]:
    """Raises DataDirectoryError, also when the directory needs a later release."""
    content = read_sealed(path)
    level = cast("int", content.get("level", FIRST))
    if level > NEWEST:
        release = cast("str", content["release"])
        raise DataDirectoryError(too_new(f"the data directory {path.parent}", level, release))
    return content


def _founding_of(content: Mapping[str, object]) -> FoundingConfig:
    return FoundingConfig.from_json(cast("dict[str, object]", content["founding"]))


def _create_directory(path: Path, fsync: Fsync) -> None:
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    try:
        for folder in reversed(missing):
            folder.mkdir(exist_ok=True)
            # Without this a crash could remove the new directory with everything synced in it.
            sync_directory(folder.parent, fsync)
        if not path.is_dir():
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
    except OSError as error:
        raise DataDirectoryError(
            f"cannot create the data directory {path}: {error.strerror}. Choose a directory that "
            "this user may write"
        ) from error


def _lock(path: Path) -> int:
    try:
        fd = os.open(path / _LOCK_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        raise DataDirectoryError(
            f"cannot write to the data directory {path}: {error.strerror}. Choose a directory "
            "that this user may write"
        ) from error
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(fd)
        raise DataDirectoryError(
            f"the data directory {path} is in use by another process: stop that node first, or "
            "give this one its own directory"
        ) from error
    keep_from_children(fd)
    return fd
