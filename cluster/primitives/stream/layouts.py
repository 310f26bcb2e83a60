"""Command layouts of streams, as stored in the log."""

from __future__ import annotations

from typing import TypeAlias

STREAM_APPEND = 0x130
STREAM_TRIM = 0x132
STREAM_CREATE = 0x13D
STREAM_ALTER = 0x13F
STREAM_DELETE = 0x140
STREAM_APPEND_KEYED = 0xF026

RecordItem: TypeAlias = tuple[bytes, tuple[tuple[bytes, bytes], ...]]
"""payload, headers"""
AppendCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, tuple[RecordItem, ...], int | None, bytes | None
]
"""namespace, stream, records, partition, partition key"""
KeyedRecordItem: TypeAlias = tuple[
    bytes, tuple[tuple[bytes, bytes], ...], bytes | None, bytes | None
]
"""payload, headers, partition key, deduplication key"""
AppendKeyedCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, tuple[KeyedRecordItem, ...], int | None
]
"""namespace, stream, records, partition"""
TrimCommand: TypeAlias = tuple[
    *tuple[int, int, int, int, bytes, bytes],
    *tuple[int | None, int | None, int | None, int | None, int | None],
    int,
]
"""namespace, stream; the id before which records are removed in two parts, max_len, max_age_s,
max_bytes; 1 to only count"""
CreateCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, int, int | None, int | None, int | None
]
"""namespace, stream, partitions, max_len, max_age_s, max_bytes"""
AlterCommand: TypeAlias = tuple[
    int, int, int, int, bytes, bytes, int | None, int | None, int | None
]
"""namespace, stream, max_len, max_age_s, max_bytes (None: unchanged, 0: no limit)"""
DeleteStreamCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int]
"""namespace, stream, 1 to delete it with its records and groups"""
