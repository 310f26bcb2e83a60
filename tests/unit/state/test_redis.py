"""What Redis commands do to the state. `tests/resp` compares their replies with those of Redis."""

from random import Random

import pytest

from cluster.levels import COUNTERS, LARGE_REDIS, RUNS
from cluster.partition.replica import Replica
from cluster.primitives.kv.commands import IS_COLLECTION, kv_get, kv_history
from cluster.primitives.redis.running import ENTRY_WORK_MAX
from cluster.primitives.table import new_machine
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.state.packing import pack
from cluster.state.store import Table
from flo.wire.messages.redis import ATOMIC
from flo.wire.status import Reason
from tests.support.memory_store import MemoryStore
from tests.unit.state import helpers as kv
from tests.unit.state.redis_bench import DATABASE, RedisBench, multi, native, redis, zadd

MIB = b"x" * (1 << 20)


@pytest.fixture
def bench():
    return RedisBench()


def found(bench, key):
    with bench.read() as txn:
        return kv_get(txn, bench.replica.stamp_ms, DATABASE, b"{.}" + key)


def history(bench, key):
    with bench.read() as txn:
        versions = kv_history(txn, DATABASE, b"{.}" + key, limit=99, max_bytes=1 << 20)
    return [each.value for each in versions]


@pytest.mark.parametrize("founds", [True, False])
def test_a_string_is_an_ordinary_key_without_history(founds):
    bench = RedisBench(founds=founds)
    bench.run(native(kv.put(b"k", b"1")), native(kv.put(b"k", b"2")))
    assert bench("INCR k") == 3
    assert history(bench, b"k") == [b"3"]
    assert not bench.rows(Table.HISTORY)
    bench.run(native(kv.put(b"k", b"4")), native(kv.put(b"k", b"5")))
    assert history(bench, b"k") == [b"5", b"4"]


def test_other_namespaces_keep_their_history(bench):
    bench.one(redis("SET k 1", "SET k 2", flags=0, namespace=b"default"))
    assert [each.value for each in bench.history(b"k")] == [b"2", b"1"]


def test_each_kind_of_client_is_refused_the_others_types(bench):
    bench("ZADD z 1 a")
    changes = kv.put(b"z", b""), kv.incr(b"z"), kv.json_set(b"z", b"$", b"1"), kv.json_delete(b"z")
    assert set(bench.run(*map(native, changes))) == {IS_COLLECTION}
    bench.one(native(kv.incr(b"n", int.from_bytes(b"12345678", "little"))))
    assert "not an integer" in bench("INCR n").message


def test_both_kinds_of_client_add_to_decimal_text():
    bench = RedisBench(level=COUNTERS - 1)
    bench("INCR n")
    assert bench.one(native(kv.incr(b"n"))) == (Reason.WRONG_TYPE,)
    bench.rise(COUNTERS)
    bench.one(native(kv.incr(b"n", 5)))
    assert bench("INCR n") == 7


def test_keys_from_a_lower_level_are_counted():
    bench = kv.Bench()
    bench.rise(RUNS)
    bench.run(native(kv.put(b"a", b"")), native(kv.put(b"b", b"")))
    bench.rise()
    assert bench.one(redis("DBSIZE", "DEL a", "DBSIZE"))[2] == (b":2\r\n", b":1\r\n", b":1\r\n")


def test_a_flush_hides_all_keys_at_once_and_deletes_them_later(bench):
    bench(["MSET", *(word for number in range(3000) for word in (f"k{number}", "old"))])
    bench(zadd("z", 1000))
    bench.one(multi("SET x before", "FLUSHDB", "SET k998 after"))
    bench.restart()
    assert len(bench.rows(Table.KV)) > 2000
    assert found(bench, b"k999") is None
    assert (bench("KEYS *"), bench("DBSIZE"), bench("ZADD z 0 m0")) == ([b"k998"], 1, 1)
    bench.audit()
    assert len(bench.rows(Table.KV)) == 2


@pytest.mark.parametrize(
    ("meanwhile", "aborts"),
    [
        (["SET k 1", "DEL k"], True),
        (["ZADD k 1 a", "ZPOPMIN k"], True),
        (["SET k 1 PX 1"], True),
        (["SET k 1", "FLUSHDB"], True),
        (["DEL k", "FLUSHDB"], False),
        (["SET other 1", "DEL other"], False),
    ],
)
@pytest.mark.parametrize("others", [0, 500])
def test_watching_a_missing_key(bench, meanwhile, aborts, others):
    bench.one(redis("SET k earlier", "DEL k"))
    (watched,) = bench("WATCH k")
    bench.one(redis(*meanwhile))
    if others:
        bench.one(
            redis(*(each for n in range(others) for each in (f"SET {n} 1", f"DEL {n}"))), at_ms=5
        )
    result = bench.one(multi("SET k mine", watched=[(b"k", watched)]), at_ms=5)
    assert result[0] == (Reason.CAS_MISMATCH if aborts else 0)


def test_a_trace_that_was_dropped_still_aborts(bench):
    spread = {"namespace": b"default", "flags": 0}
    (watched,) = bench("WATCH k", **spread)
    bench.one(redis("SET k 1", "DEL k", **spread))
    bench(["MSET", *(word for number in range(20_000) for word in (number, ""))])
    bench(["DEL", *range(20_000)])
    late = redis("SET k 2", namespace=b"default", flags=ATOMIC, watched=[(b"k", watched)])
    assert bench.one(late)[0] == Reason.CAS_MISMATCH


