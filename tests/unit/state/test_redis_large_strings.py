"""Strings in chunks: what a small change costs, and what all other readers and writers see."""

import json
from random import Random

import pytest

from cluster.levels import CHUNKED_STRINGS
from cluster.primitives.kv import queries, watch
from cluster.primitives.kv.chunks import CHUNK_BYTES
from cluster.primitives.transfer.export import ExportScope, export_rows
from cluster.primitives.view import ReadView
from cluster.state.errors import CorruptState
from cluster.state.store import Table
from flo.wire.messages.redis import SCRIPTED, TAGGED
from flo.wire.resp import decode_reply
from flo.wire.status import Reason
from tests.unit.state import helpers
from tests.unit.state.redis_bench import DATABASE, RedisBench, in_round, multi, native, redis

SPREAD = {"flags": 0, "namespace": helpers.NAMESPACE}
DOCUMENT = json.dumps({"n": 1, "text": "x" * 70_000}).encode()


def query(bench, read, *args):
    with bench.replica.view() as (txn, stamp_ms):
        replica = bench.replica
        view = ReadView(txn, stamp_ms, None, 1 << 62, level=replica.level, recent=replica.recent)
        return read(view, (DATABASE, *args))


@pytest.mark.parametrize("where", [{}, SPREAD], ids=["numbered", "spread"])
@pytest.mark.parametrize(
    "command", ["SETBIT b 77777 1", "APPEND b x", "SETRANGE b 9 x", "BITFIELD b INCRBY u8 #9 1"]
)
def test_a_small_change_writes_one_chunk(command, where):
    bench = RedisBench()
    bench(["SET", "b", bytes(1_000_000)], **where)
    bench.restart()
    bench(command, **where)
    assert CHUNK_BYTES // 2 < bench.replica.unflushed_bytes < 2 * CHUNK_BYTES


def test_a_transaction_takes_thousands_of_small_commands():
    bench, places = RedisBench(), range(0, 8_000_000, 6400)
    bench(["SET", "b", bytes(1_000_000)])
    for command, reply in (
        ("SETBIT b {} 1", 0),
        ("GETBIT b {}", 1),
        ("STRLEN b", 1_000_000),
        ("GETRANGE b 0 0", b"\x80"),
    ):
        replies = bench.one(multi(*[command.format(each) for each in places]))[2]
        assert [decode_reply(each) for each in replies] == [reply] * len(places)


@pytest.mark.parametrize("seed", range(3))
def test_replies_are_those_of_whole_values_and_no_row_is_left_behind(seed):
    rng = Random(seed)
    old, new = (RedisBench(level=CHUNKED_STRINGS - 1) for _ in range(2))

    def command():
        key, other = rng.sample("ab", 2)
        at = max(0, CHUNK_BYTES * rng.randrange(11) + rng.randint(-2, 2))
        data = rng.randbytes(rng.choice((0, 3, 2000, 70_000, 90_000)))
        changes = [["SETRANGE", key, at, data], ["APPEND", key, data], ["SETBIT", key, 8 * at, 1]]
        others = [
            *(["SET", key, data], ["BITFIELD", key, "INCRBY", "i33", 8 * at, -1], ["DEL", key]),
            *(["RENAME", key, other], ["COPY", key, other, "REPLACE"], ["PEXPIRE", key, 3]),
            *(["GETRANGE", key, at, at + 9], ["BITOP", "NOT", key, other], ["GETEX", key, "PX", 2]),
        ]
        return rng.choice(changes * 2 + others)

    for now in range(80):
        if now == 10:
            assert not [row for _, row in new.rows(Table.ELEMENTS) if len(row) > CHUNK_BYTES]
            new.rise()
        commands, way = [command() for _ in range(3)], rng.choice((redis, multi, None))
        if way is None:
            script = ["EVAL", "return redis.pcall(unpack(ARGV))", 0, *commands[0]]
            assert repr(in_round(old, script)) == repr(in_round(new, script))
        else:
            assert old.one(way(*commands), at_ms=now) == new.one(way(*commands), at_ms=now)
        assert old("MGET a b") == new("MGET a b")
        new.audit()
    new.crash()
    new("FLUSHDB")
    new.audit()


