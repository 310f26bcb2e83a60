"""Sorted sets beside a sorted list: the index of ranks, its cost, trims, and ranges of members."""

from random import Random

import pytest

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.zsets import index as zset_index
from cluster.primitives.redis.zsets import index_backfill as zset_sweep
from cluster.primitives.redis.zsets import lex as zset_lex
from cluster.primitives.redis.zsets import ranges as zset_ranges
from cluster.primitives.redis.zsets import writes as zset_writes
from cluster.state.store import Table
from tests.support.builds import interpreted_only
from tests.unit.state.export_kit import bring_back, numbered, rows_of
from tests.unit.state.helpers import Bench
from tests.unit.state.redis_bench import (
    RedisBench,
    in_round,
    multi,
    redis,
    zadd,
)
from tests.unit.state.zset_kit import nodes_of, read

LONG = [b"k" * size for size in (399, 400, 401)]
CALL = "return redis.call(unpack(ARGV))"


def old_bench():
    return RedisBench(level=LARGE_REDIS - 1)


@pytest.fixture
def tiny(monkeypatch):
    """Gives a set of 100 members an index of about four levels."""
    sizes = {"UNINDEXED_MAX": 8, "INDEXED_MIN": 5, "LEAF_MIN": 2, "LEAF_MAX": 4}
    for name, size in {**sizes, "CHILDREN_MIN": 2, "CHILDREN_MAX": 4}.items():
        monkeypatch.setattr(zset_index, name, size)
    monkeypatch.setattr(zset_ranges, "_NEAR", 1)
    monkeypatch.setattr(zset_lex, "_WALKED_MAX", 8)
    monkeypatch.setattr(zset_writes, "TRIM_MAX", 6)
    monkeypatch.setattr(zset_sweep, "ROWS_PER_ENTRY", 6)


class Model:
    """The key `z`. With `rising`, the score of a member follows from its place among all."""

    def __init__(self, rng, *, rising):
        self.rng, self.scores = rng, {}
        names = [b"%d" % number for number in range(220)]
        names += [b"", b"\x00", b"\xff" * 9, *LONG, *[LONG[1] + name for name in names[:25]]]
        self.names, self.rising = sorted(names), rising
        self.spread = rng.choice((1, 3, 40, 300))

    def members(self, keeps=lambda score, member: True):
        pairs = sorted((score, member) for member, score in self.scores.items())
        return [member for score, member in pairs if keeps(score, member)]

    def score(self):
        return self.rng.randrange(self.spread) - self.spread // 2

    def add(self, count):
        words = ["ZADD", "z"]
        for name in self.rng.choices(self.names, k=count):
            rising = self.names.index(name) * self.spread // len(self.names) - self.spread // 2
            self.scores[name] = rising if self.rising else self.score()
            words += [self.scores[name], name]
        return words

    def range(self, kinds=("RANK", "SCORE", "LEX")):
        """Its kind, its bounds, and its members."""
        rng, kind = self.rng, self.rng.choice(kinds if self.rising else kinds[:-1])
        if kind == "RANK":
            first = rng.randint(0, len(self.scores))
            last = first + rng.choice((0, 3, 30, 300))
            return kind, first, last, self.members()[first : last + 1]
        if kind == "SCORE":
            low, high = self.score(), self.score()
            return kind, low, f"({high}", self.members(lambda score, _: low <= score < high)
        low, high = rng.choice(self.names), rng.choice(self.names)
        return kind, b"(" + low, b"[" + high, self.members(lambda _, name: low < name <= high)

    def change(self):
        rng, members = self.rng, self.members()
        choice, count = rng.random(), rng.choice((1, 1, 1, 2, 9, 60))
        if choice < 0.55:
            return self.add(count)
        if choice < 0.7:
            gone = rng.choices(self.names, k=count)
            words = ["ZREM", "z", *gone]
        elif choice < 0.85:
            ends = (members[:count], "ZPOPMIN"), (members[-count:], "ZPOPMAX")
            gone, name = rng.choice(ends)
            words = [name, "z", count]
        else:
            kind, low, high, gone = self.range()
            words = [f"ZREMRANGEBY{kind}", "z", low, high]
        for member in gone:
            self.scores.pop(member, None)
        return words

    def questions(self):
        rng, members = self.rng, self.members()
        for rank in rng.sample(range(len(members)), min(2, len(members))):
            yield ["ZRANK", "z", members[rank]], rank
            yield ["ZREVRANK", "z", members[rank]], len(members) - 1 - rank
            yield ["ZREVRANGE", "z", rank, rank + 2], members[::-1][rank : rank + 3]
        _, first, last, found = self.range(("RANK", "RANK"))
        yield ["ZRANGE", "z", first, last], found
        kind, low, high, found = self.range(("SCORE", "LEX"))
        yield ["ZCOUNT" if kind == "SCORE" else "ZLEXCOUNT", "z", low, high], len(found)
        offset, count = rng.randint(0, len(found) + 1), rng.choice((-1, 0, 1, 5))
        part, limit = slice(offset, None if count < 0 else offset + count), ["LIMIT", offset, count]
        yield [f"ZRANGEBY{kind}", "z", low, high, *limit], found[part]
        yield [f"ZREVRANGEBY{kind}", "z", high, low, *limit], found[::-1][part]


