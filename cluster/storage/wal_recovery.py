"""Reads the log at a start: finds the valid batches, and distinguishes a torn end from damage.

A batch is written only after the previous one was synced. So a crash can tear the last batch only.
Any sign of a later batch, even just an intact header, proves that the bad one was synced and has
changed since: this is damage. DESIGN.md has the complete rules.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from cluster.storage.files import DiskFile
from cluster.storage.records import BadRecord
from cluster.storage.wal_errors import WalDamaged, WalEndLost
from cluster.storage.wal_format import (
    BATCH_HEADER,
    BATCH_MAGIC,
    FORMAT_VERSION,
    SEGMENT_HEADER,
    batch_payload,
    find_batch,
    segment_name,
    segment_sequence,
    unpack_batch_header,
    unpack_segment_header,
)
from cluster.storage.wal_index import WalLocation
from cluster.storage.wal_segments import fill_zeros

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.storage.files import Storage
    from cluster.storage.log_marks import WalSyncPositions
    from cluster.storage.wal_config import WalConfig
    from cluster.storage.wal_format import BatchHeader, SegmentHeader

    Replay = Callable[[WalLocation, memoryview], None]


class LogTail(NamedTuple):
    """The last batch of a log; without any batch, the position before the first segment."""

    sequence: int
    start: int
    end: int
    number: int
    crc: int


NO_TAIL = LogTail(sequence=0, start=0, end=0, number=0, crc=0)


class RecoveryResult(NamedTuple):
    """The result of reading the log; `ends` has the end of the last batch of each segment in
    use."""

    tail: LogTail
    ends: dict[int, int]
    spares: list[int]
    torn: WalLocation | None = None
    """The position of an incomplete batch after the last valid batch, if its first bytes were
    found."""
    is_cut: bool = False
    """Whether the segment file ends within the torn batch."""


def list_segments(storage: Storage) -> list[int]:
    """Return the sequences of all segment files, in order."""
    return [sequence for name in storage.list() if (sequence := segment_sequence(name)) is not None]


def recover(storage: Storage, sequences: list[int], replay: Replay) -> RecoveryResult:
    """Pass every batch of these segments to `replay`, in order; changes no file. Raises
    `WalDamaged`."""
    for previous, sequence in pairwise(sequences):
        if sequence != previous + 1:
            raise WalDamaged(
                segment_name(previous + 1),
                0,
                f"the file is missing, although the later segment {segment_name(sequence)} exists",
            )
    scan = _SegmentScanner(replay, oldest=sequences[0] if sequences else 1)
    for sequence in sequences:
        scan.segment(sequence, _read(storage, sequence))
    spares = [sequence for sequence in sequences if sequence > scan.tail.sequence]
    return RecoveryResult(scan.tail, scan.ends, spares, scan.torn, scan.is_cut)


def check_end(storage: Storage, recovered: RecoveryResult, marks: WalSyncPositions) -> None:
    """Raises `WalEndLost` if the log has lost its end in a way that no crash explains. A segment
    has its full size, durably, before its first batch, and `marks` records only synced batches."""
    tail, torn = recovered.tail, recovered.torn
    if torn is not None and recovered.is_cut:
        raise WalEndLost(segment_name(torn.sequence), torn.offset, "the file ends within a batch")
    # An earlier release may have continued the log, and left the marks as they were.
    if marks.batch and marks.sequence >= tail.sequence:
        name = segment_name(marks.sequence)
        if name not in storage.list():
            raise WalEndLost(
                name, 0, "the file is missing, although the log had been written to it"
            )
        file = storage.open(name)
        size = file.size()
        file.close()
        if size < marks.segment_bytes:
            raise WalEndLost(
                name, size, f"the file is truncated: it had {marks.segment_bytes} bytes"
            )
    last = segment_name(tail.sequence or 1)
    if tail.number < marks.batch:
        reason = f"the log ends with batch {tail.number}, but batch {marks.batch} had been synced"
        raise WalEndLost(last, tail.end, reason)


def trim_unused(storage: Storage, recovered: RecoveryResult, config: WalConfig) -> None:
    """Frees the unwritten ends of oversized segments. On a small volume that an earlier release has
    filled, the states need this space before any segment can be released."""
    ends = {recovered.tail.sequence: recovered.tail.end} | dict.fromkeys(recovered.spares, 0)
    for sequence, end in ends.items():
        file = storage.open(segment_name(sequence))
        if isinstance(file, DiskFile):
            file.shorten(end + config.segment_bytes)
        file.close()


def settle_tail(storage: Storage, recovered: RecoveryResult, config: WalConfig) -> None:
    """Make the result of `recover` durable; call it before anything else is written.

    - The last batch is written and synced again. It may be in the page cache only: the process was
      killed before its sync, or that sync failed, after which another sync of the same pages proves
      nothing.
    - Wherever the next batch may have been begun, after it or in an unused segment, the length of a
      write is filled with zero bytes, so that no remains of a torn batch can ever be taken for a
      valid one. This includes ranges that read as zero, since those may be in the cache only.
      Unused segments also get the configured size.
    """
    for sequence in recovered.spares:
        file = storage.open(segment_name(sequence))
        fill_zeros(file, 0, config.write_bytes_max)
        fill_zeros(file, max(config.write_bytes_max, file.size()), config.segment_bytes)
        file.sync()
        file.close()
    tail = recovered.tail
    if tail is not NO_TAIL:
        file = storage.open(segment_name(tail.sequence))
        start = 0 if tail.start == SEGMENT_HEADER.size else tail.start
        file.write_at(start, file.read_at(start, tail.end - start))
        fill_zeros(file, tail.end, min(tail.end + config.write_bytes_max, file.size()))
        file.sync()
        file.close()


def _read(storage: Storage, sequence: int) -> bytes:
    file = storage.open(segment_name(sequence))
    data = file.read_at(0, file.size())
    file.close()
    return data


class _SegmentScanner:
    """Reads the segments in order: replays batches up to the end, then checks the rest for
    damage."""

    def __init__(self, replay: Replay, oldest: int) -> None:
        self.tail = NO_TAIL
        self.ends: dict[int, int] = {}
        self.torn: WalLocation | None = None
        self.is_cut = False
        self._replay = replay
        self._oldest = oldest
        self._next_number = 1
        self._bad = WalLocation(oldest, 0)  # where the next batch should be, but is not

    def segment(self, sequence: int, data: bytes) -> None:
        """Read the next segment; raises `WalDamaged`."""
        header = self._header(sequence, data)
        if sequence == self._oldest > 1:
            # Earlier segments were deleted, but only after this one was synced.
            if header is None:
                raise WalDamaged(segment_name(sequence), 0, "the oldest segment has no header")
            self._next_number = header.first_number
        if header is None:
            self._unused(sequence, data)
            return
        self._check_start(sequence, header)
        self._batches(sequence, data)
        if sequence == self._oldest > 1 and self.tail is NO_TAIL:
            raise WalDamaged(
                segment_name(sequence),
                SEGMENT_HEADER.size,
                "the oldest batch of the log is damaged",
            )

    def _header(self, sequence: int, data: bytes) -> SegmentHeader | None:
        """Return a WAL segment's header; `None` if it has none, or is a recycled file that still
        has its old header."""
        header = unpack_segment_header(data)
        if header is None or header.sequence < sequence:
            return None
        name = segment_name(sequence)
        if header.version > FORMAT_VERSION:
            raise WalDamaged(name, 0, f"format {header.version} was written by a newer version")
        if header.sequence > sequence:
            raise WalDamaged(
                name,
                0,
                f"the header says segment {header.sequence}, which does not match the file name",
            )
        return header

    def _check_start(self, sequence: int, header: SegmentHeader) -> None:
        if header.first_number < self._next_number:
            raise WalDamaged(
                segment_name(sequence),
                0,
                f"the segment begins with batch {header.first_number}, but the previous one ends "
                f"with batch {self._next_number - 1}",
            )
        follows = sequence in (self._oldest, self.tail.sequence + 1)
        if header.first_number > self._next_number or not follows:
            self._refuse(sequence, 0)

    def _batches(self, sequence: int, data: bytes) -> None:
        offset = SEGMENT_HEADER.size
        search_from = offset + 1
        while (header := unpack_batch_header(data, offset)) is not None:
            if header.sequence != sequence or header.number < self._next_number:
                break  # of a former use of the file
            self._bad = WalLocation(sequence, offset)
            if header.number > self._next_number:
                self._refuse(sequence, offset)
            start = offset + BATCH_HEADER.size
            payload = batch_payload(data, start, header)
            if payload is None:
                # Its records are unreadable, but the next batch could only begin after them.
                search_from = start + header.payload_bytes
                self.torn, self.is_cut = self._bad, search_from > len(data)
                break
            self._take(self._bad, header, payload)
            offset = start + header.payload_bytes
            search_from = offset + 1
        self._bad = WalLocation(sequence, offset)
        if header is None and data.startswith(BATCH_MAGIC, offset):
            self.torn, self.is_cut = self._bad, offset + BATCH_HEADER.size > len(data)
        self._search(sequence, data, search_from)

    def _take(self, location: WalLocation, header: BatchHeader, payload: memoryview) -> None:
        sequence, offset = location.sequence, location.offset
        tail = self.tail
        first_of_all = tail is NO_TAIL and sequence > 1
        if not first_of_all and (header.previous_end, header.previous_crc) != (tail.end, tail.crc):
            raise WalDamaged(
                segment_name(sequence),
                offset,
                f"batch {header.number} does not follow the one before",
            )
        try:
            self._replay(location, payload)
        except BadRecord as error:
            raise WalDamaged(segment_name(sequence), offset, str(error)) from error
        end = offset + BATCH_HEADER.size + header.payload_bytes
        self.tail = LogTail(sequence, offset, end, header.number, header.crc)
        self.torn, self.is_cut = None, False
        self.ends[sequence] = end
        self._next_number = header.number + 1

    def _unused(self, sequence: int, data: bytes) -> None:
        """Scan a WAL segment that has no valid header for batches, to tell a file that was never
        written from a damaged one."""
        self._bad = WalLocation(sequence, 0)
        self._search(sequence, data, 0)

    def _search(self, sequence: int, data: bytes, start: int) -> None:
        offset = find_batch(data, start, sequence=sequence, number_above=self._next_number)
        if offset is not None:
            self._refuse(sequence, offset)

    def _refuse(self, sequence: int, offset: int) -> None:
        bad = self._bad
        raise WalDamaged(
            segment_name(bad.sequence),
            bad.offset,
            f"batch {self._next_number} is missing or changed, although it had been synced: a "
            f"later batch is in {segment_name(sequence)} at byte {offset}",
        )
