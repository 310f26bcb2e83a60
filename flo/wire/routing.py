"""The partition of a key: a pure function of namespace, key and partition count.

A queue is in the partition of a key with its name.

Servers and clients must always agree on it: the partition count is fixed when a cluster is founded,
and a change here would orphan every stored key. Golden values in the tests protect it.
"""

from __future__ import annotations

from hashlib import blake2b
from struct import Struct
from typing import Final

SLOT_COUNT: Final = 1 << 16
_DEAD_LETTER_SUFFIX: Final = b".dlq"
_new_digest: Final = blake2b(digest_size=8).copy
_unpack_hash: Final = Struct("<Q").unpack
_OPENING: Final = ord("{")
_COLON: Final = ord(":")


def routing_part(key: bytes) -> bytes:
    """The part of a key that determines its partition, so that related keys share one.

    This is the text between the first `{` and the next `}` unless it is empty; otherwise the first
    two of three or more segments separated by `:`; otherwise the whole key.
    """
    if _OPENING in key:
        opening = key.find(b"{")
        closing = key.find(b"}", opening + 1)
        if closing > opening + 1:
            return key[opening + 1 : closing]
    if _COLON in key:
        second = key.find(b":", key.find(b":") + 1)
        if second >= 0:
            return key[:second]
    return key


def stream_home(stream: bytes) -> bytes:
    """Returns the routing key of a stream, to pass to `partition_of`.

    A dead-letter stream, `<stream>.dlq` at any depth, shares the partition of its source stream, so
    that a record can move between them atomically.
    """
    while stream.endswith(_DEAD_LETTER_SUFFIX) and len(stream) > len(_DEAD_LETTER_SUFFIX):
        stream = stream[: -len(_DEAD_LETTER_SUFFIX)]
    return stream


def partition_of(namespace: bytes, key: bytes, partition_count: int) -> int:
    """The partition, 0 to `partition_count` - 1, that holds a key of a namespace."""
    return _hash_of(namespace, key) % partition_count


def slot_of(namespace: bytes, key: bytes, partition_count: int) -> int:
    """The slot of a key: 16 bits that an id carries instead of its partition.

    A slot still leads to the key's partition after the number of partitions was doubled. If that
    number is no power of two, it cannot be doubled, and the slot is the partition itself.
    """
    if partition_count & (partition_count - 1):
        return partition_of(namespace, key, partition_count)
    return _hash_of(namespace, key) % SLOT_COUNT


def partition_of_slot(slot: int, partition_count: int) -> int:
    """The partition of an id with this slot or partition number."""
    return slot % partition_count


def _hash_of(namespace: bytes, key: bytes) -> int:
    digest = _new_digest()
    digest.update(namespace + b"\x00" + routing_part(key))
    number: int = _unpack_hash(digest.digest())[0]
    return number
