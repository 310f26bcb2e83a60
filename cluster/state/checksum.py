"""The checksum in front of every stored value. It includes the key, so it also detects a value that
is stored under another key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.state.errors import CorruptState
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from cluster.state.store import Table

_SHORT_BYTES: Final = 256
"""Copying a shorter body costs less than a second call."""


def checksum_of(key: bytes, body: bytes) -> int:
    """The CRC-32 of key and body."""
    if len(body) < _SHORT_BYTES:
        return crc32(key + body)
    return crc32(body, crc32(key))


def seal(key: bytes, body: bytes) -> bytes:
    """The stored form of a value: CRC-32 of key and body, then the body."""
    return checksum_of(key, body).to_bytes(4, "little") + body


def unseal(table: Table, key: bytes, stored: bytes) -> bytes:
    """The body of a stored value. Raises `CorruptState` naming table and key."""
    body = stored[4:]
    if len(stored) < 4 or checksum_of(key, body) != (
        stored[0] | stored[1] << 8 | stored[2] << 16 | stored[3] << 24
    ):
        raise corrupt(table, key, "the checksum does not match")
    return body


def corrupt(table: Table, key: bytes, what: str) -> CorruptState:
    """The error for damage found at a key of a table."""
    return CorruptState(
        f"table {table.name}, key {key!r}: {what}; remove this replica's state to rebuild it"
    )