def apply_somehow(bench, rng, words):
    way = rng.randrange(12)
    if way == 0:
        in_round(bench, ["EVAL", CALL, 0, *words])
    elif way == 1:
        bench.one(multi("RENAME z y", "RENAME y z", words))
    elif way == 2:
        bench.one(redis(words, "COPY z y", "RENAME y z"))
    else:
        bench(words)
    if way == 3:
        rng.choice((bench.restart, bench.crash))()


@interpreted_only("it lowers the sizes of the index")
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize(
    "seeds", [range(8), pytest.param(range(8, 200), marks=pytest.mark.long)], ids=("few", "many")
)
@pytest.mark.extended
def test_a_set_behaves_as_a_sorted_list(seeds):
    heights = set()
    for seed in seeds:
        rng = Random(seed)
        model, bench = Model(rng, rising=seed % 2), old_bench() if seed % 3 else RedisBench()
        bench.one(redis("HSET h a 1", "RPUSH l a", model.add(200), "PEXPIRE z 900000"))
        bench.rise()
        for _ in range(70):
            apply_somehow(bench, rng, model.change())
            heights |= {key[9] for key in nodes_of(bench) if key[9:]}
            assert read(bench, "ZRANGE z 0 -1")[0] == model.members(), seed
            for words, expected in model.questions():
                assert read(bench, words)[0] == expected, (seed, words)
        bench.audit()
        replayed = Bench()
        replayed.replica.apply(bench.log, len(bench.log))
        assert replayed.replica.digest() == bench.replica.digest()
    assert max(heights) >= 3


