"""Commands on the bits of a string. Bit 0 is the highest bit of the first byte."""

from __future__ import annotations

from functools import partial
from operator import and_, or_, xor
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.command import Command
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import SYNTAX, ZERO, CommandError, array, integer, null
from cluster.primitives.redis.strings.parts import ChunkedStringEditor

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_OFFSET_END: Final = 1 << 32
_BLOCK_BYTES: Final = 1 << 16
"""A long value is counted and searched in such blocks."""
_INVERTED: Final = bytes(range(255, -1, -1))
_OPERATORS: Final[dict[bytes, Callable[[int, int], int]]] = {b"AND": and_, b"OR": or_, b"XOR": xor}
_FIELD_WORDS: Final = {b"GET": 3, b"SET": 4, b"INCRBY": 4, b"OVERFLOW": 2}

_BAD_OFFSET: Final = "ERR bit offset is not an integer or out of range"
_BAD_BIT: Final = "ERR bit is not an integer or out of range"
_BAD_TYPE: Final = (
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64"
    " is."
)


class _BitfieldOp(NamedTuple):
    """One operation of BITFIELD."""

    operation: bytes
    offset: int
    width: int
    is_signed: bool
    operand: int
    overflow: bytes

    def number_of(self, bits: int) -> int:
        is_negative = self.is_signed and bits >> self.width - 1
        return bits - (1 << self.width) if is_negative else bits

    def result(self, old: int) -> int | None:
        """What SET or INCRBY leaves in the field; None if it fails."""
        least = -(1 << self.width - 1) if self.is_signed else 0
        most = least + (1 << self.width) - 1
        if self.operation == b"INCRBY":
            new = old + self.operand
        else:  # For an unsigned field, Redis takes a negative number for a very large one.
            new = self.operand if self.is_signed else self.operand % (1 << 64)
        if self.overflow == b"WRAP":
            return (new - least) % (1 << self.width) + least
        if self.overflow == b"SAT":
            return max(least, min(new, most))
        return new if least <= new <= most else None


def _bits_at(value: ChunkedStringEditor, offset: int, width: int) -> int:
    """Bits beyond the value are 0."""
    start, end = offset >> 3, (offset + width + 7) >> 3
    number = int.from_bytes(value.read(start, end), "big")
    return number >> (-(offset + width) & 7) & (1 << width) - 1


def _flip(value: ChunkedStringEditor, offset: int, width: int, bits: int) -> None:
    """Inverts those bits of a field that are set in `bits`."""
    start, end = offset >> 3, (offset + width + 7) >> 3
    number = int.from_bytes(value.read(start, end), "big") ^ bits << (-(offset + width) & 7)
    value.write(start, number.to_bytes(end - start, "big"))


def _offset(text: bytes, unit: int = 1) -> int:
    offset = to_int(text, _BAD_OFFSET) * unit
    if not 0 <= offset < _OFFSET_END:
        raise CommandError(_BAD_OFFSET)
    return offset


def _value(record: Record | None) -> bytes:
    return b"" if record is None else record.value


def _getbit(db: Database, words: Words) -> bytes:
    offset = _offset(words[2])
    return integer(_bits_at(ChunkedStringEditor(db, words[1]), offset, 1))


def _setbit(db: Database, words: Words) -> bytes:
    offset, bit = _offset(words[2]), to_int(words[3], _BAD_BIT)
    if bit not in (0, 1):
        raise CommandError(_BAD_BIT)
    value = ChunkedStringEditor(db, words[1])
    old = _bits_at(value, offset, 1)
    if old != bit or offset >> 3 >= value.length:
        _flip(value, offset, 1, old ^ bit)
        value.save()
    return integer(old)


def _unit(words: Words) -> int:
    """The bits of one index, by the optional last word."""
    unit = words[0].upper() if words else b"BYTE"
    if unit not in (b"BYTE", b"BIT"):
        raise CommandError(SYNTAX)
    return 8 if unit == b"BYTE" else 1


def _span(value: ChunkedStringEditor, first: int, last: int, unit: int) -> tuple[int, int]:
    """The first bit of a range of indexes, and the one after it."""
    size = value.length * 8 // unit
    first = max(0, first + size) if first < 0 else first
    last = max(0, last + size) if last < 0 else last
    return first * unit, min(last + 1, size) * unit


def _block(db: Database, value: ChunkedStringEditor, start: int, end: int) -> int:
    """The bits from `start` on and before `end`, as a number."""
    db.spend(0, (end - start) >> 3)
    return _bits_at(value, start, end - start)


def _bitcount(db: Database, words: Words) -> bytes:
    value = ChunkedStringEditor(db, words[1])
    if value.record is None:
        return ZERO
    if len(words) not in (2, 4, 5):
        raise CommandError(SYNTAX)
    first, last = (to_int(words[2]), to_int(words[3])) if len(words) > 2 else (0, -1)
    if last < first < 0:
        return ZERO
    start, end = _span(value, first, last, _unit(words[4:]))
    count = 0
    for at in range(start, end, 8 * _BLOCK_BYTES):
        count += _block(db, value, at, min(at + 8 * _BLOCK_BYTES, end)).bit_count()
    return integer(count)


