"""The checksum in front of every stored value. It includes the key, so it also detects a value that
is stored under another key."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.state.errors import CorruptState
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from cluster.state.store import Table


def seal(key: bytes, body: bytes) -> bytes:
    """The stored form of a value: CRC-32 of key and body, then the body."""
    return crc32(body, crc32(key)).to_bytes(4, "little") + body


def unseal(table: Table, key: bytes, stored: bytes) -> bytes:
    """The body of a stored value. Raises `CorruptState` naming table and key."""
    body = stored[4:]
    if len(stored) < 4 or crc32(body, crc32(key)) != (
        stored[0] | stored[1] << 8 | stored[2] << 16 | stored[3] << 24
    ):
        raise corrupt(table, key, "the checksum does not match")
    return body


def is_sealed(key_crc: int, stored: bytes) -> bool:
    """Whether a stored value matches its checksum, given the CRC of its key."""
    return len(stored) >= 4 and crc32(stored[4:], key_crc) == (
        stored[0] | stored[1] << 8 | stored[2] << 16 | stored[3] << 24
    )


def corrupt(table: Table, key: bytes, what: str) -> CorruptState:
    """The error for damage found at a key of a table."""
    return CorruptState(f"table {table.name}, key {key!r}: {what}")
