"""GEOSEARCH and its older forms. They read only the members in the cells around their area."""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv.retained_versions import ZSET
from cluster.primitives.redis.command import TWO_KEYS, Command
from cluster.primitives.redis.geo.areas import Box, Circle, SearchCenter
from cluster.primitives.redis.geo.cells import Position, position_of, ranges_around
from cluster.primitives.redis.geo.commands import (
    distance_reply,
    position_reply,
    to_metres,
    to_position,
)
from cluster.primitives.redis.numbers import to_float, to_int
from cluster.primitives.redis.ordering import order_of
from cluster.primitives.redis.replies import SYNTAX, CommandError, array, bulk, integer, shown
from cluster.primitives.redis.zsets.rows import SCORE_BYTES, Zset, open_zset, pack_score, score_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_DETAILS: Final = frozenset((b"WITHDIST", b"WITHHASH", b"WITHCOORD"))
_COMMON: Final = {**dict.fromkeys((*_DETAILS, b"ANY", b"ASC", b"DESC"), 0), b"COUNT": 1}
_STORES: Final = {b"STORE": 1, b"STOREDIST": 1}
_AREAS: Final = {b"FROMMEMBER": 1, b"FROMLONLAT": 2, b"BYRADIUS": 2, b"BYBOX": 3}
_FORMS: Final = {
    b"GEORADIUS": (6, _COMMON | _STORES),
    b"GEORADIUS_RO": (6, _COMMON),
    b"GEORADIUSBYMEMBER": (5, _COMMON | _STORES),
    b"GEORADIUSBYMEMBER_RO": (5, _COMMON),
    b"GEOSEARCH": (2, _COMMON | _AREAS),
    b"GEOSEARCHSTORE": (3, _COMMON | _AREAS | {b"STOREDIST": 0}),
}
"""The word at which the options of a command begin, and these with their numbers of arguments."""
_RIVALS: Final = {
    b"FROMMEMBER": b"FROMLONLAT",
    b"FROMLONLAT": b"FROMMEMBER",
    b"BYRADIUS": b"BYBOX",
    b"BYBOX": b"BYRADIUS",
}


class _Match(NamedTuple):
    member: bytes
    score: float
    position: Position
    distance: float
    """In the unit of the search."""


