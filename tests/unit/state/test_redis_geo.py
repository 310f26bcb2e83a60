"""Searches find what a look at every member finds, and round alike on all machines."""

import math
from hashlib import sha256
from random import Random

import pytest

from cluster.primitives.redis.database import Database
from cluster.primitives.redis.geo import trigonometry
from cluster.primitives.redis.geo.areas import Box, Circle, SearchCenter
from cluster.primitives.redis.geo.cells import LATITUDE_MAX, Position, position_of
from cluster.primitives.redis.running import run
from flo.wire.messages.redis import TAGGED
from flo.wire.resp import decode_reply
from tests.unit.state.redis_bench import DATABASE, RedisBench, words_of


def near(rng, middle, reach):
    """Some are exactly on an edge of the map."""
    longitude, latitude = (each + rng.uniform(-reach, reach) for each in middle)
    longitude = rng.choice(((longitude + 180) % 360 - 180, max(-180, min(longitude, 180))))
    return Position(longitude, max(-LATITUDE_MAX, min(latitude, LATITUDE_MAX)))


def fill(bench, positions):
    bench(["GEOADD", "g", *(word for at, each in enumerate(positions) for word in (*each, at))])


@pytest.mark.parametrize("middle", [(0, 0), (180, 10), (-179, -84), (40, 85)])
@pytest.mark.parametrize("reach", [0.0001, 4, 180])
@pytest.mark.extended(after=6)
def test_a_search_misses_nothing_at_the_poles_and_the_date_line(middle, reach):
    bench, rng, sizes = RedisBench(), Random(0), set()
    fill(bench, [near(rng, middle, reach) for _ in range(50)])
    scored = bench("ZRANGE g 0 -1 WITHSCORES")
    members = dict(
        zip(scored[::2], [position_of(float(each)) for each in scored[1::2]], strict=True)
    )
    for _ in range(16):
        start = near(rng, middle, reach)
        width, height = (reach * 250_000 * rng.random() ** 2 for _ in range(2))
        for by, area in (("BYRADIUS", Circle(width)), ("BYBOX", Box(width, height))):
            found = bench(["GEOSEARCH", "g", "FROMLONLAT", *start, by, *area, "m"])
            distances = {
                name: area.distance_in(SearchCenter(start), at) for name, at in members.items()
            }
            assert found == [name for name, distance in distances.items() if distance is not None]
            sizes.add(len(found))
    assert len(sizes) > 3


def test_a_search_reads_only_nearby_members():
    bench, rng = RedisBench(), Random(0)
    fill(bench, [near(rng, (180, 0), 20) for _ in range(2000)])
    with bench.read() as txn:
        db = Database(txn, DATABASE, TAGGED, 0, 0)
        found = decode_reply(run(db, tuple(words_of("GEORADIUS_RO g -179.5 0 150 km"))))
    assert 10 < len(found) < db.elements < 200


def test_replies_of_each_command():
    bench = RedisBench()
    assert bench("GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania") == 2
    assert bench("ZSCORE g Palermo") == b"3479099956230698"
    assert bench("GEOPOS g Palermo no") == [
        [b"13.36138933897018433", b"38.11555639549629859"],
        None,
    ]
    assert bench("GEOHASH g Palermo") == [b"sqc8b49rny0"]
    assert bench("GEODIST g Palermo Catania km") == b"166.2742"
    assert bench("GEORADIUS g 15 37 200 km COUNT 1 WITHDIST") == [[b"Catania", b"56.4413"]]
    assert bench("GEOSEARCHSTORE t g FROMMEMBER Catania BYBOX 400 400 km STOREDIST") == 2
    assert bench("ZRANGE t 0 -1") == [b"Catania", b"Palermo"]
    bench.audit()


def test_own_functions_agree_with_the_c_library():
    rng = Random(0)
    shares = [0.0, 0.5, 1.0, 1e-300, *(rng.random() ** rng.choice((1, 9)) for _ in range(500))]
    for share in shares:
        angle = rng.choice((math.pi, -math.pi, math.pi / 2)) * share
        for name, argument in (("sin", angle), ("cos", angle), ("asin", share)):
            expected = getattr(math, name)(argument)
            assert abs(getattr(trigonometry, name)(argument) - expected) <= 2 * math.ulp(expected)


def test_stored_distances_are_the_same_on_every_machine():
    """A change of this digest needs a new level."""
    bench = RedisBench()
    fill(bench, [(at * 37 % 359 - 179.25, at * 53 % 169 - 84.5) for at in range(300)])
    assert bench("GEORADIUS g 12.5 -33.25 30000 km STOREDIST t") == 300
    digest = sha256(b" ".join(bench("ZRANGE t 0 -1 WITHSCORES"))).hexdigest()
    assert digest[:16] == "7b00ad985ebfcd98"
