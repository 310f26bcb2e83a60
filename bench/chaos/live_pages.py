"""Finds the pages of a state that hold its rows. Most pages of a small file are free, and damage
there shows nothing. It shares no code with the node's own checks, which the damage is to test."""

import mmap
import struct

_META_BYTES = 240
_ROOTS = struct.Struct("<80xQ40xQ8xQ")
"""Of the free list and the main database; then the transaction id."""
_PAGE, _NODE = struct.Struct("<10xHH2x"), struct.Struct("<IHH")
_BRANCH, _LARGE_VALUE, _DATABASE = 1, 1, 2


def live_offsets(data: bytes, checkpoint: bytes) -> set[int]:
    """Of the version to which a start returns. Empty if the files cannot be read."""
    size = mmap.PAGESIZE
    metas = checkpoint[-2 * _META_BYTES :] or data[:_META_BYTES] + data[size : size + _META_BYTES]
    found = {0, size}
    try:
        both = [_ROOTS.unpack_from(metas, at) for at in (0, _META_BYTES)]
        *waiting, _ = max(both, key=lambda meta: meta[-1])
        while waiting:
            start = waiting.pop() * size
            if start < len(data) and start not in found:
                found.add(start)
                waiting += _children(data[start : start + size])
    except struct.error:
        return set()
    return found


def _children(page: bytes) -> list[int]:
    flags, lower = _PAGE.unpack_from(page)
    children: list[int] = []
    for (offset,) in struct.iter_unpack("<H", page[_PAGE.size : lower] if flags & 3 else b""):
        child, kind, key_bytes = _NODE.unpack_from(page, offset)
        value = offset + _NODE.size + key_bytes
        if flags & _BRANCH:
            children.append(child)
        elif kind & (_LARGE_VALUE | _DATABASE):
            children += struct.unpack_from("<40xQ" if kind & _DATABASE else "<Q", page, value)
    return children
