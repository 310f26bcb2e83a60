"""HyperLogLog commands, with the hash and the estimator of Redis, so that counts are the same."""

from __future__ import annotations

from functools import partial
from math import sqrt
from struct import iter_unpack
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.command import ALL_KEYS, Command
from cluster.primitives.redis.hll import encoding as hll_format
from cluster.primitives.redis.hll.encoding import EMPTY, INDEX_BITS, REGISTERS
from cluster.primitives.redis.numbers import INT_MAX
from cluster.primitives.redis.replies import OK, ONE, ZERO, integer

if TYPE_CHECKING:
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_RANK_MAX: Final = 64 - INDEX_BITS + 1
_SEED: Final = 0xADC83B19
_FACTOR: Final = 0xC6A4A7935BD1E995
_MASK: Final = (1 << 64) - 1
_ALPHA: Final = 0.7213475204444817
"""1 / (2 ln 2)"""

_BLOCK_BYTES: Final = 1 << 14
_HASH_COST: Final = 24
"""Hashing a byte counts as reading so many."""
_REGISTERS_COST: Final = 128 << 10
"""Decoding and counting all registers counts as reading so many bytes."""
_RUN_COST: Final = 1024
"""The same for encoding a byte of a sparse value."""


def _hash(db: Database, element: bytes) -> int:
    """MurmurHash64A."""
    whole = len(element) & ~7
    state = _SEED ^ len(element) * _FACTOR & _MASK
    for at in range(0, whole, _BLOCK_BYTES):
        block = element[at : min(at + _BLOCK_BYTES, whole)]
        db.spend(0, _HASH_COST * len(block))
        for (word,) in iter_unpack("<Q", block):
            mixed = word * _FACTOR & _MASK
            state = (state ^ (mixed ^ mixed >> 47) * _FACTOR) * _FACTOR & _MASK
    if whole < len(element):
        state = (state ^ int.from_bytes(element[whole:], "little")) * _FACTOR & _MASK
    state = (state ^ state >> 47) * _FACTOR & _MASK
    return state ^ state >> 47


def _estimate(registers: int) -> int:
    """The improved raw estimator of Otmar Ertl (2017). IEEE 754 defines each of its operations."""
    each = registers.to_bytes(REGISTERS, "little")
    used = each.translate(None, b"\x00")
    if not used:
        return 0
    counts, left = [REGISTERS - len(used)], used
    for rank in range(1, _RANK_MAX + 1):
        higher = left.translate(None, bytes([rank]))
        counts.append(len(left) - len(higher))
        left = higher
    total = REGISTERS * _tau(1 - counts[_RANK_MAX] / REGISTERS)
    for count in counts[_RANK_MAX - 1 : 0 : -1]:
        total = (total + count) / 2
    total += REGISTERS * _sigma(counts[0] / REGISTERS)
    if not total:  # No real set fills all registers.
        return INT_MAX
    whole, fraction = divmod(_ALPHA * REGISTERS * REGISTERS / total, 1)
    return min(int(whole) + (fraction >= 0.5), INT_MAX)


def _sigma(share: float) -> float:
    """x + the sum of x^(2^k) 2^(k-1), for the share x < 1 of empty registers."""
    total, before, weight = share, -1.0, 1.0
    while total != before:
        share *= share
        total, before, weight = total + share * weight, total, 2 * weight
    return total


def _tau(share: float) -> float:
    """(1 - x - the sum of (1 - x^(2^-k))^2 2^-k) / 3, for the share x of registers not full."""
    if share in (0, 1):
        return 0.0
    total, before, weight = 1 - share, -1.0, 1.0
    while total != before:
        share, weight = sqrt(share), weight / 2
        total, before = total - (1 - share) * (1 - share) * weight, total
    return total / 3


def _open(db: Database, key: bytes) -> Record | None:
    record = db.string(key)
    if record is not None:
        hll_format.check(record.value)
    return record


def _save(db: Database, key: bytes, record: Record | None, value: bytes) -> None:
    db.check_value(len(value))
    db.put(key, value, 0 if record is None else record.expires_at_ms)


def _union(db: Database, keys: Words) -> tuple[int, bool]:
    """The registers, and whether all values are sparse."""
    registers, is_sparse = 0, True
    for key in keys:
        record = _open(db, key)
        db.spend(1, 0 if record is None else _REGISTERS_COST)
        if record is not None:
            registers = hll_format.maxima(registers, hll_format.registers_of(record.value))
            is_sparse = is_sparse and not hll_format.is_dense(record.value)
    return registers, is_sparse


def _pfadd(db: Database, words: Words) -> bytes:
    record = _open(db, words[1])
    ranks: dict[int, int] = {}
    for element in words[2:]:
        db.spend(1, 0)
        bits = _hash(db, element)
        index, rest = bits % REGISTERS, bits >> INDEX_BITS
        rank = (rest & -rest).bit_length() or _RANK_MAX  # The place of the lowest 1.
        if rank > ranks.get(index, 0):
            ranks[index] = rank
    value = hll_format.raised(EMPTY if record is None else record.value, ranks)
    if value is None and record is not None:
        return ZERO
    _save(db, words[1], record, value or EMPTY)
    return ONE


def _pfcount(db: Database, words: Words) -> bytes:
    """Unlike Redis, it does not store the count, so it needs no log entry."""
    record = _open(db, words[1]) if len(words) == 2 else None
    count = None if record is None else hll_format.cached_count(record.value)
    return integer(_estimate(_union(db, words[1:])[0]) if count is None else count)


def _pfmerge(db: Database, words: Words) -> bytes:
    registers, is_sparse = _union(db, words[1:])
    value = hll_format.encode(registers, may_be_sparse=is_sparse)
    db.spend(0, _REGISTERS_COST if hll_format.is_dense(value) else _RUN_COST * len(value))
    _save(db, words[1], db.find(words[1]), value)
    return OK


_row: Final = partial(Command, level=LARGE_REDIS, keys=ALL_KEYS)
HLL_COMMANDS: Final[list[Command]] = [
    Command("PFADD key [element ...]", -2, "write", _pfadd, "Adds elements.", level=LARGE_REDIS),
    _row("PFCOUNT key [key ...]", -2, "readonly", _pfcount, "Estimates the distinct elements."),
    _row("PFMERGE target [key ...]", -2, "write", _pfmerge, "Merges HyperLogLogs into the target."),
]
