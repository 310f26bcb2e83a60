"""SORT with the patterns of BY and GET."""

from random import Random

import pytest

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis import ordering
from cluster.primitives.redis.limits import LARGE
from flo.wire.resp import decode_reply
from tests.unit.state.helpers import NAMESPACE, Bench, put
from tests.unit.state.redis_bench import RedisBench, redis

SPREAD = {"flags": 0, "namespace": NAMESPACE}


def test_weights_and_values_come_from_strings_and_hashes():
    bench = RedisBench()
    bench.one(redis("RPUSH l a b c", "MSET wa 2 wb -1", "HSET ha f y", "HSET hb f x", "SET hc z"))
    assert bench("SORT l BY w*") == [b"b", b"c", b"a"]
    assert bench("SORT_RO l BY h*->f ALPHA GET # GET w* LIMIT 0 2") == [b"c", None, b"b", b"-1"]
    assert bench("SORT l BY nosort DESC GET h*->f GET h* STORE t") == 6
    assert bench("LRANGE t 0 -1") == [b"", b"z", b"x", b"", b"y", b""]
    assert "can't be converted" in bench("SORT l BY h*->f STORE t").message
    assert bench("LLEN t") == 6
    bench.audit()


@pytest.mark.parametrize("order", ["ASC", "DESC"])
def test_a_long_list_is_sorted_in_runs(monkeypatch, order):
    monkeypatch.setattr(ordering, "RUN_MAX", 7)
    bench, rng = RedisBench(), Random(0)
    weights = {b"%d" % each: rng.randrange(9) for each in rng.sample(range(100), 100)}
    bench(["RPUSH", "l", *weights])
    bench(["MSET", *(word for each, weight in weights.items() for word in (b"w" + each, weight))])
    back = order == "DESC"
    assert bench(f"SORT l BY w* ALPHA {order}") == sorted(weights, key=weights.get, reverse=back)
    by_number = sorted(weights, key=lambda each: (weights[each], each), reverse=back)
    assert bench(f"SORT l BY w* {order}") == by_number


def test_a_spread_namespace_needs_the_tag_of_the_sorted_key():
    bench = RedisBench()
    bench.one(redis("RPUSH {t}l 1", "SET {t}w1 x", **SPREAD))
    assert bench("SORT {t}l BY nosort GET # GET {t}w*", **SPREAD) == [b"1", b"x"]
    for command in (
        "{t}l BY w*",
        "{t}l GET {u}*",
        "{t}l GET *{t}",
        "{t}l GET {t*}",
        "a:b:l BY a:b:*",
    ):
        assert bench(f"SORT {command}", **SPREAD).message.startswith("CROSSSLOT"), command


def test_a_pattern_names_no_key_that_a_command_could_not():
    bench = RedisBench()
    bench.one(put(b"_sys:{t}1", b"hidden"))
    bench(["RPUSH", "{t}l", 1, b"\0", "x" * 5000], **SPREAD)
    assert bench("SORT {t}l BY nosort GET _sys:{t}*", **SPREAD) == [None] * 3


def test_values_count_for_the_limits(monkeypatch):
    bench = RedisBench()
    bench.one(redis(["RPUSH", "l", *[1] * 20], ["SET", "v1", "x" * 100]))
    monkeypatch.setattr(LARGE, "reply_bytes", 1000)
    assert "the reply has more" in bench("SORT l GET v*").message
    monkeypatch.setattr(LARGE, "elements", 30)
    assert "too many elements" in bench("SORT l GET # STORE t").message
    assert bench("EXISTS t") == 0


def test_an_entry_below_their_level_keeps_its_refusal():
    bench = Bench()
    bench.rise(LARGE_REDIS - 1)
    replies = bench.one(redis("RPUSH l 2 1", "SORT l", "SORT l BY w*", "SORT l GET # STORE t"))[2]
    _, plain, *refused = map(decode_reply, replies)
    assert plain == [b"1", b"2"]
    assert ["is not served by Flo" in each.message for each in refused] == [True, True]
