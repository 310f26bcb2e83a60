"""What the random comparison leaves out of HyperLogLog and GEO: the values that they store."""

from random import Random

import pytest


@pytest.mark.parametrize("count", [0, 3, 300, 1600, 5000, 60_000])
def test_each_server_goes_on_with_a_hyperloglog_of_the_other(redis, flo, count):
    rng = Random(count)
    first, more = ([rng.randbytes(rng.randrange(30)) for _ in range(n)] for n in (count, 200))
    for client in (redis, flo):
        client.call("PFADD own", *first)
        client.call("PFMERGE merged own")
    assert flo.call("PFCOUNT own") == redis.call("PFCOUNT own")  # Redis now stores its count.
    for source, target in ((redis, flo), (flo, redis)):
        for key in ("own", "merged"):
            target.call(f"SET other-{key}", source.call(f"GET {key}").text)
    for key in ("other-own", "other-merged"):
        assert flo.call(f"PFCOUNT {key}") == redis.call(f"PFCOUNT {key}") == flo.call("PFCOUNT own")
        for elements in (first[:50], more[:1], more):
            assert flo.call(f"PFADD {key}", *elements) == redis.call(f"PFADD {key}", *elements)
            assert flo.call(f"PFCOUNT {key}") == redis.call(f"PFCOUNT {key}")


def test_long_elements_have_the_same_hash(redis, flo):
    elements = [Random(size).randbytes(size) for size in (16_383, 16_384, 16_392, 40_001)]
    for client in (redis, flo):
        client.call("PFADD p", *elements)
    assert flo.call("GET p") == redis.call("GET p")


def test_stored_distances_differ_at_most_in_their_last_digits(redis, flo):
    rng, words = Random(0), []
    for number in range(500):
        words += [b"%r" % each for each in (rng.uniform(-180, 180), rng.uniform(-85, 85), number)]
    distances = []
    for client in (redis, flo):
        client.call("GEOADD g", *words)
        assert client.call("GEORADIUSBYMEMBER g 0 30000 km STOREDIST t").text == b"500"
        distances.append([float(each) for each in client.call("ZRANGE t 0 -1 WITHSCORES").texts])
    assert distances[1] == pytest.approx(distances[0], rel=1e-13)
