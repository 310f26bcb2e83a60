"""SORT and SORT_RO."""

from __future__ import annotations

from sys import float_info
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS, SCRIPTS
from cluster.primitives.kv.retained_versions import LIST, SET, ZSET
from cluster.primitives.redis.command import Command
from cluster.primitives.redis.hashes.field_reads import checked_bulks
from cluster.primitives.redis.hashes.field_rows import HashRows
from cluster.primitives.redis.keys.sort_patterns import KeyPattern
from cluster.primitives.redis.lists.rows import RIGHT, ListRows
from cluster.primitives.redis.numbers import to_float, to_int
from cluster.primitives.redis.ordering import order_of
from cluster.primitives.redis.replies import SYNTAX, CommandError, array, bulk, integer, null
from cluster.primitives.redis.zsets.ranges import by_rank
from cluster.primitives.redis.zsets.rows import SCORE_BYTES, Zset

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_ARGUMENTS: Final = {b"LIMIT": 2, b"STORE": 1, b"BY": 1, b"GET": 1}
_BULK_BYTES: Final = 16
_NO_NUMBER: Final = "ERR One or more scores can't be converted into double"
_PATTERNS: Final = (
    "ERR SORT with GET, or BY with a pattern, is not served by Flo: fetch the other keys with MGET"
    " or in a script, or keep the weights in a sorted set"
)
"""Below the level `LARGE_REDIS`."""


class _SortOptions:
    __slots__ = ("back", "by", "by_bytes", "gets", "limit", "offset", "sorts", "target")

    def __init__(self, db: Database, words: Words) -> None:
        self.back = False
        self.by_bytes = False
        self.sorts = True
        self.offset = 0
        self.limit = -1
        self.target: bytes | None = None
        self.by: KeyPattern | None = None
        self.gets: list[KeyPattern] = []
        at = 2
        while at < len(words):
            option = words[at].upper()
            end = at + 1 + _ARGUMENTS.get(option, 0)
            if end > len(words) or (option == b"STORE" and words[0].upper() == b"SORT_RO"):
                raise CommandError(SYNTAX)
            db.step()
            self._take(db, words[1], option, words[at + 1 : end])
            at = end

    def _take(self, db: Database, key: bytes, option: bytes, arguments: Words) -> None:
        (pattern,) = arguments if option in (b"BY", b"GET") else (b"",)
        if option in (b"ASC", b"DESC"):
            self.back = option == b"DESC"
        elif option == b"ALPHA":
            self.by_bytes = True
        elif option == b"LIMIT":
            offset, limit = arguments
            self.offset, self.limit = max(0, to_int(offset)), to_int(limit)
        elif option == b"STORE":
            (self.target,) = arguments
        elif option == b"BY" and b"*" not in pattern:
            self.sorts = False
        elif not arguments or db.level < LARGE_REDIS:
            raise CommandError(_PATTERNS if arguments else SYNTAX)
        elif option == b"BY":
            self.by = KeyPattern(db, pattern, key)
        else:
            self.gets.append(KeyPattern(db, pattern, key))

    def indexes(self, count: int) -> tuple[int, int]:
        """The first and the last of those that LIMIT chooses, counted in ascending order."""
        end = count if self.limit < 0 else min(count, self.offset + self.limit)
        return (count - end, count - 1 - self.offset) if self.back else (self.offset, end - 1)


def _sort(db: Database, words: Words) -> bytes:
    options = _SortOptions(db, words)
    record = db.find(words[1])
    if options.sorts or record is None or record.kind == SET:
        elements = _in_order(db, _read(db, words[1], record, None), options)
    else:
        elements = _read(db, words[1], record, options)
        if options.back:
            elements.reverse()
    if options.gets:
        values = _values(db, elements, options.gets)
        if options.target is None:
            return array([null(db.resp3) if each is None else bulk(each) for each in values])
        elements = [each or b"" for each in values]
    if options.target is None:
        return array(checked_bulks(db, elements))
    _store(db, options.target, elements)
    return integer(len(elements))


def _in_order(db: Database, elements: list[bytes], options: _SortOptions) -> list[bytes]:
    """Those that LIMIT chooses. Equal numbers are ordered by their elements, equal texts not."""
    by = options.by if options.sorts else None
    # A set has no order that DESC could turn.
    back = options.back and (options.sorts or options.target is not None)
    if options.sorts and not options.by_bytes:
        numbers = [
            (_number(element if by is None else by.value(element) or b""), element)
            for element in db.each(elements)
        ]
        order = order_of(db, numbers, back=back)
    elif by is None:
        order = order_of(db, elements, back=back)
    else:  # A missing text comes before the empty one.
        texts = map(by.value, elements)
        order = order_of(db, [(text is not None, text or b"") for text in texts], back=back)
    end = None if options.limit < 0 else options.offset + options.limit
    return [elements[index] for index in db.each(order[options.offset : end])]


def _values(db: Database, elements: list[bytes], gets: list[KeyPattern]) -> Iterator[bytes | None]:
    nbytes = 0
    for element in elements:
        for get in gets:
            value = get.value(element)
            nbytes += _BULK_BYTES + len(value or b"")
            db.check_reply(nbytes)
            yield value


def _read(
    db: Database, key: bytes, record: Record | None, part: _SortOptions | None
) -> list[bytes]:
    """All elements, or a `part` of a list or a sorted set."""
    if record is not None and record.kind == LIST:
        rows = ListRows(db, key, record)
        first, last = (0, rows.count - 1) if part is None else part.indexes(rows.count)
        return rows.elements(first, last)
    if record is not None and record.kind == ZSET:
        zset = Zset(db, key, ZSET, record)
        first, last = (0, zset.count - 1) if part is None else part.indexes(zset.count)
        entries = by_rank(zset, first, last, back=False) if first <= last else []
        return [entry[SCORE_BYTES:] for entry in db.each(entries)]
    return [member for member, _ in db.each(HashRows(db, key, SET, record).items())]


def _number(element: bytes) -> float:
    text = element.partition(b"\x00")[0]  # Redis reads it as a C string.
    number = to_float(text.lstrip(), _NO_NUMBER) if text else 0.0
    if 0 < abs(number) < float_info.min:
        raise CommandError(_NO_NUMBER)
    return number


def _store(db: Database, key: bytes, elements: list[bytes]) -> None:
    db.spend_on_copies(len(elements), sum(map(len, elements)))
    db.delete(key)
    if elements:
        target = ListRows(db, key, None)
        target.push(RIGHT, elements)
        target.save()


def _keys(words: Words) -> Words:
    target: Words = ()
    at = 2
    while at < len(words):
        option = words[at].upper()
        if option == b"STORE":
            target = words[at + 1 : at + 2] or target
        at += 1 + _ARGUMENTS.get(option, 0)
    return words[1:2] + target


_OPTIONS: Final = "key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA]"
SORT_COMMANDS: Final = [
    Command(
        f"SORT {_OPTIONS} [STORE target]",
        -2,
        "write",
        _sort,
        "Sorts a list, a set or a sorted set.",
        level=SCRIPTS,
        find_keys=_keys,
    ),
    Command(f"SORT_RO {_OPTIONS}", -2, "readonly", _sort, "Read-only form of SORT.", level=SCRIPTS),
]