def _bitpos(db: Database, words: Words) -> bytes:
    bit = to_int(words[2])
    if bit not in (0, 1):
        raise CommandError("ERR The bit argument must be 1 or 0.")
    value = ChunkedStringEditor(db, words[1])
    if value.record is None:
        return integer(-bit)
    if len(words) > 6:
        raise CommandError(SYNTAX)
    first, unit = to_int(words[3]) if len(words) > 3 else 0, _unit(words[5:])
    has_end = len(words) > 4
    start, end = _span(value, first, to_int(words[4]) if has_end else -1, unit)
    for at in range(start, end, 8 * _BLOCK_BYTES):
        stop = min(at + 8 * _BLOCK_BYTES, end)
        bits = _block(db, value, at, stop)
        wanted = bits if bit else bits ^ (1 << stop - at) - 1
        if wanted:
            return integer(stop - wanted.bit_length())
    return integer(-1 if bit or has_end or start >= end else end)


def _bitop(db: Database, words: Words) -> bytes:
    name = words[1].upper()
    if name in _OPERATORS:
        value = _combined(db, _OPERATORS[name], words[3:])
    elif name != b"NOT":
        raise CommandError(SYNTAX)
    elif len(words) > 4:
        raise CommandError("ERR BITOP NOT must be called with a single source key.")
    else:
        value = _value(db.string(words[3])).translate(_INVERTED)
    if value:
        db.check_value(len(value))
        db.put(words[2], value, 0)
    else:
        db.delete(words[2])
    return integer(len(value))


def _combined(db: Database, operator: Callable[[int, int], int], keys: Words) -> bytes:
    """With the first byte as the lowest, a shorter value ends in zeros by itself."""
    result = size = 0
    for at, key in enumerate(keys):
        value = _value(db.string(key))
        size = max(size, len(value))
        db.spend(1, size)
        number = int.from_bytes(value, "little")
        result = operator(result, number) if at else number
    return result.to_bytes(size, "little")


def _fields(db: Database, words: Words) -> list[_BitfieldOp]:
    fields: list[_BitfieldOp] = []
    at, overflow = 2, b"WRAP"
    while at < len(words):
        db.spend(1, 0)
        name = words[at].upper()
        if name not in _FIELD_WORDS or at + _FIELD_WORDS[name] > len(words):
            raise CommandError(SYNTAX)
        if name == b"OVERFLOW":
            overflow = words[at + 1].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("ERR Invalid OVERFLOW type specified")
        else:
            sign, width = words[at + 1][:1], to_int(words[at + 1][1:], _BAD_TYPE)
            if sign not in (b"i", b"u") or not 0 < width <= (64 if sign == b"i" else 63):
                raise CommandError(_BAD_TYPE)
            place = words[at + 2]
            offset = _offset(place[1:], width) if place.startswith(b"#") else _offset(place)
            operand = 0 if name == b"GET" else to_int(words[at + 3])
            fields.append(_BitfieldOp(name, offset, width, sign == b"i", operand, overflow))
        at += _FIELD_WORDS[name]
    return fields


def _bitfield(db: Database, words: Words) -> bytes:
    fields = _fields(db, words)
    ends = [each.offset + each.width for each in db.each(fields) if each.operation != b"GET"]
    bits = max(ends, default=0)
    if bits and words[0].upper() == b"BITFIELD_RO":
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    value = ChunkedStringEditor(db, words[1])
    if not bits:
        return array([integer(_number_in(value, field)) for field in db.each(fields)])
    is_changed, replies = bits > 8 * value.length, list[bytes]()
    value.extend((bits + 7) >> 3)
    for field in db.each(fields):
        old = _number_in(value, field)
        new = old if field.operation == b"GET" else field.result(old)
        if new is None:
            replies.append(null(db.resp3))
            continue
        if new != old:
            _flip(value, field.offset, field.width, (old ^ new) & (1 << field.width) - 1)
            is_changed = True
        replies.append(integer(new if field.operation == b"INCRBY" else old))
    if is_changed:
        value.save()
    return array(replies)


def _number_in(value: ChunkedStringEditor, field: _BitfieldOp) -> int:
    return field.number_of(_bits_at(value, field.offset, field.width))


_row: Final = partial(Command, level=LARGE_REDIS)
_R: Final = "readonly"
_GET: Final = "[GET type offset]"
_BITFIELD: Final = (
    f"BITFIELD key {_GET} [SET type offset value] [INCRBY type offset increment]"
    " [OVERFLOW WRAP|SAT|FAIL]"
)
_BITOP: Final = "BITOP AND|OR|XOR|NOT target key [key ...]"
BITMAP_COMMANDS: Final[list[Command]] = [
    _row("GETBIT key offset", 3, _R, _getbit, "Returns a bit."),
    _row("SETBIT key offset 0|1", 4, "write", _setbit, "Sets a bit and returns the former one."),
    _row("BITCOUNT key [start end] [BYTE|BIT]", -2, _R, _bitcount, "Counts the bits that are 1."),
    _row(
        "BITPOS key 0|1 [start] [end] [BYTE|BIT]",
        -3,
        _R,
        _bitpos,
        "Finds the first bit that is 0 or 1.",
    ),
    _row(_BITOP, -4, "write", _bitop, "Stores a bitwise combination.", keys=(2, -1, 1)),
    _row(_BITFIELD, -2, "write", _bitfield, "Reads and changes integers of any width."),
    _row(f"BITFIELD_RO key {_GET}", -2, _R, _bitfield, "Reads integers of any width."),
]
