"""The blocking part of a write: one batch, one write, one sync. It may run in a helper thread."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.storage.wal_format import pack_batch_header, pack_segment_header

if TYPE_CHECKING:
    from cluster.storage.files import File
    from cluster.storage.wal_buffer import WriteBatch
    from cluster.storage.wal_segments import SegmentPool


class SegmentWriter:
    """Appends batches to the current segment, and opens the next one when a batch requires it."""

    def __init__(
        self, pool: SegmentPool, *, file: File | None, sequence: int, previous_crc: int
    ) -> None:
        self._pool = pool
        self._file = file
        self._sequence = sequence
        self._previous_crc = previous_crc

    def write(self, batch: WriteBatch) -> tuple[File, int]:
        """Write `batch` without a sync; return the file to sync and the `crc` for `batch_synced`.

        After an `OSError` nothing is lost, as another attempt writes the same bytes to the same
        place.
        """
        file = self._open(batch)
        payload = b"".join(batch.parts)
        header, crc = pack_batch_header(
            batch.number, batch.sequence, batch.previous_end, self._previous_crc, payload
        )
        before = pack_segment_header(batch.sequence, batch.number) if batch.opens_segment else b""
        data = before + header + payload
        file.write_at(batch.offset - len(before), data)
        self._pool.note_batch(len(data))
        return file, crc

    def batch_synced(self, crc: int) -> None:
        """Note that the last batch is durable; the next one will refer to its `crc`."""
        self._previous_crc = crc

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _open(self, batch: WriteBatch) -> File:
        if self._file is None or batch.sequence != self._sequence:
            file = self._pool.take(batch.sequence, batch.capacity)
            self.close()
            self._file, self._sequence = file, batch.sequence
        return self._file
