"""Hashes, sets, their algebra and SORT: what a comparison with Redis cannot show."""

from collections import Counter
from itertools import combinations
from random import Random

import pytest

from cluster.levels import SCRIPTS
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.limits import SMALL
from cluster.primitives.redis.running import run
from cluster.state.store import Table
from flo.wire.messages.redis import TAGGED
from flo.wire.resp import decode_reply
from tests.unit.state.helpers import Bench
from tests.unit.state.redis_bench import DATABASE, RedisBench, redis, words_of

MIB = b"x" * (1 << 20)


@pytest.fixture
def bench():
    return RedisBench()


def names(count):
    return [b"m%d" % number for number in range(count)]


def fill(bench, count):
    """A set `s`, and a hash `h` whose values are its fields in upper case."""
    assert bench(["SADD", "s", *names(count)]) == count
    pairs = [word for name in names(count) for word in (name, name.upper())]
    assert bench(["HSET", "h", *pairs]) == count


def bytes_read(bench, command):
    with bench.read() as txn:
        db = Database(txn, DATABASE, TAGGED, 0, 0)
        assert not run(db, tuple(words_of(command))).startswith(b"-")
    return db.nbytes


@pytest.mark.parametrize("size", [1, 3, 20, 150, 1000])
def test_draws_come_from_the_data(bench, size):
    fill(bench, size)
    for count in (1, 2, 9, size // 2, size - 1, size, size + 1, -1, -3 * size):
        drawn = bench(f"SRANDMEMBER s {count}")
        pairs = bench(f"HRANDFIELD h {count} WITHVALUES")
        assert [field.upper() for field in pairs[::2]] == pairs[1::2]
        for each in (drawn, pairs[::2]):
            assert set(each) <= set(names(size))
            assert len(each) == abs(min(count, size))
            assert count < 0 or len(set(each)) == len(each)


def test_draws_are_about_fair(bench):
    fill(bench, 60)
    pairs = [frozenset(bench("SRANDMEMBER s 2")) for _ in range(1500)]
    times = Counter(member for pair in pairs for member in pair)
    assert len(times) == 60
    assert 15 < min(times.values()) < max(times.values()) < 110
    assert len(set(pairs)) > len(list(combinations(times, 2))) * 0.45


def test_pops_take_each_member_once_and_the_same_on_every_replica():
    def pops(bench):
        fill(bench, 300)
        taken = [bench("SPOP s") for _ in range(40)]
        while more := bench("SPOP s 23"):
            taken += more
        assert bench("EXISTS s") == 0
        bench.audit()
        return taken

    taken = pops(RedisBench())
    assert sorted(taken) == sorted(names(300))
    assert taken == pops(RedisBench())


@pytest.mark.parametrize("name", ["SSCAN s", "HSCAN h"])
def test_a_scan_meets_what_stays_exactly_once(bench, name):
    fill(bench, 600)
    found, cursor, leaving = [], b"", names(600)[300:]
    while cursor != b"0":
        cursor, page = bench([*name.split(), cursor or 0, "COUNT", 7])
        page = page[:: 2 if name == "HSCAN h" else 1]
        assert len(page) <= 7
        assert int(cursor) < 2**53
        found += page
        gone, new = leaving.pop(), b"new%d" % len(leaving)
        bench.run(redis(["SREM", "s", gone], ["HDEL", "h", gone]))
        bench.run(redis(["SADD", "s", new], ["HSET", "h", new, 1, "m0", new]))
    assert len(found) == len(set(found))
    assert set(names(300)) <= set(found)


def test_work_follows_what_a_command_touches(bench):
    fill(bench, 5000)
    bench("SADD small m1 m2 other")
    for command in (
        "SRANDMEMBER s",
        "HRANDFIELD h -5",
        "HMGET h m1 m2",
        "SSCAN s 0",
        "SINTER s small",
        "SDIFF small s",
        "ZINTER 2 s small",
        "SINTERCARD 2 s s LIMIT 3",
    ):
        assert bytes_read(bench, command) < bytes_read(bench, "SMEMBERS s") / 20, command


@pytest.mark.usefixtures("small_limits")
@pytest.mark.extended
def test_a_command_beyond_a_limit_changes_nothing(bench):
    fill(bench, 1000)
    for number in range(9):
        bench.run(redis(["HSET", "big", number, MIB], ["SADD", "long", MIB[number:]]))
    bench("SET target kept")
    before = bench.rows(Table.ELEMENTS)
    many = ["s"] * (SMALL.elements // 1000 + 1)
    for command, expected in (
        (["SUNIONSTORE", "target", *many], "too many elements"),
        (["ZINTERSTORE", "target", len(many), *many], "too many elements"),
        (["SADD", "s", *names(SMALL.elements + 1)], "too many elements"),
        (["HDEL", "h", *names(SMALL.elements + 1)], "too many elements"),
        (f"SRANDMEMBER s {-SMALL.elements - 1}", "too many elements"),
        (["HDEL", "big", 1, *[0] * 300], "too much data"),
        (["HSET", "h", "a", 1, "b", MIB + b"x"], "value_bytes_max"),
        ("SPOP long 9", "the reply has more"),
        ("HGETALL big", "the reply has more"),
        ("HRANDFIELD big -50000 WITHVALUES", "the reply has more"),
        (["HMGET", "big", *[0] * 9], "the reply has more"),
        ("SORT long ALPHA", "the reply has more"),
        ("SORT s STORE target", "can't be converted"),
    ):
        assert expected in bench(command).message, command[:2]
    assert bench.rows(Table.ELEMENTS) == before
    assert bench("GET target") == b"kept"
    assert len(bench("HKEYS big")) == 9


def test_a_partition_below_their_level_does_not_run_them():
    bench = Bench()
    bench.rise(SCRIPTS - 1)
    commands = ("HSET h a 1", "SADD s a", "ZUNIONSTORE z 1 s", "SORT s")
    replies = bench.one(redis(*commands))[2]
    assert ["finish the upgrade" in decode_reply(each).message for each in replies] == [True] * 4


def test_commands_on_keys_know_each_kind(bench):
    fill(bench, 700)  # Among so many, digests begin with every byte.
    bench.run(redis("RPUSH l a b", "ZADD z 1 a"))
    for key, kind, encoding, read in (
        ("h", "hash", b"hashtable", "HGETALL {}"),
        ("s", "set", b"hashtable", "SMEMBERS {}"),
        ("l", "list", b"quicklist", "LRANGE {} 0 -1"),
        ("z", "zset", b"skiplist", "ZRANGE {} 0 -1"),
    ):
        content = bench(read.format(key))
        assert bench(f"SCAN 0 TYPE {kind}")[1] == [key.encode()]
        bench.run(redis(f"COPY {key} copy", f"DEL {key}", f"RENAME copy {key}"))
        assert bench(read.format(key)) == content
        assert bench(f"OBJECT ENCODING {key}") == encoding
        assert bench(f"MEMORY USAGE {key}") > len(b"".join(content))
    bench.audit()


@pytest.mark.parametrize("seed", range(3))
def test_rows_and_sizes_agree_after_any_changes(bench, seed):
    rng = Random(seed)
    forms = (
        "HSET K M M M M; HSETNX K M M; HDEL K M M; HINCRBY K M 70; SADD K M M M; SREM K M M;"
        " SPOP K 2; SMOVE K K M; SUNIONSTORE K K K; SDIFFSTORE K K K; ZUNIONSTORE K 2 K K;"
        " SORT K ALPHA STORE K; COPY K K REPLACE; RENAME K K; PEXPIRE K 5; DEL K; DEL K"
    )
    choices = {"K": "abcdef", "M": ["", "1", "22", "x" * 600, "y"]}
    for at_ms in range(500):
        form = rng.choice(forms.split(";")).split()
        bench([rng.choice(choices.get(each, [each])) for each in form], at_ms=at_ms)
        for kind, read, width in (("hash", "HGETALL", 2), ("set", "SMEMBERS", 1)):
            for key in bench(f"SCAN 0 TYPE {kind}")[1] if at_ms % 10 == 0 else ():
                content = bench([read, key])
                overhead = 57 + 80 * len(content) // width
                assert bench(["MEMORY", "USAGE", key]) == overhead + len(b"".join(content))
    bench.audit()
