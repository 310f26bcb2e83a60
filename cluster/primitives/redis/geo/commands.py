"""Commands on the positions of single members, which are the scores of a sorted set."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.command import Command
from cluster.primitives.redis.geo.areas import SearchCenter
from cluster.primitives.redis.geo.cells import (
    LATITUDE_MAX,
    LONGITUDE_MAX,
    Position,
    geohash,
    position_of,
    score_at,
)
from cluster.primitives.redis.numbers import to_float
from cluster.primitives.redis.replies import SYNTAX, CommandError, array, bulk, null, null_array
from cluster.primitives.redis.zsets.rows import open_zset
from cluster.primitives.redis.zsets.writes import ZSET_WRITES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_METRES: Final = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
_ZADD: Final = next(row.run for row in ZSET_WRITES if row.name == "zadd")


def to_position(longitude: bytes, latitude: bytes) -> Position:
    position = Position(to_float(longitude), to_float(latitude))
    if abs(position.longitude) > LONGITUDE_MAX or abs(position.latitude) > LATITUDE_MAX:
        raise CommandError(f"ERR invalid longitude,latitude pair {position[0]:f},{position[1]:f}")
    return position


def to_metres(unit: bytes) -> float:
    metres = _METRES.get(unit.upper())
    if metres is None:
        raise CommandError("ERR unsupported unit provided. please use M, KM, FT, MI")
    return metres


def position_reply(position: Position, resp3: bool) -> bytes:
    texts = [(b"%.17f" % degrees).rstrip(b"0").rstrip(b".") for degrees in position]
    return array([b",%b\r\n" % text if resp3 else bulk(text) for text in texts])


def distance_reply(distance: float) -> bytes:
    return bulk(b"%.4f" % distance)


def _geoadd(db: Database, words: Words) -> bytes:
    first = 2
    while first < len(words) and words[first].upper() in (b"NX", b"XX", b"CH"):
        first += 1
    options = {word.upper() for word in words[2:first]}
    if (len(words) - first) % 3 or {b"NX", b"XX"} <= options:
        raise CommandError(SYNTAX)
    scored = [b"ZADD", words[1], *sorted(options)]
    for at in range(first, len(words), 3):
        db.spend(1, 0)
        scored += (b"%d" % score_at(to_position(words[at], words[at + 1])), words[at + 2])
    assert _ZADD is not None, "GEOADD needs the ZADD handler"
    return _ZADD(db, tuple(scored))


def _positions(db: Database, key: bytes, members: Words) -> Iterator[Position | None]:
    zset = open_zset(db, key)
    for member in members:
        db.spend(1, 0)
        score = zset.score(member)
        yield None if score is None else position_of(score)


def _geopos(db: Database, words: Words) -> bytes:
    found, missing = _positions(db, words[1], words[2:]), null_array(db.resp3)
    reply = array([missing if each is None else position_reply(each, db.resp3) for each in found])
    db.check_reply(len(reply))
    return reply


def _geohash(db: Database, words: Words) -> bytes:
    found = _positions(db, words[1], words[2:])
    return array([null(db.resp3) if each is None else bulk(geohash(each)) for each in found])


def _geodist(db: Database, words: Words) -> bytes:
    if len(words) > 5:
        raise CommandError(SYNTAX)
    metres = to_metres(words[4]) if len(words) == 5 else 1.0
    first, second = _positions(db, words[1], words[2:4])
    if first is None or second is None:
        return null(db.resp3)
    return distance_reply(SearchCenter(first).distance_to(second) / metres)


_row: Final = partial(Command, level=LARGE_REDIS)
_R: Final = "readonly"
_GEOADD: Final = "GEOADD key [NX|XX] [CH] longitude latitude member [longitude latitude member ...]"
GEO_COMMANDS: Final[list[Command]] = [
    _row(_GEOADD, -5, "write", _geoadd, "Adds members, or sets their positions."),
    _row("GEOPOS key [member ...]", -2, _R, _geopos, "Returns positions."),
    _row("GEOHASH key [member ...]", -2, _R, _geohash, "Returns positions as geohashes."),
    _row("GEODIST key member member [M|KM|FT|MI]", -4, _R, _geodist, "Returns a distance."),
]