@interpreted_only("it counts the rows of a transaction")
@pytest.mark.parametrize("begin", [RedisBench, old_bench])
def test_the_rows_read_do_not_grow_with_the_set(begin):
    bench, count = begin(), 12_000
    bench(["ZADD", "z", *[word for n in range(count) for word in (n // 3, b"%05d" % n)]])
    if begin is old_bench:
        watched = bench("WATCH z")
        assert not nodes_of(bench)
        bench.rise()
        bench.run()
        assert 0 < len(nodes_of(bench)) < 3, "an entry indexes only a part"
        assert read(bench, "ZRANK z 06000")[0] == 6000
        bench.audit()
        assert bench("WATCH z") == watched
    assert len(nodes_of(bench)) > 3
    for command, expected in (
        ("ZRANK z 06000", 6000),
        ("ZREVRANK z 06000", 5999),
        ("ZCOUNT z 1000 (3000", 6000),
        ("ZLEXCOUNT z [03000 (09000", 6000),
        ("ZRANGE z 6000 6001", [b"06000", b"06001"]),
        ("ZRANGE z 1000 inf BYSCORE LIMIT 3000 1", [b"06000"]),
        ("ZREVRANGEBYLEX z + - LIMIT 5999 1", [b"06000"]),
    ):
        reply, rows = read(bench, command)
        assert (reply, rows < 300) == (expected, True), (command, rows)
    assert read(bench, "ZRANDMEMBER z 5")[1] < 30
    context = bench.replica._machine.context
    assert bench("ZREMRANGEBYRANK z 6000 6001") == 2
    assert context.redis_work < 300


def test_only_a_large_set_has_an_index():
    bench = RedisBench()
    bench(zadd("z", 512))
    assert not nodes_of(bench)
    bench("ZADD z -1 more")
    assert nodes_of(bench)
    bench("ZPOPMIN z 257")
    assert nodes_of(bench)
    bench("ZPOPMAX z")
    assert not nodes_of(bench)


def test_the_sweep_passes_garbage_and_finds_copies():
    bench = old_bench()
    bench.one(redis(zadd("gone", 3000)))
    bench.one(redis(zadd("z", 3000)))
    in_round(bench, ["SCRIPT", "LOAD", "return 1"])
    bench.rise()
    bench.run()
    bench.one(redis("DEL gone"))
    bench.one(redis("COPY z copy", "RENAME z a"))
    bench.crash()
    bench.audit()
    assert nodes_of(bench, b"a")
    assert nodes_of(bench, b"copy")


def test_an_imported_set_gets_its_index():
    source, target = old_bench(), RedisBench()
    source(zadd("z", 700))
    target.one(bring_back(numbered(rows_of(source))))
    assert nodes_of(target)
    assert rows_of(target) == rows_of(source)


@pytest.mark.parametrize("trim", ["RANK z 2 -3", "SCORE z (1 4997", "LEX z (0001 [4997"])
def test_a_trim_that_keeps_little_leaves_the_rest_as_garbage(trim):
    bench, step = RedisBench(), 0 if trim.startswith("LEX") else 1
    bench(["ZADD", "z", *[word for n in range(5000) for word in (step * n, b"%04d" % n)]])
    bench("PEXPIRE z 5000")
    watched = [(b"z", bench("WATCH z")[0])]
    assert bench(f"ZREMRANGEBY{trim}") == 4996
    assert bench.rows(Table.GARBAGE)
    assert (bench("ZRANGE z 0 -1"), bench("PTTL z")) == ([b"0000", b"0001", b"4998", b"4999"], 5000)
    assert bench.one(multi("DEL z", watched=watched))[0] != 0
    bench.audit()


@pytest.mark.parametrize("count", [6, 100, 600])
def test_no_member_outside_a_range_is_returned_or_removed(count):
    bench, rng = RedisBench(), Random(count)
    names = [b"%03d" % number for number in range(count)]
    removed = 0
    for _ in range(12):
        bench(["ZADD", "z", *[word for name in names for word in (rng.randrange(4), name)]])
        low, high = sorted(rng.sample(names, 2))
        inside = {name for name in names if low <= name < high}
        assert set(bench(["ZREVRANGEBYLEX", "z", b"(" + high, b"[" + low])) <= inside
        found = bench(["ZRANGEBYLEX", "z", b"[" + low, b"(" + high])
        assert set(found) <= inside
        assert bench(["ZREMRANGEBYLEX", "z", b"[" + low, b"(" + high]) == len(found)
        assert set(bench("ZRANGE z 0 -1")) == set(names) - set(found)
        removed += len(found)
    assert removed


@pytest.mark.parametrize(("begin", "left"), [(old_bench, [b"ann"]), (RedisBench, [b"ann", b"bob"])])
def test_entries_of_lower_levels_take_all_scores_for_equal(begin, left):
    bench = begin()
    bench("ZADD z 1 ann 2 bob 3 cy 4 dee")
    bench("ZREMRANGEBYLEX z [cy +")
    assert bench("ZRANGE z 0 -1") == left


@pytest.mark.parametrize("name", ["ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE"])
def test_commands_that_store_refuse_withscores(name):
    bench = RedisBench()
    bench("ZADD source 1 a")
    assert "ERR syntax error" in str(bench(f"{name} target 1 source WITHSCORES"))
    assert bench("EXISTS target") == 0