class _GeoSearch:
    """As in Redis, the first mistake in the words is the error, even a missing member."""

    def __init__(self, db: Database, words: Words) -> None:
        name = words[0].upper()
        self.target = words[1] if name == b"GEOSEARCHSTORE" else None
        self.zset = open_zset(db, words[1 if self.target is None else 2])
        self.middle = Position(0.0, 0.0)
        self.area: Circle | Box = Circle(0.0)
        self.metres = 1.0
        self.count = 0
        self.order = b""
        self.stores_distances = False
        self.given: set[bytes] = set()
        at, options = _FORMS[name]
        if name.startswith(b"GEORADIUS"):
            self._take(b"FROMMEMBER" if b"MEMBER" in name else b"FROMLONLAT", words[2 : at - 2])
            if self.zset.count or b"MEMBER" not in name:
                self._take(b"BYRADIUS", words[at - 2 : at])
        while at < len(words):
            db.step()
            option = words[at].upper()
            end = at + 1 + options.get(option, len(words))
            if end > len(words) or _RIVALS.get(option) in self.given:
                raise CommandError(SYNTAX)
            self._take(option, words[at + 1 : end])
            at = end
        self._check(words[0])

    def _take(self, option: bytes, arguments: Words) -> None:
        self.given.add(option)
        if option in (b"ASC", b"DESC"):
            self.order = option
        elif option == b"COUNT":
            (count,) = arguments
            self.count = to_int(count)
            if self.count <= 0:
                raise CommandError("ERR COUNT must be > 0")
        elif option in _STORES:
            if arguments:
                (self.target,) = arguments
            self.stores_distances = option == b"STOREDIST"
        elif option == b"FROMLONLAT":
            longitude, latitude = arguments
            self.middle = to_position(longitude, latitude)
        elif option == b"FROMMEMBER" and self.zset.count:
            (member,) = arguments
            score = self.zset.score(member)
            if score is None:
                raise CommandError("ERR could not decode requested zset member")
            self.middle = position_of(score)
        elif option == b"BYRADIUS":
            radius_text, unit = arguments
            radius = to_float(radius_text, "ERR need numeric radius")
            if radius < 0:
                raise CommandError("ERR radius cannot be negative")
            self.metres = to_metres(unit)
            self.area = Circle(radius * self.metres)
        elif option == b"BYBOX":
            width_text, height_text, unit = arguments
            width = to_float(width_text, "ERR need numeric width")
            height = to_float(height_text, "ERR need numeric height")
            if width < 0 or height < 0:
                raise CommandError("ERR height or width cannot be negative")
            self.metres = to_metres(unit)
            self.area = Box(width * self.metres, height * self.metres)

    def _check(self, name: bytes) -> None:
        is_search = name.upper().startswith(b"GEOSEARCH")
        if self.target is not None and self.given & _DETAILS:
            what = "GEOSEARCHSTORE" if is_search else "STORE option in GEORADIUS"
            raise CommandError(
                f"ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
        for either in ("FROMMEMBER or FROMLONLAT", "BYRADIUS and BYBOX") if is_search else ():
            if self.given.isdisjoint(either.encode().split()):
                raise CommandError(
                    f"ERR exactly one of {either} can be specified for {shown(name)}"
                )
        if b"ANY" in self.given and not self.count:
            raise CommandError("ERR the ANY argument requires COUNT argument")

    def run(self) -> list[_Match]:
        db, takes_any = self.zset.db, b"ANY" in self.given
        found = list(islice(self._inside(), self.count if takes_any else None))
        if not self.order and (takes_any or not self.count):
            return found
        distances = [each.distance for each in db.each(found)]
        order = order_of(db, distances, back=self.order == b"DESC")
        return [found[index] for index in db.each(order[: self.count or None])]

    def _inside(self) -> Iterator[_Match]:
        """In the order of their scores."""
        middle, origin, db = self.middle, SearchCenter(self.middle), self.zset.db
        across, along = self.area.reach(middle.latitude)
        for first, end in ranges_around(middle, across, along):
            for entry in self.zset.entries(pack_score(float(first)), pack_score(float(end))):
                db.spend(1, 0)
                score = score_of(entry)
                position = position_of(score)
                apart = abs(position.longitude - middle.longitude)
                if across < apart < 360 - across or abs(position[1] - middle[1]) > along:
                    continue
                db.spend(1, 0)  # A distance takes longer than a row.
                distance = self.area.distance_in(origin, position)
                if distance is not None:
                    yield _Match(entry[SCORE_BYTES:], score, position, distance / self.metres)


def _search(db: Database, words: Words) -> bytes:
    search = _GeoSearch(db, words)
    found = search.run()
    if search.target is None:
        return _reply(db, found, search.given)
    nbytes = sum([SCORE_BYTES + len(each.member) for each in db.each(found)])
    db.spend_on_copies(2 * len(found), nbytes)
    db.delete(search.target)
    target = Zset(db, search.target, ZSET, None)
    for each in found:
        target.add(each.member, each.distance if search.stores_distances else each.score, None)
    target.save()
    return integer(len(found))


def _reply(db: Database, found: list[_Match], options: set[bytes]) -> bytes:
    items: list[bytes] = []
    nbytes = 0
    for each in db.each(found):
        parts = [bulk(each.member)]
        if b"WITHDIST" in options:
            parts.append(distance_reply(each.distance))
        if b"WITHHASH" in options:
            parts.append(integer(int(each.score)))
        if b"WITHCOORD" in options:
            parts.append(position_reply(each.position, db.resp3))
        items.append(array(parts) if len(parts) > 1 else parts[0])
        nbytes += len(items[-1])
        db.check_reply(nbytes)
    return array(items)


def _keys(words: Words) -> Words:
    at, options = _FORMS[words[0].upper()]
    target: Words = ()
    while at < len(words):
        option = words[at].upper()
        if option in _STORES:
            target = words[at + 1 : at + 2] or target
        at += 1 + options.get(option, 0)
    return words[1:2] + target


_read: Final = partial(Command, flags="readonly", run=_search, level=LARGE_REDIS)
_write: Final = partial(Command, flags="write", run=_search, level=LARGE_REDIS)
_UNIT: Final = "M|KM|FT|MI"
_ORDER: Final = "[ASC|DESC] [COUNT count] [ANY]"
_WITH: Final = f"{_ORDER} [WITHCOORD] [WITHDIST] [WITHHASH]"
_AREA: Final = (
    "[FROMMEMBER member|FROMLONLAT longitude latitude]"
    f" [BYRADIUS radius {_UNIT}] [BYBOX width height {_UNIT}]"
)
_AT_POSITION: Final = f"key longitude latitude radius {_UNIT} {_WITH}"
_AT_MEMBER: Final = f"key member radius {_UNIT} {_WITH}"
_STORE: Final = "[STORE target|STOREDIST target]"
GEO_SEARCHES: Final[list[Command]] = [
    _read(f"GEOSEARCH key {_AREA} {_WITH}", -7, summary="Finds the members in a circle or a box."),
    _write(
        f"GEOSEARCHSTORE target key {_AREA} {_ORDER} [STOREDIST]",
        -8,
        summary="Stores the members in a circle or a box.",
        keys=TWO_KEYS,
    ),
    _write(
        f"GEORADIUS {_AT_POSITION} {_STORE}",
        -6,
        summary="Finds or stores the members around a position.",
        find_keys=_keys,
    ),
    _read(f"GEORADIUS_RO {_AT_POSITION}", -6, summary="Finds members within a radius; read-only."),
    _write(
        f"GEORADIUSBYMEMBER {_AT_MEMBER} {_STORE}",
        -5,
        summary="Finds or stores the members around a member.",
        find_keys=_keys,
    ),
    _read(
        f"GEORADIUSBYMEMBER_RO {_AT_MEMBER}",
        -5,
        summary="Finds members within a radius; read-only.",
    ),
]
