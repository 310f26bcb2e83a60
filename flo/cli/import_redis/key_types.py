"""How keys of each Redis type are read, written and compared."""

from collections.abc import Callable
from itertools import chain
from typing import NamedTuple, TypeAlias

from flo.cli.import_redis.servers import Command, Reply

PIECE_ELEMENTS = 1_000
COUNT = 950
"""Scans return a few more elements than they are asked for."""

Piece: TypeAlias = list[tuple[bytes, ...]]
"""Elements, each as the arguments that write it. A string is one element; the element of a list
begins with its index."""


class KeyType(NamedTuple):
    size: str
    """The command that counts its bytes or elements."""
    read: Callable[[bytes, int], Command]
    """Reads at a cursor, which begins and ends with 0."""
    parse: Callable[[Reply, int], tuple[int, Piece]]
    """The next cursor and the elements, from the reply to `read` and its cursor."""
    write: Callable[[bytes, Piece], list[Command]]
    """Commands that may be repeated."""
    look_up: Callable[[bytes, Piece], Command]
    matches: Callable[[Reply, Piece], bool]
    """Whether the reply to `look_up` shows these elements."""
    overwrites: bool = False
    """Whether `write` could destroy what another client has just written."""


def _same_scores(scores: Reply, piece: Piece) -> bool:
    # Versions of Redis print the same number differently.
    return all(
        found is not None and float(found) == float(score)
        for found, (score, _) in zip(scores, piece, strict=True)
    )


def _same_values(values: Reply, piece: Piece) -> bool:
    return bool(values == [value for _, value in piece])


def _parse_list(values: Reply, first: int) -> tuple[int, Piece]:
    elements: Piece = [(b"%d" % at, value) for at, value in enumerate(values, first)]
    return first + COUNT if len(values) == COUNT else 0, elements


def _write_list(key: bytes, piece: Piece) -> list[Command]:
    """First removes what an earlier attempt has pushed of this piece."""
    first = int(piece[0][0])
    undo: Command = ("LTRIM", key, 0, first - 1) if first else ("DEL", key)
    return [undo, ("RPUSH", key, *(value for _, value in piece))]


def id_at(cursor: int) -> str:
    """The cursor of a stream is an id as one number: Redis has open ranges only since 6.2."""
    return "{}-{}".format(*divmod(cursor, 1 << 64))


def cursor_after(page: Reply) -> int:
    """For a page of rows that begin with ids."""
    if len(page) < COUNT:
        return 0
    ms, sequence = map(int, page[-1][0].split(b"-"))
    return (ms << 64) + sequence + 1


def _entries(page: Reply) -> Piece:
    return [(of, *fields) for of, fields in page]


STRING = KeyType(
    size="STRLEN",
    read=lambda key, _: ("GET", key),
    parse=lambda value, _: (0, [] if value is None else [(value,)]),
    write=lambda key, piece: [("SET", key, piece[0][0], "NX")],
    look_up=lambda key, _: ("GET", key),
    matches=lambda value, piece: piece == [(value,)],
)

STREAM = KeyType(
    size="XLEN",
    read=lambda key, cursor: ("XRANGE", key, id_at(cursor), "+", "COUNT", COUNT),
    parse=lambda page, _: (cursor_after(page), _entries(page)),
    write=lambda key, piece: [("XADD", key, *entry) for entry in piece],
    look_up=lambda key, piece: ("XRANGE", key, piece[0][0], piece[-1][0]),
    matches=lambda page, piece: _entries(page) == piece,
)
"""Its entries; `stream_groups` has the rest."""

KEY_TYPES: dict[bytes, KeyType] = {
    b"string": STRING,
    b"zset": KeyType(
        size="ZCARD",
        read=lambda key, cursor: ("ZSCAN", key, cursor, "COUNT", COUNT),
        parse=lambda page, _: (int(page[0]), list(zip(page[1][1::2], page[1][::2], strict=True))),
        write=lambda key, piece: [("ZADD", key, "NX", *chain.from_iterable(piece))],
        look_up=lambda key, piece: ("ZMSCORE", key, *(member for _, member in piece)),
        matches=_same_scores,
    ),
    b"hash": KeyType(
        size="HLEN",
        read=lambda key, cursor: ("HSCAN", key, cursor, "COUNT", COUNT),
        parse=lambda page, _: (int(page[0]), list(zip(page[1][::2], page[1][1::2], strict=True))),
        write=lambda key, piece: [("HSET", key, *chain.from_iterable(piece))],
        look_up=lambda key, piece: ("HMGET", key, *(field for field, _ in piece)),
        matches=_same_values,
        overwrites=True,
    ),
    b"set": KeyType(
        size="SCARD",
        read=lambda key, cursor: ("SSCAN", key, cursor, "COUNT", COUNT),
        parse=lambda page, _: (int(page[0]), [(member,) for member in page[1]]),
        write=lambda key, piece: [("SADD", key, *chain.from_iterable(piece))],
        look_up=lambda key, piece: ("SMISMEMBER", key, *chain.from_iterable(piece)),
        matches=lambda found, _: all(found),
    ),
    b"list": KeyType(
        size="LLEN",
        read=lambda key, cursor: ("LRANGE", key, cursor, cursor + COUNT - 1),
        parse=_parse_list,
        write=_write_list,
        look_up=lambda key, piece: ("LRANGE", key, piece[0][0], piece[-1][0]),
        matches=_same_values,
        overwrites=True,
    ),
    b"stream": STREAM,
}
"""By the reply to TYPE."""
