"""How keys of each Redis type are read, written and compared."""

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from flo.cli.import_redis.servers import Command, Reply

PIECE_ELEMENTS = 1_000
_COUNT = 950
"""Scans return a few more elements than they are asked for."""

Piece: TypeAlias = list[tuple[bytes, ...]]
"""Elements, each as the arguments that write it. A string is one element."""


class KeyType(NamedTuple):
    size: str
    """The command that counts its bytes or elements."""
    read: Callable[[bytes, int], Command]
    """Reads at a cursor, which begins and ends with 0."""
    parse: Callable[[Reply], tuple[int, Piece]]
    """The next cursor and the elements, from the reply to `read`."""
    write: Callable[[bytes, Piece], Command]
    """Adds what is missing, and overwrites nothing."""
    look_up: Callable[[bytes, Piece], Command]
    matches: Callable[[Reply, Piece], bool]
    """Whether the reply to `look_up` shows these elements."""


def _same_scores(scores: Reply, piece: Piece) -> bool:
    # Versions of Redis print the same number differently.
    return all(
        found is not None and float(found) == float(score)
        for found, (score, _) in zip(scores, piece, strict=True)
    )


STRING = KeyType(
    size="STRLEN",
    read=lambda key, _: ("GET", key),
    parse=lambda value: (0, [] if value is None else [(value,)]),
    write=lambda key, piece: ("SET", key, piece[0][0], "NX"),
    look_up=lambda key, _: ("GET", key),
    matches=lambda value, piece: piece == [(value,)],
)

KEY_TYPES: dict[bytes, KeyType] = {
    b"string": STRING,
    b"zset": KeyType(
        size="ZCARD",
        read=lambda key, cursor: ("ZSCAN", key, cursor, "COUNT", _COUNT),
        parse=lambda page: (int(page[0]), list(zip(page[1][1::2], page[1][::2], strict=True))),
        write=lambda key, piece: ("ZADD", key, "NX", *(each for pair in piece for each in pair)),
        look_up=lambda key, piece: ("ZMSCORE", key, *(member for _, member in piece)),
        matches=_same_scores,
    ),
}
"""By the reply to TYPE."""
