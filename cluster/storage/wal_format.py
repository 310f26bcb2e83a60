"""The format of a segment: its name, its header, and its batches.

    segment  header, batch, batch, ... and then zero bytes, or the remains of a former use
    batch    header, records; one batch is one write and one sync

Each header has its own checksum. So an intact header proves that its batch was begun, however much
of its payload was lost in a crash; and this proves that every batch before it was synced.
"""

from __future__ import annotations

import re
import struct
from typing import Final, NamedTuple

from flo.wire.crc import crc32

FORMAT_VERSION: Final = 1

SEGMENT_MAGIC: Final = b"\xf1oSG"
BATCH_MAGIC: Final = b"\xf1oBT"

# both headers: magic (4), checksum over the rest of the header (4), the rest
_CHECKED_FROM: Final = 8

# ..., version, sequence, number of the first batch
SEGMENT_HEADER: Final = struct.Struct("<4sIHQQ")
BATCH_HEADER: Final = struct.Struct("<4sIQQIIII")  # ..., the fields of BatchHeader but the first
_BATCH_PREFIX: Final = struct.Struct("<4sI")
_BATCH_FIELDS: Final = struct.Struct("<QQIIII")

_NAME: Final = re.compile(r"wal-([0-9a-f]{16})\.segment")
UNFINISHED_SUFFIX: Final = ".new"


class SegmentHeader(NamedTuple):
    """The first bytes of a segment in use; written together with its first batch."""

    version: int
    sequence: int
    first_number: int


class BatchHeader(NamedTuple):
    """The header before the records of a batch.

    `sequence` is the segment that it was written for, and `previous_end` the offset at which the
    previous batch ended. In the same segment this is its own offset, so a copy of a batch at
    another place is not valid. `previous_crc` is the `crc` of the previous batch, which links all
    batches.
    """

    crc: int
    number: int
    sequence: int
    previous_end: int
    payload_bytes: int
    payload_crc: int
    previous_crc: int


def segment_name(sequence: int) -> str:
    """Return the file name of a segment; names sort by sequence."""
    return f"wal-{sequence:016x}.segment"


def segment_sequence(name: str) -> int | None:
    """Return the sequence in a segment's file name, `None` for any other file."""
    match = _NAME.fullmatch(name)
    return int(match[1], 16) if match else None


def pack_segment_header(sequence: int, first_number: int) -> bytes:
    """Return the header of a segment whose first batch has this number."""
    header = bytearray(SEGMENT_HEADER.size)
    SEGMENT_HEADER.pack_into(header, 0, SEGMENT_MAGIC, 0, FORMAT_VERSION, sequence, first_number)
    crc = crc32(memoryview(header)[_CHECKED_FROM:])
    SEGMENT_HEADER.pack_into(header, 0, SEGMENT_MAGIC, crc, FORMAT_VERSION, sequence, first_number)
    return bytes(header)


def unpack_segment_header(segment: bytes) -> SegmentHeader | None:
    """Return the header of a segment, `None` when there is none or it is damaged."""
    if len(segment) < SEGMENT_HEADER.size:
        return None
    magic, crc, version, sequence, first_number = SEGMENT_HEADER.unpack_from(segment)
    remainder = memoryview(segment)[_CHECKED_FROM : SEGMENT_HEADER.size]
    if magic != SEGMENT_MAGIC or crc != crc32(remainder):
        return None
    return SegmentHeader(version, sequence, first_number)


def pack_batch_header(
    number: int, sequence: int, previous_end: int, previous_crc: int, payload: bytes
) -> tuple[bytes, int]:
    """Return the header for a payload, and its `crc`; see `BatchHeader`."""
    nbytes, payload_crc = len(payload), crc32(payload)
    remainder = _BATCH_FIELDS.pack(
        number, sequence, previous_end, nbytes, payload_crc, previous_crc
    )
    crc = crc32(remainder)
    return _BATCH_PREFIX.pack(BATCH_MAGIC, crc) + remainder, crc


def unpack_batch_header(data: bytes, offset: int) -> BatchHeader | None:
    """Return the header of the batch at `offset` of `data`, `None` when it is not intact."""
    end = offset + BATCH_HEADER.size
    if end > len(data) or data[offset : offset + 4] != BATCH_MAGIC:
        return None
    fields = BATCH_HEADER.unpack_from(data, offset)
    if fields[1] != crc32(memoryview(data)[offset + _CHECKED_FROM : end]):
        return None
    return BatchHeader(*fields[1:])


def batch_payload(data: bytes, start: int, header: BatchHeader) -> memoryview | None:
    """Return the payload at `start` of `data`, `None` when it is cut short or changed."""
    payload = memoryview(data)[start : start + header.payload_bytes]
    if len(payload) != header.payload_bytes or crc32(payload) != header.payload_crc:
        return None
    return payload


def find_batch(segment: bytes, start: int, *, sequence: int, number_above: int) -> int | None:
    """Return the offset of a batch header at or after `start` with a number above `number_above`.

    Only headers written for this segment and this offset count. Remains of a former use have
    another sequence, and a stored value that looks like a batch has another offset.
    """
    offset = segment.find(BATCH_MAGIC, start)
    while offset >= 0:
        header = unpack_batch_header(segment, offset)
        if (
            header is not None
            and header.sequence == sequence
            and header.number > number_above
            and (header.previous_end == offset or offset == SEGMENT_HEADER.size)
        ):
            return offset
        offset = segment.find(BATCH_MAGIC, offset + 1)
    return None
