"""Positions in the random comparison. Only these commands use its keys, so that no two members
have the same position: the order of equal distances is not defined."""

from tests.resp.area import Area, shape, unordered
from tests.resp.connection import Command, Reply, words
from tests.resp.grammar import Arguments

_REGIONS = ((13, 38), (180, -17), (0, 0), (-70, 79))
_WITH = "WITHDIST|WITHCOORD|WITHHASH"
_ORDER = "ASC|DESC|COUNT count"
_FROM = ("FROMMEMBER member", "FROMLONLAT longitude latitude")
_BY = ("BYRADIUS length unit", "BYBOX length length unit")
_CIRCLES = (("", "longitude latitude length unit"), ("BYMEMBER", "member length unit"))
_SEARCHES = "GEOSEARCH GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO"
_SICILY = "GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 12.75 38.79 edge"


def _near(arguments: Arguments, axis: int) -> float:
    """All positions of a scenario are in one region."""
    middle = _REGIONS[sum(arguments.members[0]) % len(_REGIONS)][axis]
    degrees = middle + arguments.rng.uniform(-5, 5) * arguments.rng.choice((1, 0.1, 0.001))
    return degrees - 360 if degrees > 180 else degrees


def _degrees(arguments: Arguments, axis: int) -> bytes:
    usual = b"%.9f" % _near(arguments, axis)
    return arguments.mostly(usual, [usual, b"", *words("180.1 -181 1e9 x nan -inf")])


def _length(arguments: Arguments) -> bytes:
    usual = b"%.3f" % (arguments.rng.random() * arguments.rng.choice((1, 60, 900)))
    return arguments.mostly(usual, words("0 -1 x 1e2"))


def _fill(arguments: Arguments) -> list[Command]:
    more = [b"m%d" % each for each in range(arguments.rng.choice((0, 12, 150)))]
    placed = [
        word
        for member in arguments.members + more
        for word in (b"%.9f" % _near(arguments, 0), b"%.9f" % _near(arguments, 1), member)
    ]
    return [(b"GEOADD", arguments.own("places1", "places2"), *placed)]


def _adjust(command: Command) -> list[Command]:
    """The last bit of a distance differs between C libraries, so stored ones are only ranked."""
    options = [word.upper() for word in command]
    targets = [word for word in command if word.endswith(b"distances")]
    if b"STOREDIST" in options and targets:
        return [command, (b"ZRANGE", targets[0], b"0", b"-1"), (b"DEL", targets[0])]
    return [command]


def _found(command: Command, reply: Reply) -> object:
    options = {word.upper() for word in command}
    if b"ANY" in options:
        return shape(command, reply)
    is_sorted = options & {b"ASC", b"DESC", b"COUNT"}
    return reply.raw if is_sorted else unordered(command, reply)


AREA = Area(
    forms=(
        "GEOADD places longitude latitude member [longitude latitude member]",
        "GEOADD places [NX|XX|CH] longitude latitude member",
        "GEOPOS places [member]",
        "GEOHASH places [member]",
        "GEODIST places member member [unit]",
        "ZREM places member",
        *(f"GEOSEARCH places {at} {by} [{_WITH}|{_ORDER}]" for at in _FROM for by in _BY),
        f"GEOSEARCH places [{'|'.join(_FROM)}] [{'|'.join(_BY)}] [{_WITH}|ANY|STOREDIST]",
        *(
            f"GEOSEARCHSTORE {target} places {at} {by} [{_ORDER}|{option}]"
            for at, by in zip(_FROM, _BY, strict=True)
            for target, option in (("places", "WITHHASH"), ("distances", "STOREDIST"))
        ),
        *(
            form
            for name, circle in _CIRCLES
            for form in (
                f"GEORADIUS{name} places {circle} [{_WITH}|{_ORDER}|STORE places]",
                f"GEORADIUS{name} places {circle} [{_ORDER}] STOREDIST distances",
                f"GEORADIUS{name}_RO places {circle} [{_WITH}|{_ORDER}|ANY|STORE places]",
            )
        ),
    ),
    words={
        "places": lambda each: each.own("places1", "places2"),
        "distances": lambda each: each.own("distances"),
        "longitude": lambda each: _degrees(each, 0),
        "latitude": lambda each: _degrees(each, 1),
        "length": _length,
        "unit": lambda each: each.mostly(each.rng.choice(words("km km KM mi m ft")), [b"yd"]),
    },
    one_partition=("GEOSEARCHSTORE", "GEORADIUS"),
    fill=_fill,
    adjust=_adjust,
    normalisers=dict.fromkeys(words(_SEARCHES), _found),
    scripts=(
        "SET g a; GEOADD g 0 0 a; GEOADD g 0 99 a; GEOPOS g; GEOHASH g a; GEODIST g a b x;"
        " GEODIST g a b; GEORADIUS g x 0 1 m; GEOSEARCHSTORE t g FROMMEMBER a BYRADIUS 1 m",
        "SET t a; GEORADIUSBYMEMBER no a x y STORE t; EXISTS t; GEOADD g NX CH CH; GEOPOS no a",
        "GEOADD g 180 85.05112878 a -180 -85.05112878 b 0 0 c 180 0 d 0 85.05112878 e;"
        " GEOPOS g a b c d e; GEOHASH g a b c d e; GEODIST g a b; GEODIST g c d; GEODIST g c e",
        "ZADD g 0 a 1.5 b 4503599627370495 c 1e17 d inf e; GEOPOS g a b c d e; GEODIST g a d",
        f"{_SICILY}; SET t a EX 1000; GEORADIUS g 15 37 200 km STOREDIST no STORE t; TTL t;"
        " GEOSEARCH g FROMLONLAT 15 37 BYRADIUS inf m ASC; GEORADIUSBYMEMBER g edge 0 m WITHDIST;"
        " GEOSEARCH g FROMLONLAT -165 -38 BYBOX 50000 50000 km DESC WITHDIST;"
        " GEOSEARCHSTORE g g FROMLONLAT 15 37 BYBOX 400 400 km COUNT 2 STOREDIST",
        "COMMAND GETKEYS GEORADIUS g 0 0 1 m COUNT 1 STOREDIST b;"
        " COMMAND GETKEYS GEORADIUSBYMEMBER g STORE 1 m; COMMAND GETKEYS BITOP OR a b c",
    ),
)
