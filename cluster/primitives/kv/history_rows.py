"""The rows of HISTORY: earlier versions of keys, and the heads of dead keys."""

from __future__ import annotations

from hashlib import blake2b
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.primitives.kv.retained_versions import (
    COUNTER,
    NOTHING,
    RING,
    UNIT_BYTES,
    RetainedVersions,
    add_marks,
    take_marks,
)
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.errors import CorruptState
    from cluster.state.store import ReadTransaction, WriteTransaction

_DIGEST_BYTES: Final = 16
_new_digest: Final = blake2b(digest_size=_DIGEST_BYTES).copy
_CRC_BYTES: Final = 4
# version, with the mark of a counter, created_ms; the value follows
_VERSION: Final = Struct("<QQ")
_HEAD: Final = Struct(
    "<QQQQ"
)  # writes with marks, tombstone, version, created_ms; the value follows
_VALUE_GONE: Final = 1 << 62
"""In the version of a head: the value is not kept."""
SLOTS: Final = [bytes((slot,)) for slot in range(RING)]

_HISTORY: Final = Table.HISTORY
pack_version: Final = _VERSION.pack


class KeyVersion(NamedTuple):
    """A version of a key; `created_ms` is the applied time at which it was written."""

    version: int
    created_ms: int
    value: bytes
    counter: bool = False


class DeletedKeyHeader(NamedTuple):
    """The last version of a dead key, and its history. `has_value`: the value is still kept."""

    writes: int
    tombstone: int
    last: KeyVersion
    kept: RetainedVersions | None
    has_value: bool


def digest_of(full: bytes) -> bytes:
    """The key under which a key's history is stored."""
    digest = _new_digest()
    digest.update(full)
    return digest.digest()


def slot_of(digest: bytes, write: int) -> bytes:
    """The HISTORY key of a version, given its write number."""
    return digest + SLOTS[write % RING]


def earlier_of(writes: int, kept: RetainedVersions | None) -> int:
    """The number of earlier versions that a key keeps."""
    return min(writes - 1, RING) if kept is None else kept.number


def put_version(txn: WriteTransaction, slot: bytes, earlier: KeyVersion) -> None:
    """Stores an earlier version in its slot."""
    version, created_ms, value, counter = earlier
    if counter:
        version |= COUNTER
    txn.put(_HISTORY, slot, seal(slot, pack_version(version, created_ms) + value))


def read_version(txn: ReadTransaction, digest: bytes, number: int) -> KeyVersion:
    """An earlier version, given its write number. Raises `CorruptState`."""
    key = digest + SLOTS[number % RING]
    row = txn.get(_HISTORY, key)
    if row is None:
        raise missing(key)
    body = unseal(_HISTORY, key, row)
    version, created_ms = _VERSION.unpack_from(body)
    return KeyVersion(version & ~COUNTER, created_ms, body[_VERSION.size :], version & COUNTER != 0)


def excess_at(txn: ReadTransaction, key: bytes) -> int:
    """By how much a stored version exceeds `UNIT_BYTES`."""
    row = txn.get(_HISTORY, key)
    if row is None:
        raise missing(key)
    return max(0, len(row) - _CRC_BYTES - UNIT_BYTES)


def missing(key: bytes) -> CorruptState:
    """The error for an earlier version that is not there."""
    return corrupt(_HISTORY, key, "an earlier version of the key is missing")


def read_head(txn: ReadTransaction, digest: bytes) -> DeletedKeyHeader | None:
    """What is remembered of a dead key. Raises `CorruptState`."""
    row = txn.get(_HISTORY, digest)
    if row is None:
        return None
    body = unseal(_HISTORY, digest, row)
    marked, number, version, created_ms = _HEAD.unpack_from(body)
    writes, value, kept, _ = take_marks(marked, body[_HEAD.size :])
    plain = version & ~(COUNTER | _VALUE_GONE)
    last = KeyVersion(plain, created_ms, value, version & COUNTER != 0)
    return DeletedKeyHeader(writes, number, last, kept, version & _VALUE_GONE == 0)


def put_head(txn: WriteTransaction, digest: bytes, head: DeletedKeyHeader) -> None:
    """Stores the head of a dead key."""
    writes, tombstone, last, kept, has_value = head
    version = last.version if has_value else last.version | _VALUE_GONE
    marked, value = add_marks(writes, last.value if has_value else b"", kept, counter=False)
    body = _HEAD.pack(marked, tombstone, version | COUNTER * last.counter, last.created_ms) + value
    txn.put(_HISTORY, digest, seal(digest, body))


def empty_head(txn: WriteTransaction, digest: bytes) -> None:
    """Deletes the value of a dead key; its head stays. The caller deletes the earlier versions."""
    head = read_head(txn, digest)
    if head is None:
        raise corrupt(_HISTORY, digest, "the history header of a deleted key is missing")
    put_head(txn, digest, head._replace(kept=NOTHING, has_value=False))


def forget(txn: WriteTransaction, digest: bytes, writes: int, earlier: int) -> None:
    """Deletes the last `earlier` versions before write number `writes`."""
    for number in range(writes - earlier, writes):
        txn.delete(_HISTORY, digest + SLOTS[number % RING])
