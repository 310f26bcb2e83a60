"""A HyperLogLog as Redis stores it in a string: 16,384 registers behind a header.

    header   "HYLL", encoding, 3 unused bytes, a count (little-endian; stale if its top bit is set)
    dense    6 bits for each register, beginning with the lowest bits of a byte
    sparse   runs of registers:  00nnnnnn            n + 1 zeros
                                 01nnnnnn nnnnnnnn   n + 1 zeros
                                 1vvvvvnn            n + 1 times the value v + 1

In memory all registers are one integer, with a byte for each, so that no loop visits them.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.primitives.redis.replies import CommandError

INDEX_BITS: Final = 14
REGISTERS: Final = 1 << INDEX_BITS

_HEADER_BYTES: Final = 16
_DENSE: Final = b"HYLL\x00"
_SPARSE: Final = b"HYLL\x01"
_DENSE_BYTES: Final = _HEADER_BYTES + REGISTERS * 6 // 8
_SPARSE_BYTES_MAX: Final = 3000
_SPARSE_VALUE_MAX: Final = 32
_STALE: Final = 0x80
EMPTY: Final = _SPARSE + bytes(10) + b"\x80\x7f\xff"

_CORRUPT: Final = "INVALIDOBJ Corrupted HLL object detected"
_SHORT_RUNS: Final = [
    bytes([(code >> 2 & 31) + 1]) * ((code & 3) + 1) if code & 0x80 else bytes((code & 63) + 1)
    for code in range(256)
]
_LENGTHS: Final = bytes([len(run) for run in _SHORT_RUNS])
_LONG_RUN: Final = re.compile(rb"([\x40-\x7f].?)", re.DOTALL)
_STRETCH: Final = re.compile(rb"[^\x40-\x7f]{1,48}|..", re.DOTALL)
"""Some runs of one byte, or one of two bytes."""
_NOT_ZERO: Final = re.compile(rb"[^\x00]")
_TOPS: Final = int.from_bytes(b"\x80" * REGISTERS, "little")
_FOURTHS: Final = [
    int.from_bytes(b"\x3f\x00\x00\x00" * (REGISTERS // 4), "little") << 8 * at for at in range(4)
]
"""Masks of every fourth register."""


def check(value: bytes) -> None:
    is_sparse = value.startswith(_SPARSE) and len(value) >= _HEADER_BYTES
    if not is_sparse and not (is_dense(value) and len(value) == _DENSE_BYTES):
        raise CommandError("WRONGTYPE Key is not a valid HyperLogLog string value.")


def is_dense(value: bytes) -> bool:
    return value.startswith(_DENSE)


def cached_count(value: bytes) -> int | None:
    """What Redis has counted since the last change, if anything."""
    return None if value[15] & _STALE else int.from_bytes(value[8:_HEADER_BYTES], "little")


def registers_of(value: bytes) -> int:
    if is_dense(value):
        spaced = bytearray(REGISTERS)
        for at in range(3):
            spaced[at::4] = value[_HEADER_BYTES + at :: 3]
        groups = int.from_bytes(spaced, "little")
        return sum([groups << 2 * at & mask for at, mask in enumerate(_FOURTHS)])
    if len(value) > _HEADER_BYTES + 2 * REGISTERS:
        raise CommandError(_CORRUPT)
    registers = bytearray()
    for at, part in enumerate(_LONG_RUN.split(value[_HEADER_BYTES:])):
        if at % 2 == 0:
            registers += b"".join([_SHORT_RUNS[code] for code in part])
        elif len(part) == 2 and len(registers) < REGISTERS:
            registers += bytes(_long_length(part))
        else:
            raise CommandError(_CORRUPT)
    if len(registers) != REGISTERS:
        raise CommandError(_CORRUPT)
    return int.from_bytes(registers, "little")


def maxima(first: int, second: int) -> int:
    """The greater of each two registers. A byte keeps its top bit if the first is no less."""
    tops = (first | _TOPS) - second & _TOPS
    return second ^ (first ^ second) & tops - (tops >> 7)


def encode(registers: int, *, may_be_sparse: bool) -> bytes:
    each = registers.to_bytes(REGISTERS, "little") if may_be_sparse else b""
    if may_be_sparse and REGISTERS - each.count(0) < _SPARSE_BYTES_MAX:
        ranks = {found.start(): found[0][0] for found in _NOT_ZERO.finditer(each)}
        return raised(EMPTY, ranks) or EMPTY
    groups = sum([(registers & mask) >> 2 * at for at, mask in enumerate(_FOURTHS)])
    packed = bytearray(groups.to_bytes(REGISTERS, "little"))
    del packed[3::4]
    return _DENSE + EMPTY[len(_DENSE) : _HEADER_BYTES] + packed


def raised(value: bytes, ranks: dict[int, int]) -> bytes | None:
    """The value with at least these ranks in these registers; None if it has them already."""
    if is_dense(value):
        changed = _raised_dense(value, ranks)
    elif len(ranks) > _SPARSE_BYTES_MAX or max(ranks.values(), default=0) > _SPARSE_VALUE_MAX:
        changed = _raised_dense(encode(registers_of(value), may_be_sparse=False), ranks)
    else:
        changed = _raised_sparse(value, ranks)
    if changed is None:
        return None
    changed[15] |= _STALE
    if len(changed) > _SPARSE_BYTES_MAX and changed.startswith(_SPARSE):
        return encode(registers_of(bytes(changed)), may_be_sparse=False)
    return bytes(changed)


def _raised_dense(value: bytes, ranks: dict[int, int]) -> bytearray | None:
    changed = bytearray(value)
    for index, rank in ranks.items():
        at, shift = _HEADER_BYTES + (index * 6 >> 3), index * 6 & 7
        pair = changed[at : at + 2]  # The last register has one byte.
        bits = int.from_bytes(pair, "little")
        old = bits >> shift & 63
        if rank > old:
            changed[at : at + 2] = (bits + (rank - old << shift)).to_bytes(len(pair), "little")
    return None if changed == value else changed


def _raised_sparse(value: bytes, ranks: dict[int, int]) -> bytearray | None:
    changed = bytearray(value)
    at, first = _HEADER_BYTES, 0
    for index in sorted(ranks):
        at, first = _find_run(changed, at, first, index)
        code = changed[at]
        size = 2 if code >> 6 == 1 else 1
        old = _SHORT_RUNS[code][0]
        if ranks[index] > old:
            end = first + (_long_length(changed[at : at + 2]) if size == 2 else _LENGTHS[code])
            runs = _run(old, index - first) + _run(ranks[index], 1) + _run(old, end - index - 1)
            changed[at : at + size] = runs
    return None if changed == value else changed


def _find_run(value: bytearray, at: int, first: int, index: int) -> tuple[int, int]:
    """The place and the first register of the run with `index`, from those of an earlier run."""
    while (found := _STRETCH.match(value, at)) is not None:
        stretch = found[0]
        lengths = [_long_length(stretch)] if stretch[0] >> 6 == 1 else stretch.translate(_LENGTHS)
        end = first + sum(lengths)
        if index < end:
            for length in lengths:
                if index < first + length:
                    return at, first
                at, first = at + 1, first + length
        at, first = found.end(), end
    raise CommandError(_CORRUPT)


def _long_length(run: bytes | bytearray) -> int:
    return ((run[0] & 63) << 8 | run[1]) + 1


def _run(value: int, length: int) -> bytes:
    if not length:
        return b""
    if value:
        return bytes([0x80 | value - 1 << 2 | length - 1])
    return bytes([length - 1]) if length <= 64 else (0x4000 | length - 1).to_bytes(2, "big")
