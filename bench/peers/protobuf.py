"""The few messages of etcd that a load generator sends and reads."""

from collections.abc import Iterator
from typing import Any

_COMPARES_MOD = b"\x10\x02"
"""In an etcdserverpb.Compare: its target is the revision of the last change."""


def varint(number: int) -> bytes:
    """Seven bits a byte, the lowest first."""
    parts = bytearray()
    while number > 0x7F:
        parts.append(number & 0x7F | 0x80)
        number >>= 7
    parts.append(number)
    return bytes(parts)


def put_request(key: bytes, value: bytes) -> bytes:
    """etcdserverpb.PutRequest."""
    return _bytes(1, key) + _bytes(2, value)


def range_request(key: bytes) -> bytes:
    """etcdserverpb.RangeRequest of one key, linearizable."""
    return _bytes(1, key)


def puts_request(puts: "list[tuple[bytes, bytes]]") -> bytes:
    """etcdserverpb.TxnRequest that puts all these and compares nothing."""
    return b"".join(_bytes(2, _bytes(2, put_request(*each))) for each in puts)


def _bytes(field: int, content: bytes) -> bytes:
    return varint(field << 3 | 2) + varint(len(content)) + content


def ranges_request(keys: "list[bytes]") -> bytes:
    """etcdserverpb.TxnRequest that reads these keys at one moment."""
    return b"".join(_bytes(2, _bytes(1, range_request(key))) for key in keys)


def commit_request(puts: "list[tuple[bytes, bytes]]", revisions: "list[int]") -> bytes:
    """etcdserverpb.TxnRequest that puts these if each key was last changed at its revision, and
    otherwise reads them."""
    compares = b"".join(
        _bytes(1, _COMPARES_MOD + _bytes(3, key) + varint(6 << 3) + varint(revision))
        for (key, _), revision in zip(puts, revisions, strict=True)
    )
    reads = b"".join(_bytes(3, _bytes(1, range_request(key))) for key, _ in puts)
    return compares + puts_request(puts) + reads


def txn_response(data: bytes) -> "tuple[bool, list[tuple[bytes, int]]]":
    """Whether an etcdserverpb.TxnResponse succeeded, and value and revision of each key read."""
    succeeded = False
    found: list[tuple[bytes, int]] = []
    for field, content in _fields(data):
        succeeded |= field == 2 and content == 1
        if field == 3 and (ranged := dict(_fields(content)).get(1)) is not None:
            pair = dict(_fields(dict(_fields(ranged)).get(2, b"")))
            found.append((pair.get(5, b""), pair.get(3, 0)))
    return succeeded, found


def watch_request(prefix: bytes) -> bytes:
    """etcdserverpb.WatchRequest that creates a watch of a prefix, whose last byte is not 0xFF."""
    return _bytes(1, _bytes(1, prefix) + _bytes(2, prefix[:-1] + bytes([prefix[-1] + 1])))


def watch_response(data: bytes) -> "tuple[bool, int]":
    """Of an etcdserverpb.WatchResponse: whether a watch was created, and the number of events."""
    numbers = [number for number, _ in _fields(data)]
    return 3 in numbers, numbers.count(11)


def _fields(data: bytes) -> Iterator[tuple[int, Any]]:
    """Of a message that has only varints and bytes."""
    at = 0
    while at < len(data):
        tag, at = _varint_at(data, at)
        number, at = _varint_at(data, at)
        if tag & 7 == 2:
            yield tag >> 3, data[at : at + number]
            at += number
        else:
            yield tag >> 3, number


def _varint_at(data: bytes, at: int) -> "tuple[int, int]":
    number = shift = 0
    while data[at] > 0x7F:
        number |= (data[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
    return number | data[at] << shift, at + 1
