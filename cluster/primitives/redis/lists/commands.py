"""Commands on lists, except the pops of `lists/pops.py`."""

from __future__ import annotations

from array import array as typed_array
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS, SCRIPTS
from cluster.primitives.redis.command import Command
from cluster.primitives.redis.limits import WRITE_COST
from cluster.primitives.redis.lists.rows import (
    LEFT,
    RIGHT,
    ListRows,
    PendingRemoval,
    open_list,
    push_first,
)
from cluster.primitives.redis.numbers import at_least, to_int
from cluster.primitives.redis.replies import (
    OK,
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    integer,
    null,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.lists.rows import Item

_FRAME_BYTES: Final = 12
"""At most what RESP adds to an element."""
_PIECE_ELEMENTS: Final = 1024
_ZERO_RANK: Final = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use"
    " negative to start from the end of the list"
)


def side_of(name: bytes) -> int:
    """Of a command whose name begins with L or R."""
    return LEFT if name[0] in b"Ll" else RIGHT


def _elements_reply(
    db: Database, items: Iterator[Item], side: int = LEFT, removal: PendingRemoval | None = None
) -> bytes:
    """For items that come from this side. It joins them in pieces, which take less memory than a
    million objects."""
    pieces: list[bytes] = []
    piece: list[bytes] = []
    count = nbytes = 0
    for item in items:
        count += 1
        nbytes += len(item[1]) + _FRAME_BYTES
        if nbytes > db.limits.reply_bytes:
            if db.level >= LARGE_REDIS:
                break
            continue  # Earlier levels counted the work of all elements.
        if removal is not None:
            removal.add(item)
        piece.append(bulk(item[1]))
        if len(piece) == _PIECE_ELEMENTS:
            pieces.append(b"".join(piece if side == LEFT else piece[::-1]))
            piece = []
    db.check_reply(nbytes)
    pieces.append(b"".join(piece if side == LEFT else piece[::-1]))
    return b"".join([b"*%d\r\n" % count, *(pieces if side == LEFT else pieces[::-1])])


def pop_several(rows: ListRows, side: int, count: int) -> bytes:
    removal = PendingRemoval()
    reply = _elements_reply(rows.db, rows.peek(side, count), LEFT, removal)
    rows.pop(side, removal)
    rows.save()
    return reply


def _push(db: Database, words: Words) -> bytes:
    record = db.find(words[1])
    if record is None and words[0][-1] in b"Xx":
        return ZERO
    if record is None and len(words) == 3:
        push_first(db, words[1], words[2])
        return ONE
    rows, side = ListRows(db, words[1], record), side_of(words[0])
    elements = [words[at] for at in range(2, len(words))]
    rows.afford(side, elements)
    rows.push(side, elements)
    rows.save()
    return integer(rows.count)


def _llen(db: Database, words: Words) -> bytes:
    return integer(open_list(db, words[1]).count)


def _open_range(db: Database, words: Words) -> tuple[ListRows, int, int]:
    """The list, and the first and last index that it has of the range."""
    first, last = to_int(words[2]), to_int(words[3])
    rows = open_list(db, words[1])
    first = max(0, first + rows.count) if first < 0 else first
    return rows, first, last + rows.count if last < 0 else min(last, rows.count - 1)


def _lrange(db: Database, words: Words) -> bytes:
    rows, first, last = _open_range(db, words)
    side, items = rows.between(first, last)
    return _elements_reply(db, items, side)


def _ltrim(db: Database, words: Words) -> bytes:
    rows, first, last = _open_range(db, words)
    rows.trim(first, last)
    return OK


def _item_at(rows: ListRows, text: bytes) -> Item | None:
    index = to_int(text)
    if not -rows.count <= index < rows.count:
        return None
    return next(rows.between(index % rows.count, index % rows.count)[1])


def _lindex(db: Database, words: Words) -> bytes:
    rows = open_list(db, words[1])
    item = _item_at(rows, words[2]) if rows.count else None
    return null(db.resp3) if item is None else bulk(item[1])