@pytest.mark.parametrize(
    "excess",
    [["GET big"] * 9, [f"COPY big {number}" for number in range(40)], ["ZRANGE z 0 -1"] * 101],
    ids=["reply", "bytes", "elements"],
)
@pytest.mark.usefixtures("small_limits")
def test_a_transaction_beyond_a_limit_changes_nothing(bench, excess):
    bench.one(redis(["SET", "big", MIB], zadd("z", 1000), "ZADD y 1 a"))
    before = [bench.rows(table) for table in (Table.KV, Table.ELEMENTS)]
    assert bench.one(multi("SET k 1 EX 9", "DEL y", *excess))[0] == Reason.TXN_TOO_LARGE
    bench.audit()
    assert [bench.rows(table) for table in (Table.KV, Table.ELEMENTS)] == before


@pytest.mark.extended
def test_below_level_19_a_large_set_is_read_from_its_nearer_end():
    bench = RedisBench(level=LARGE_REDIS - 1)
    assert "too many elements" in bench(zadd("z", 100_001)).message
    assert bench(zadd("z", 100_000)) + bench("ZADD z inf y inf z") == 100_002
    assert bench("ZRANK z z") == 100_001
    assert bench("ZRANGE z -2 -1") == [b"y", b"z"]
    assert bench("ZCOUNT z 1 inf") == 100_001
    for command in ("ZREMRANGEBYSCORE z -inf inf", "COPY z copy"):
        assert "too many elements" in bench(command).message
    assert (bench("RENAME z y"), bench("ZCARD y"), bench("DBSIZE")) == (b"OK", 100_002, 1)


def test_a_pipeline_and_an_entry_put_off_what_exceeds_their_share(bench):
    bench(["SET", "big", MIB])
    assert len(bench.one(redis("INCR n", "GET big", "INCR n"))[2]) == 2
    results = bench.run(redis(zadd("z", ENTRY_WORK_MAX)), redis("INCR n"), multi("INCR n"))
    assert [len(each[2]) for each in results] == [1, 0, 0]
    assert bench("GET n") == b"1"


def test_kept_replies_are_limited_in_bytes(bench):
    bench(["SET", "big", bytes(1 << 19)])
    session = bench.one(kv.open_session(1))[1]
    asked = [kv.within(kv.Triple(session, n, 1), redis("GETEX big")) for n in range(1, 34)]
    assert [each[0] for each in bench.run(*asked)] == [0] * 32 + [Reason.TOO_MANY_PROPOSALS]


@pytest.mark.parametrize(
    "packed",
    [
        b"",
        b"\xc1",
        b"\x91" * 5000,
        b"\x81\x80\x01",
        b"\xd4\xff\x00",
        *map(pack, ([], [[]], [["GET"]])),
    ],
    ids=lambda packed: packed[:8].hex(),
)
def test_bytes_that_are_no_commands_are_refused(bench, packed):
    command = redis("GET k")
    assert bench.one((*command[:6], packed, *command[7:]))[0] == Reason.MALFORMED


def _any_command(rng):
    def of_redis():
        a, b, n = rng.choice(names), rng.choice(names), rng.randint(1, 4)
        texts = (
            f"SET {a} 1;SET {a} 2 PX {n};INCR {a};DEL {a};PEXPIRE {a} {n};PERSIST {a};"
            f"COPY {a} {b} REPLACE;ZADD {a} {n} {b};ZADD {a} 0 x 1 y;ZPOPMAX {a};ZRANDMEMBER {a};"
            f"ZRANGESTORE {a} {b} 0 1;RANDOMKEY;RENAME {a} {b}"
        )
        return "FLUSHDB" if rng.random() < 0.02 else rng.choice(texts.split(";"))

    def of_flo():
        key, ms = rng.choice(names).encode(), rng.randrange(3)
        put = kv.put(key, b"v" * rng.choice((1, 2000)), ttl_ms=ms)
        return native(rng.choice((put, put, kv.delete(key), kv.incr(key), kv.expire(key, ms))))

    names = ["a", "b", "long" * 130]
    several = range(rng.randint(1, 3))
    commit = tuple((each[0], *each[4:]) for each in (of_flo() for _ in several))
    choices = redis(of_redis()), multi(*(of_redis() for _ in several)), of_flo()
    return rng.choice((*choices, (TXN_COMMIT, 0, 0, 0, 0, commit)))


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.extended(after=2)
def test_both_kinds_of_clients_leave_rows_that_agree_on_every_replica(seed):
    rng, bench = Random(seed), RedisBench(founds=seed % 2 == 0)
    for at_ms in range(200):
        bench.run(*(_any_command(rng) for _ in range(rng.randint(1, 4))), at_ms=at_ms)
        for key in (b"a", b"b"):
            history(bench, key)  # Raises if a version is missing.
        rng.choice((bench.audit, bench.audit, bench.restart, bench.crash))()
    other = Replica(MemoryStore(), new_machine())
    assert other.apply(bench.log, len(bench.log)) == bench.results
    with other.view() as (txn, _):
        assert all(list(txn.scan(table, b"")) == bench.rows(table) for table in Table)


def test_the_same_options_of_set_count_from_each_command(bench):
    bench("SET k v PX 1599")
    bench("SET k v PX 1599", at_ms=500)
    assert bench("PTTL k", at_ms=600) == 1499


def test_a_pipeline_that_deletes_an_expired_key_ends_where_earlier_releases_end_it():
    bench = RedisBench(level=19)
    # One entry purges only some expired keys, so the record of `k` is still there.
    bench.one(redis(*[f"SET {number} v PX 5" for number in range(200)]))
    bench(["SET", "k", MIB, "PX", 6])
    assert bench.one(redis(*["DEL k"] * 40), at_ms=10)[2] == (b":0\r\n",) * 8
