"""Reads entries that are no longer in memory from the segments."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.storage.wal_errors import WalDamaged
from cluster.storage.wal_format import segment_name
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from cluster.storage.files import File, Storage
    from cluster.storage.wal_index import EntryExtent


class LogReader:
    """Reads the data of synced entries and verifies them; keeps one segment open."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._file: File | None = None
        self._sequence = 0
        self.damage: WalDamaged | None = None

    def read(self, sequence: int, extents: list[EntryExtent]) -> list[bytes]:
        """Return the data of adjacent entries, with one read. Raises `WalDamaged`."""
        start, last = extents[0].offset, extents[-1]
        try:
            file = self._open(sequence)
        except FileNotFoundError as error:
            raise self._damaged(sequence, 0, "the file is missing") from error
        whole = file.read_at(start, last.offset + last.nbytes - start)
        found: list[bytes] = []
        for extent in extents:
            data = whole[extent.offset - start : extent.offset - start + extent.nbytes]
            if len(data) != extent.nbytes or crc32(data) != extent.crc:
                raise self._damaged(sequence, extent.offset, "an entry does not match its checksum")
            found.append(data)
        return found

    def forget_before(self, sequence: int) -> None:
        """Close the open segment if it precedes `sequence`, as it may then be deleted or reused."""
        if self._sequence < sequence:
            self.close()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _damaged(self, sequence: int, offset: int, reason: str) -> WalDamaged:
        damage = self.damage = WalDamaged(segment_name(sequence), offset, reason)
        return damage

    def _open(self, sequence: int) -> File:
        if self._file is None or self._sequence != sequence:
            self.close()
            self._file = self._storage.open(segment_name(sequence))
            self._sequence = sequence
        return self._file