def test_flos_own_reads_and_an_export_see_the_value():
    bench, key = RedisBench(), b"{.}b"
    bench(["SET", "b", DOCUMENT])
    assert bench.rows(Table.ELEMENTS)
    with bench.read() as txn:
        (row,), _ = export_rows(txn, 0, ExportScope(DATABASE, b""), (), max_bytes=1)
    values = [
        row[6],
        query(bench, queries.get, key)[2],
        query(bench, queries.wait_get, key, False, 0)[2],
        query(bench, queries.mget, [key], 1)[1][0][2],
        query(bench, queries.history, key, 9, 1)[1][0][2],
        query(bench, queries.scan, b"", b"", 9, 1, False)[1][0][1],
        query(bench, watch.watch, b"", False, 1 << 20, False, 0, 0, 0, b"")[4][0][2],
    ]
    assert [each == DOCUMENT for each in values] == [True] * 7
    assert query(bench, queries.read_json, key, b"$.n")[2] == b"1"


@pytest.mark.parametrize(
    ("command", "code", "fields"),
    [
        (helpers.put(b"b", b"{}"), 0, []),
        (helpers.json_set(b"b", b"$.z", b"1"), 0, ["n", "text", "z"]),
        (helpers.json_delete(b"b", b"$.text"), 0, ["n"]),
        (helpers.expire(b"b", 1000), 0, ["n", "text"]),
        (helpers.incr(b"b"), Reason.WRONG_TYPE, ["n", "text"]),
    ],
)
def test_flos_own_writes_take_it_for_a_string(command, code, fields):
    bench = RedisBench()
    bench(["SET", "b", DOCUMENT])
    assert bench.one(native(command))[0] == code
    assert list(json.loads(bench("GET b"))) == fields
    bench.audit()


def test_a_namespace_keeps_the_history_that_it_has_room_for():
    bench = RedisBench()
    bench.one(helpers.set_history(1 << 20))
    for command in ("SETRANGE b 99999 x", "APPEND b y"):
        bench(command, **SPREAD)
    assert [len(each.value) for each in bench.history(b"b")] == [100_001, 100_000]


def test_a_damaged_chunk_is_not_served():
    bench = RedisBench()
    bench(["SET", "b", DOCUMENT])
    key, row = bench.rows(Table.ELEMENTS)[3]
    with bench.damage() as txn:
        txn.put(Table.ELEMENTS, key, row[:-1] + b"y")
    bench.restart()
    with pytest.raises(CorruptState):
        query(bench, queries.get, b"{.}b")


@pytest.mark.parametrize(
    ("write", "read"),
    [
        (["SET", "b", DOCUMENT], "GET b"),
        (["SET", "b", DOCUMENT], "GETBIT b 1"),
        (["SET", "b", DOCUMENT], "SETRANGE b 0 x"),
        ("SETRANGE b 99999 x", "GET b"),
    ],
    ids=["whole", "part", "change", "sparse"],
)
def test_a_lost_chunk_is_not_read_as_zeros(write, read):
    bench = RedisBench()
    bench(write)
    key, _ = bench.rows(Table.ELEMENTS)[0]
    with bench.damage() as txn:
        txn.delete(Table.ELEMENTS, key)
    bench.restart()
    with pytest.raises(CorruptState):
        bench(read)


@pytest.mark.parametrize("end", ["'del', 't'", "'set', 't', 'x'", "'rename', 't', 'u'"])
def test_temporary_strings_of_a_script_do_not_accumulate(end):
    bench = RedisBench()
    bench(["SET", "b", DOCUMENT])
    script = f"for _ = 1, 20 do redis.call('bitop', 'not', 't', 'b') redis.call({end}) end"
    with bench.replica.view() as (txn, stamp_ms):
        current = bench.replica.begin_round(txn, stamp_ms)
        effects = current.run(redis(["EVAL", script, 0], flags=TAGGED | SCRIPTED))
        assert current._context.txn.nbytes < 3 * len(DOCUMENT)
    bench.one(effects)
    assert bench("STRLEN u") == (len(DOCUMENT) if "rename" in end else 0)
    bench.audit()
