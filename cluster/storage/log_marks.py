"""`log.marks`: how far the log of this node, and those of its peers, are known to have been synced.

A mark is written after the sync that it describes, and nothing waits for its own. So it may be too
low or missing, but never too high. Each has a slot with a checksum, which is overwritten in place.
"""

from __future__ import annotations

import logging
import os
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.storage.files import NO_SPACE, DiskFile
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.storage.files import File

logger = logging.getLogger("flo.storage")

MARKS_FILE: Final = "log.marks"
PEERS_MAX: Final = 1024
MOVES_MAX: Final = 64
STARTS_MAX: Final = 64
_FIELDS: Final = Struct("<16sQQQQQ4x")
_CRC: Final = Struct("<I")
_SLOT_BYTES: Final = 64
_END_SLOT: Final = 0
_DIRECTORY_SLOT: Final = 1
_FIRST_PEER_SLOT: Final = 2
_FIRST_MOVE_SLOT: Final = _FIRST_PEER_SLOT + PEERS_MAX
_FIRST_START_SLOT: Final = _FIRST_MOVE_SLOT + MOVES_MAX


class WalSyncPosition(NamedTuple):
    """How far a node has reported its WAL to be synced, in batch numbers."""

    incarnation: bytes
    start_id: int
    """Random for each start of the node."""
    first: int
    """The number of the last batch in the described node's WAL at that node's startup, where its
    current run began."""
    last: int
    address: int = 0
    """A hash of the node's peer address; 0 if unknown."""
    moved_at: int = 0
    """The last batch in its WAL when it first started at that address."""

    def is_elsewhere(self, other: WalSyncPosition) -> bool:
        return self.address != other.address and self.address != 0 and other.address != 0

    def contradicts(self, other: WalSyncPosition) -> bool:
        """Whether two starts of one directory have written a batch with the same number."""
        overlaps = max(self.first, other.first) < min(self.last, other.last)
        return overlaps and self.start_id != other.start_id and not self.is_elsewhere(other)


