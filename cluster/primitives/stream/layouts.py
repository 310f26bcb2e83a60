"""Command layouts of streams, as stored in the log."""

from __future__ import annotations

from typing import Final, TypeAlias

STREAM_APPEND = 0x130
STREAM_TRIM = 0x132
STREAM_CREATE = 0x13D
STREAM_ALTER = 0x13F
STREAM_DELETE = 0x140
STREAM_APPEND_KEYED = 0xF026
STREAM_APPEND_IF = 0xF028

RecordItem: TypeAlias = tuple[bytes, tuple[tuple[bytes, bytes], ...]]
"""payload, headers"""
ITEM_PAYLOAD_AT: Final = 0
AppendCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, tuple[RecordItem, ...], int | None, bytes | None
]
"""namespace, stream, records, partition, partition key"""
APPEND_RECORDS_AT: Final = 6
KeyedRecordItem: TypeAlias = tuple[
    bytes, tuple[tuple[bytes, bytes], ...], bytes | None, bytes | None
]
"""payload, headers, partition key, deduplication key"""
AppendKeyedCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, tuple[KeyedRecordItem, ...], int | None
]
"""namespace, stream, records, partition"""
AppendIfCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, tuple[KeyedRecordItem, ...], int | None, int, int
]
"""namespace, stream, records, partition, the expected last id in two parts"""
TrimCommand: TypeAlias = tuple[
    *tuple[int, int, int, int, bytes, bytes],
    *tuple[int | None, int | None, int | None, int | None, int | None],
    int,
]
"""namespace, stream; the id before which records are removed in two parts, max_len, max_age_s,
max_bytes; 1 to only count"""
TRIM_DRY_RUN_AT: Final = 11
CreateCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, int, int | None, int | None, int | None
]
"""namespace, stream, partitions, max_len, max_age_s, max_bytes"""
CREATE_MAX_AGE_S_AT: Final = 8
AlterCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, int | None, int | None, int | None
]
"""namespace, stream, max_len, max_age_s, max_bytes (None: unchanged, 0: no limit)"""
DeleteStreamCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int]
"""namespace, stream, 1 to delete it with its records and groups"""
