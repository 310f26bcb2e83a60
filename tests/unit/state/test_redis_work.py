"""Work that Redis commands share, and that sharing it changes nothing."""

from hashlib import sha1
from random import Random

import pytest

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.kv.traces import DeletedKeyMarkerBuffer
from cluster.primitives.redis import waits
from cluster.primitives.table import READS
from cluster.primitives.view import ReadView
from cluster.state.overlay import Overlay
from cluster.state.packing import pack
from cluster.state.store import Table
from flo.wire.messages.redis import REDIS_READ, TAGGED
from flo.wire.resp import decode_reply
from tests.support.builds import interpreted_only
from tests.unit.state.redis_bench import (
    DATABASE,
    PREFIX,
    RedisBench,
    in_round,
    multi,
    redis,
    words_of,
)


def keys_passed_to(monkeypatch, method):
    keys, real = [], getattr(Overlay, method)

    def note(self, table, key, *value):
        keys.append(key)
        return real(self, table, key, *value)

    monkeypatch.setattr(Overlay, method, note)
    return keys


def replies_of(result):
    return [decode_reply(each) for each in result[2]]


@interpreted_only("it counts calls of the overlay")
def test_a_run_of_commands_reads_and_writes_a_head_once(monkeypatch):
    bench = RedisBench()
    bench("ZADD scores 0 first")
    read, written = keys_passed_to(monkeypatch, "get"), keys_passed_to(monkeypatch, "put")
    bench.one(redis(*[f"ZADD scores {n} m{n}" for n in range(20)]))
    assert (read.count(PREFIX + b"scores"), written.count(PREFIX + b"scores")) == (1, 1)
    assert not [key for key in read if key.startswith(b"flush")]


@interpreted_only("it counts calls of the overlay")
def test_keys_that_come_and_go_share_the_writes_of_counts_and_traces(monkeypatch):
    bench = RedisBench()
    written = keys_passed_to(monkeypatch, "put")
    bench.run(*[redis(each) for each in ["LPUSH jobs a", "RPOP jobs"] * 20])
    bench.replica.digest()
    assert [key[:5] for key in written if key.startswith((b"trace", b"database"))] == [
        b"datab",
        b"trace",
    ]


def test_a_pipeline_does_what_its_commands_do_alone():
    forms = ["LPUSH {} a", "RPOP {}", "ZADD {} 1 a", "ZINCRBY {} 1 a", "PEXPIRE {} 900", "DEL {}"]
    forms += ["LTRIM {} 0 0", "RENAME {} one", "DBSIZE", "KEYS *", "SORT {} ALPHA STORE two"]
    rng, commands = Random(0), []
    for _ in range(200):
        commands += [rng.choice(forms).format(rng.choice(("one", "two")))] * rng.randint(1, 3)
    together, alone, expected = RedisBench(), RedisBench(), []
    for command in commands:
        expected += alone.one(redis(command))[2]
        alone.replica.digest()
    assert list(together.one(redis(*commands))[2]) == expected
    for table in (Table.KV, Table.EXPIRY):
        assert together.rows(table) == alone.rows(table)
    traces = [
        [row for row in each.rows(Table.META) if b"trace" in row[0]] for each in (together, alone)
    ]
    assert traces[0] == traces[1] != []
    together.audit()


@pytest.mark.usefixtures("small_limits")
def test_an_undone_transaction_leaves_the_counts_of_the_commands_around_it():
    bench = RedisBench()
    too_much = multi("SET b 1", "DEL a", ["EXISTS", *["k"] * 100_000])
    assert bench.run(redis("SET a 1"), too_much)[1][0] != 0
    assert replies_of(bench.one(redis("SET c 1", "DBSIZE")))[1] == 2
    bench.audit()


def test_traces_do_not_depend_on_when_they_are_written():
    bench, rng = RedisBench(), Random(0)
    keys = [b"%d" % number for number in range(12_000)]
    crowded = [key for key in keys if digest_of(key)[-1] == 0 and digest_of(key)[-2] & 3 < 2]
    assert len(crowded) > 18, "rows must overflow"
    with bench.read() as txn:
        once, often, held, single = (
            Overlay(txn),
            Overlay(txn),
            DeletedKeyMarkerBuffer(),
            DeletedKeyMarkerBuffer(),
        )
        for version in range(1, 500):
            key = rng.choice(crowded[: rng.choice((1, 99))])
            held.leave(key, version)
            single.leave(key, version)
            single.flush(often)
        held.flush(once)
        assert list(once.scan(Table.META, b"")) == list(often.scan(Table.META, b""))


def test_flushed_keys_stay_hidden_from_pipelines_and_scripts_until_they_are_swept():
    bench = RedisBench()
    bench(["MSET", *[word for n in range(3000) for word in (f"k{n}", 1)], "z", 1])
    assert replies_of(bench.one(redis("GET z", "FLUSHDB", "GET z")))[::2] == [b"1", None]
    assert in_round(bench, ["EVAL", "return redis.call('exists', 'z')", 0]) == [0]
    assert bench("EXISTS z") == 0
    with bench.read() as txn:
        assert keyspace.get(txn, PREFIX + b"z").flushed
        view = ReadView(txn, 0, None, recent=bench.replica.recent)
        read = READS[REDIS_READ].run(view, (DATABASE, TAGGED, pack([words_of("GET z")] * 2)))
    assert replies_of(read) == [None, None]


def test_a_flush_of_scripts_reaches_the_rest_of_its_request():
    call = ["EVALSHA", sha1(b"return 1").hexdigest(), 0]
    replies = in_round(RedisBench(), ["SCRIPT", "LOAD", "return 1"], call, "SCRIPT FLUSH", call)
    assert replies[1] == 1
    assert replies[3].message.startswith("NOSCRIPT")


def test_a_short_blocking_request_is_parsed_once_while_there_is_room():
    def parsed(key, namespace=DATABASE):
        return waits.blocking_of(namespace, TAGGED, pack([[b"BRPOP", key, b"0"]]))

    first = parsed(b"jobs")
    assert parsed(b"jobs") is first
    assert parsed(b"jobs", b"redis1").topics() != first.topics()
    assert parsed(b"k" * 1000) is not parsed(b"k" * 1000)
    for number in range(waits.KNOWN_MAX):
        parsed(b"%d" % number)
    assert parsed(b"jobs") is not first