class WalSyncPositions:
    """The synced WAL positions of this node and its peers, kept in `file`, or only in memory
    without one. `location` identifies the file's inode, to detect a copied directory."""

    def __init__(self, file: File | None, location: int = 0) -> None:
        self._file = file
        self._location = location
        self._has_warned = False
        self.is_dirty = False
        nbytes = (_FIRST_START_SLOT + STARTS_MAX) * _SLOT_BYTES
        data = b"" if file is None else file.read_at(0, nbytes)
        end, directory = _unpack(data, _END_SLOT), _unpack(data, _DIRECTORY_SLOT)
        self.batch: int = end[1]
        self.sequence: int = end[2]
        self.segment_bytes: int = end[3]
        """The file size of the WAL segment that holds this node's last synced batch, recorded to
        detect truncation."""
        self._accepted_location: int = directory[1]
        self.reported_batch: int = directory[2]
        """Evidence of lost WAL data: the number of a batch that, according to a peer, this node
        once synced but no longer has; else 0."""
        self.address: int = directory[4]
        self.moved_at: int = directory[5]
        self.moves: list[WalSyncPosition] = []
        """This directory's last mark at each of its former addresses, oldest first."""
        self.unconfirmed: list[WalSyncPosition] = []
        """This directory's starts that have voted although some node was absent, oldest first."""
        self.peers: dict[bytes, WalSyncPosition] = {}
        self._slots: dict[bytes, int] = {}
        for slot in range(_FIRST_PEER_SLOT, len(data) // _SLOT_BYTES):
            mark = WalSyncPosition(*_unpack(data, slot))
            if slot >= _FIRST_START_SLOT:
                self.unconfirmed += [mark] if mark.start_id else []
            elif mark.incarnation and slot >= _FIRST_MOVE_SLOT:
                self.moves.append(mark)
            elif mark.incarnation:
                self.peers[mark.incarnation] = mark
                self._slots[mark.incarnation] = slot

    @property
    def is_copy(self) -> bool:
        """Whether this file is a copy: its inode differs from the one that `accept_location`
        recorded in it."""
        return self._accepted_location not in (0, self._location)

    def accept_location(self) -> None:
        if self._accepted_location != self._location:
            self._accepted_location = self._location
            self._write_directory()

    def note_address(self, incarnation: bytes, address: int) -> None:
        """Records this node's address before the log is written. After a move it forgets those of
        its peers, since the whole cluster may have moved."""
        if address == self.address:
            return
        for mark in list(self.peers.values()):
            self.note_peer(mark._replace(address=0))
        if self.address:
            left = WalSyncPosition(incarnation, 0, 0, self.batch, self.address, self.moved_at)
            self.moves = [*self.moves, left][-MOVES_MAX:]
        for slot, mark in enumerate(self.moves, _FIRST_MOVE_SLOT):
            self._write_mark(slot, mark)
        self.address, self.moved_at = address, self.batch
        self._write_directory()
        if self.moves:
            self.sync()

    def note_synced(self, batch: int, sequence: int, segment_bytes: int) -> None:
        """Records this node's last synced batch. Called by the thread that has synced the log."""
        self.batch, self.sequence, self.segment_bytes = batch, sequence, segment_bytes
        self._write(_END_SLOT, b"", (batch, sequence, segment_bytes, 0, 0))

    def note_lost(self, batch: int) -> None:
        self.reported_batch = batch
        self._write_directory()

    def note_unconfirmed(self, own: WalSyncPosition) -> None:
        """Adds or updates the present start. Beyond `STARTS_MAX` it replaces the latest, since the
        first ones follow a return to an old copy."""
        earlier = [it for it in self.unconfirmed if it.start_id != own.start_id][: STARTS_MAX - 1]
        self.unconfirmed = [*earlier, own]
        self._write_mark(_FIRST_START_SLOT + len(earlier), own)

    def forget_unconfirmed(self) -> None:
        if self.unconfirmed:
            self.unconfirmed = []
            for slot in range(_FIRST_START_SLOT, _FIRST_START_SLOT + STARTS_MAX):
                self._write(slot, b"", (0, 0, 0, 0, 0))

    def note_peer(self, mark: WalSyncPosition) -> None:
        """Records a peer's synced position. Beyond `PEERS_MAX` peers, the least recently updated is
        evicted."""
        key = mark.incarnation
        if self.peers.pop(key, None) is None:
            if len(self.peers) >= PEERS_MAX:
                oldest = next(iter(self.peers))
                del self.peers[oldest], self._slots[oldest]
            slots = set(range(_FIRST_PEER_SLOT, _FIRST_PEER_SLOT + len(self._slots) + 1))
            self._slots[key] = min(slots - set(self._slots.values()))
        self.peers[key] = mark
        self._write_mark(self._slots[key], mark)

    def sync(self) -> None:
        """Syncs the file of positions if it has changed. Blocks; may run in any thread."""
        if self._file is not None and self.is_dirty:
            self.is_dirty = False
            try:
                self._file.sync()
            except OSError as error:
                self._warn(error)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _write_mark(self, slot: int, mark: WalSyncPosition) -> None:
        numbers = mark.start_id, mark.first, mark.last, mark.address, mark.moved_at
        self._write(slot, mark.incarnation, numbers)

    def _write_directory(self) -> None:
        numbers = self._accepted_location, self.reported_batch, 0, self.address, self.moved_at
        self._write(_DIRECTORY_SLOT, b"", numbers)

    def _write(self, slot: int, key: bytes, numbers: tuple[int, int, int, int, int]) -> None:
        if self._file is not None:
            fields = _FIELDS.pack(key, *numbers)
            try:
                self._file.write_at(slot * _SLOT_BYTES, fields + _CRC.pack(crc32(fields)))
            except OSError as error:
                self._warn(error)
            self.is_dirty = True

    def _warn(self, error: OSError) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "cannot write %s, the file used to detect lost log entries: %s", MARKS_FILE, error
            )


def open_marks(data_dir: Path) -> WalSyncPositions:
    """Opens `log.marks`, creating it if necessary. If the disk is too full for that, positions stay
    in memory. Raises OSError."""
    try:
        descriptor = os.open(data_dir / MARKS_FILE, os.O_RDWR | os.O_CREAT, 0o600)
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        return WalSyncPositions(None)
    try:
        inodes = f"{os.fstat(descriptor).st_ino} {data_dir.stat().st_ino}"
        return WalSyncPositions(DiskFile(descriptor), 1 + crc32(inodes.encode()))
    except OSError:
        os.close(descriptor)
        raise


def marked_batch(data_dir: Path) -> int:
    """Returns the number of the last WAL batch that a stopped node is known to have synced,
    according to its `log.marks` file; 0 if unknown."""
    data = _read(data_dir)
    return max(_unpack(data, _END_SLOT)[1], _unpack(data, _DIRECTORY_SLOT)[2])


def marked_sequence(data_dir: Path) -> int:
    """The segment of a stopped node's last synced batch; 0 if that is unknown."""
    return _unpack(_read(data_dir), _END_SLOT)[2]


def _read(data_dir: Path) -> bytes:
    try:
        return (data_dir / MARKS_FILE).read_bytes()
    except OSError:
        return b""


def _unpack(data: bytes, slot: int) -> tuple[bytes, int, int, int, int, int]:
    """Decodes one fixed-size record of `log.marks`, the file of WAL sync positions, into a peer's
    directory id and five integers, whose meaning depends on the slot. A missing or damaged slot
    yields an empty key and zeros."""
    start = slot * _SLOT_BYTES
    fields = data[start : start + _FIELDS.size]
    crc = data[start + _FIELDS.size : start + _SLOT_BYTES]
    if crc != _CRC.pack(crc32(fields)):
        return b"", 0, 0, 0, 0, 0
    return _FIELDS.unpack(fields)