def _lset(db: Database, words: Words) -> bytes:
    rows = open_list(db, words[1])
    if not rows.count:
        raise CommandError("ERR no such key")
    item = _item_at(rows, words[2])
    if item is None:
        raise CommandError("ERR index out of range")
    db.spend(0, WRITE_COST * len(words[3]))
    rows.replace(item, words[3])
    rows.save()
    return OK


def _linsert(db: Database, words: Words) -> bytes:
    where = words[2].upper()
    if where not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    rows = open_list(db, words[1])
    if not rows.count:
        return ZERO
    passed: typed_array[int] = typed_array("q")
    for position, element in rows.walk(LEFT):
        passed.append(position)
        if element == words[3]:
            break
    else:
        return integer(-1)
    if where == b"BEFORE":
        passed.pop()
    rows.insert(passed, words[4])
    rows.save()
    return integer(rows.count)


def _lrem(db: Database, words: Words) -> bytes:
    most = to_int(words[2])
    rows, side = open_list(db, words[1]), RIGHT if most < 0 else LEFT
    return integer(rows.remove_equal(side, words[3], abs(most)))


def _lpos(db: Database, words: Words) -> bytes:
    rank, count, most = _lpos_options(words)
    rows = open_list(db, words[1])
    found: list[bytes] = []
    skips = abs(rank) - 1
    for distance, item in enumerate(rows.walk(RIGHT if rank < 0 else LEFT)):
        if item[1] == words[2] and skips:
            skips -= 1
        elif item[1] == words[2]:
            found.append(integer(rows.count - 1 - distance if rank < 0 else distance))
            if count < 0 or len(found) == count:
                break
        if distance + 1 == most:
            break
    if count >= 0:
        return array(found)
    return found[0] if found else null(db.resp3)


def _lpos_options(words: Words) -> tuple[int, int, int]:
    """RANK, COUNT (-1 if there is none) and MAXLEN."""
    rank, count, most = 1, -1, 0
    for at in range(3, len(words), 2):
        option = words[at].upper() if at + 1 < len(words) else b""
        if option == b"RANK":
            rank = to_int(words[at + 1])
            if not rank:
                raise CommandError(_ZERO_RANK)
        elif option == b"COUNT":
            count = at_least(0, words[at + 1], "ERR COUNT can't be negative")
        elif option == b"MAXLEN":
            most = at_least(0, words[at + 1], "ERR MAXLEN can't be negative")
        else:
            raise CommandError(SYNTAX)
    return rank, count, most


def _row(
    usage: str, arity: int, flags: str, run: Callable[[Database, Words], bytes], summary: str
) -> Command:
    return Command(usage, arity, flags, run, summary, level=SCRIPTS)


_LPOS: Final = "LPOS key element [RANK rank] [COUNT matches] [MAXLEN length]"
LIST_COMMANDS: Final = [
    _row("LPUSH key element [element ...]", -3, "write", _push, "Prepends elements."),
    _row("RPUSH key element [element ...]", -3, "write", _push, "Appends elements."),
    _row("LPUSHX key element [element ...]", -3, "write", _push, "Prepends if the list exists."),
    _row("RPUSHX key element [element ...]", -3, "write", _push, "Appends if the list exists."),
    _row("LLEN key", 2, "readonly", _llen, "Counts the elements."),
    _row("LRANGE key start stop", 4, "readonly", _lrange, "Returns a range of elements."),
    _row("LINDEX key index", 3, "readonly", _lindex, "Returns the element at an index."),
    _row(_LPOS, -3, "readonly", _lpos, "Finds the indexes of an element."),
    _row("LSET key index element", 4, "write", _lset, "Replaces the element at an index."),
    _row("LINSERT key BEFORE|AFTER pivot element", 5, "write", _linsert, "Inserts an element."),
    _row("LREM key count element", 4, "write", _lrem, "Removes occurrences of an element."),
    _row("LTRIM key start stop", 4, "write", _ltrim, "Keeps only a range of elements."),
]
