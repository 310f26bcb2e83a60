"""Command layouts of keys, as stored in the log."""

from __future__ import annotations

from typing import Final, TypeAlias

PUT = 0x100
DELETE = 0x103
INCR = 0x10B
JSON_SET = 0x10D
JSON_DELETE = 0x10E
EXPIRE = 0x113
INCR_TTL = 0xF01A

IF_ABSENT = 1
IF_PRESENT = 2

PutCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, int, int, int | None]
"""namespace, key, value, ttl_ms (0: none), flags (`IF_ABSENT`, `IF_PRESENT`), cas (a version or
None)"""
NESTED_PUT_VALUE_AT: Final = 3
NESTED_PUT_TTL_MS_AT: Final = 4
NESTED_PUT_FLAGS_AT: Final = 5
NESTED_PUT_CAS_AT: Final = 6
DeleteCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int | None]
"""namespace, key, cas"""
IncrCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int]
"""namespace, key, delta (signed 64 bits)"""
IncrTtlCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int, int]
"""namespace, key, delta, ttl_ms of a new counter"""
ExpireCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, int, int | None]
"""namespace, key, ttl_ms (0 clears), cas"""
JsonSetCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes, bytes, int]
"""namespace, key, path, document, bytes_max (size limit of the whole document, set by the node that
received the request)"""
JsonDeleteCommand: TypeAlias = tuple[int, int, int, int, bytes, bytes, bytes]
"""namespace, key, path"""
