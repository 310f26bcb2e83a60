"""Redis commands and Flo's own on the same streams."""

from random import Random

import pytest

from cluster.levels import SCRIPTS
from cluster.primitives.redis.limits import LARGE
from cluster.primitives.redis.streams import reads
from cluster.primitives.redis.streams.ids import MS_MAX, find_id
from cluster.primitives.stream.reads import ReadRange, read_stream
from cluster.primitives.stream.rows import FIRST_ID, LAST_ID
from cluster.primitives.transaction.layouts import TXN_COMMIT
from flo._export.documents import to_document, to_row
from flo.wire.messages.export import (
    EXISTS,
    EXPIRED,
    IMPORT_REPLACE,
    LEFT,
    REFUSED,
    WRITTEN,
    ExportRowKind,
)
from flo.wire.messages.redis import SCRIPTED, TAGGED
from flo.wire.resp import ReplyError
from tests.unit.state import helpers
from tests.unit.state import stream_kit as kit
from tests.unit.state.export_kit import bring_back, numbered, outcomes, rows_of
from tests.unit.state.redis_bench import DATABASE, RedisBench, multi, native, redis
from tests.unit.state.stream_audit import audit_streams

MAX = LAST_ID[1]
TOO_MUCH = ("ZADD z 1 m", "ZRANDMEMBER z -20000000")
"""These undo their transaction."""


class StreamsBench(RedisBench):
    def audit(self):
        super().audit()
        with self.read() as txn:
            audit_streams(txn)

    def ids(self, key="s"):
        return [each[0] for each in self(f"XRANGE {key} - +")]

    def natively(self, at_ms=0):
        with self.read() as txn:
            found = read_stream(
                txn,
                DATABASE,
                b"{.}s",
                ReadRange(FIRST_ID, LAST_ID),
                limit=10,
                max_bytes=1 << 30,
                stamp_ms=helpers.START_MS + at_ms,
            )
        return kit.recorded(found[2])

    def is_refused(self, command, text, **options):
        reply = self(command, **options)
        return isinstance(reply, ReplyError) and text in str(reply)


@pytest.fixture
def bench():
    bench = StreamsBench()
    yield bench
    bench.audit()


def commit(*commands):
    return (TXN_COMMIT, 0, 0, 0, 0, tuple((each[0], *each[4:]) for each in commands))


def _redis_command(rng, key, some_id):
    other, group, consumer = rng.choice("st"), rng.choice("gh"), rng.choice("ab")
    new_id = rng.choice(("*", "*", "*", "7-*", f"{MS_MAX}-{MAX - 1}", f"{helpers.START_MS}-{MAX}"))
    claim = rng.choice(("", "FORCE", "FORCE JUSTID", f"RETRYCOUNT {2**62}", "RETRYCOUNT 0 IDLE 9"))
    often = [
        f"XADD {key} {new_id} f v",
        f"XADD {key} MAXLEN {rng.randrange(9)} * f v",
        f"XGROUP CREATE {key} {group} {rng.choice(('0', '$', some_id))} MKSTREAM",
        f"XGROUP SETID {key} {group} {rng.choice(('0', '$', some_id, f'{MS_MAX}-{MAX}'))}",
        f"XREADGROUP GROUP {group} {consumer} COUNT 3 STREAMS {key} {other} > {rng.choice('0>')}",
        f"XREADGROUP GROUP {group} {consumer} STREAMS {key} {rng.choice('0>>')}",
        f"XACK {key} {group} {some_id} {some_id}",
        f"XCLAIM {key} {group} {consumer} 0 {some_id} {some_id} {claim}",
        f"XAUTOCLAIM {key} {group} {consumer} 0 0 COUNT 2",
        f"XINFO STREAM {key} FULL",
        f"XPENDING {key} {group}",
        f"XDEL {key} {some_id}",
    ]
    rarely = [
        *(f"XTRIM {key} MINID {some_id}", f"XTRIM {key} MAXLEN ~ 0"),
        *(f"XGROUP DELCONSUMER {key} {group} {consumer}", f"XGROUP DESTROY {key} {group}"),
        *(f"RENAME {key} {other}", f"COPY {key} {other} REPLACE", f"PEXPIRE {key} 30"),
        rng.choice((f"DEL {key}", f"SET {key} v PX 20", "FLUSHDB")),
    ]
    return rng.choice(often * 3 + rarely)


def _flo_command(rng, name, of):
    where = {"stream": name, "group": rng.choice((b"g", b"h"))}
    consumer = rng.choice((b"a", b"b"))
    often = [
        kit.append(b"x", b"", b"z", stream=name),
        kit.read(consumer, 2, **where),
        kit.ack(of, **where),
        kit.nack(of, delay_ms=rng.choice((0, 15)), **where),
        kit.claim(consumer, 1, **where),
        kit.configure(kit.Settings(rng.choice((0, 20)), rng.choice((0, 2))), **where),
        kit.requeue(of, **where),
    ]
    rarely = [
        *(kit.trim(of, stream=name), kit.leave(consumer, **where), kit.group_delete(**where)),
        kit.create(rng.choice((1, 2)), kit.Bounds(rng.choice((0, 6)), 1), stream=name),
        rng.choice((kit.delete(stream=name, force=True), helpers.delete(name))),
    ]
    return native(rng.choice(often * 3 + rarely))


def _any_command(rng, bench):
    key = rng.choice("sst")
    records = [row[3] for row in rows_of(bench) if row[0] == ExportRowKind.RECORD]
    of = rng.choice([*records, LAST_ID])
    draw = rng.random()
    if draw < 0.4:
        return _flo_command(rng, key.encode(), of)
    if draw < 0.43:
        return commit(native(helpers.delete(key.encode())), native(helpers.delete(b"no", cas=1)))
    commands = [_redis_command(rng, key, f"{of[0]}-{of[1]}") for _ in range(3)]
    if draw < 0.5:
        return multi(*commands, *TOO_MUCH)
    return multi(*commands) if draw < 0.6 else redis(commands[0])


@pytest.mark.parametrize("seeds", [3, pytest.param(40, marks=pytest.mark.long)])
def test_any_mix_keeps_the_rows_consistent(seeds):
    for seed in range(seeds):
        rng, bench = Random(seed), StreamsBench()
        for step in range(150):
            batch = [_any_command(rng, bench) for _ in range(rng.randint(1, 3))]
            bench.run(*batch, at_ms=7 * step)
            if rng.random() < 0.1:
                rng.choice((bench.crash, bench.restart, bench.copy))()
            if step % 10 == 9:
                bench.audit()
        _check_import(bench, at_ms=7 * 149)


def _check_import(bench, at_ms):
    rows, other = [row for row in rows_of(bench) if row[0] != ExportRowKind.KEY], StreamsBench()
    read_back = [to_row(to_document(row)) for row in rows]
    assert set(outcomes(other.one(bring_back(numbered(read_back)), at_ms=at_ms))) <= {WRITTEN}
    with other.read() as txn:
        audit_streams(txn)
    due = {row[:5] for row in rows if row[0] == ExportRowKind.PENDING and row[6] is not None}
    assert [row for row in rows_of(other) if row[:5] not in due] == [
        row for row in rows if row[:5] not in due
    ]


@pytest.mark.usefixtures("small_limits")
def test_rolled_back_transactions_leave_no_trace(bench):
    bench.run(redis("XADD s 1 f v", "XGROUP CREATE s g 0"))
    before = rows_of(bench)
    undone = multi("XREADGROUP GROUP g c STREAMS s >", "DEL s", "XADD s 9 f v", *TOO_MUCH)
    refused = commit(native(helpers.delete(b"s")), native(helpers.delete(b"no", cas=1)))
    assert all(result[0] for result in bench.run(undone, refused))
    assert rows_of(bench) == before


def test_a_script_has_the_same_effects_as_its_commands(bench):
    commands = ["XGROUP CREATE s g 0 MKSTREAM", "XADD s * f v", "DEL s", "XADD s * f w"]
    commands += ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "RENAME s t"]
    with bench.read() as txn:
        round_ = bench.replica.begin_round(txn, helpers.START_MS)
        effects = round_.run(redis(*commands, flags=TAGGED | SCRIPTED))
    assert rows_of(bench) == []
    direct = StreamsBench()
    assert bench.one(effects) == direct.one(redis(*commands))
    assert rows_of(bench) == rows_of(direct) != []


def test_flo_counts_on_after_the_highest_ids(bench):
    assert bench.is_refused(f"XADD s {MS_MAX + 1}-0 f v", f"at most {MS_MAX}")
    assert bench.is_refused(f"XGROUP CREATE s g {MAX}-{MAX} MKSTREAM", f"at most {MS_MAX}")
    assert bench("EXISTS s") == 0
    bench(f"XADD s {MS_MAX}-{MAX - 1} f v")
    assert bench.one(native(kit.append(b"a", b"b"))) == (0, MS_MAX + 1, 0)
    assert bench("XADD s * f v") == b"%d-2" % (MS_MAX + 1)
    assert bench(f"XREAD STREAMS s {MAX}-{MAX}") is None


def test_each_client_reads_what_the_other_wrote(bench):
    bench(["XADD", "s", "1-1", "name", "Zoë", b"\xff", b"a\xc3"])
    bench.one(native(kit.append(b"\x00body", headers=((b"kind", b"order"),))))
    assert bench.natively()[0] == ((1, 1), b"", ((b"name", "Zoë".encode()), (b"?", b"a?")), 0)
    assert [each[1] for each in bench("XRANGE s - +")] == [
        [b"name", "Zoë".encode(), b"\xff", b"a\xc3"],
        [b"kind", b"order", b"payload", b"\x00body"],
    ]


@pytest.mark.parametrize("removal", ["FLUSHDB", "PEXPIRE s 5"])
def test_a_key_that_is_gone_hides_its_stream_and_takes_no_append_along(bench, removal):
    """Other keys keep the deletion busy."""
    others = [f"SET a{number} v PX 4" for number in range(2000)]
    bench.run(multi(*others), redis("XADD s 1 f v"))
    bench(removal)
    assert bench("XLEN s", at_ms=5) == 0
    assert any(key.endswith(b"{.}s") for key, _ in bench.rows(kit.Table.KV))
    assert bench.natively(at_ms=5) == []
    assert ExportRowKind.STREAM not in [row[0] for row in rows_of(bench)]
    bench.one(native(kit.append(b"kept")), at_ms=5)
    bench.audit()
    assert [each.payload for each in bench.natively(at_ms=5)] == [b"kept"]


def test_a_stream_of_flo_gets_a_key_only_in_a_numbered_database(bench):
    bench.run(native(kit.append(b"a")), kit.append(b"a"))
    assert (bench("XLEN s"), bench("EXISTS s")) == (1, 0)
    bench("XADD t * f v")
    assert bench.is_refused("RENAME t s", "a stream created by a Flo client")
    bench("XADD s * f v")
    assert (bench("XLEN s"), bench("DEL s"), bench("XLEN s")) == (2, 1, 0)
    spread = {"flags": 0, "namespace": helpers.NAMESPACE}
    bench("XADD s * f v", **spread)
    assert (bench("DEL s", **spread), bench("XLEN s", **spread)) == (0, 2)
    assert bench.is_refused("XADD s.dlq * f v", "give it a tag", **spread)


def test_flo_s_append_is_seen_by_watch_and_its_delete_takes_the_key(bench):
    bench("XADD s 1 f v")
    (version,) = bench("WATCH s")
    bench.one(native(kit.append(b"a")))
    assert bench("WATCH s")[0] > version
    bench.one(native(kit.delete(force=True)))
    assert (bench("EXISTS s"), bench("DBSIZE")) == (0, 0)


def test_groups_of_redis_never_give_up_a_record(bench):
    bench.run(redis("XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"))
    bench.run(*[redis("XCLAIM s g d 0 1")] * 20, at_ms=10**9)
    assert bench("XPENDING s g - + 9", at_ms=2 * 10**9) == [[b"1-0", b"d", 10**9, 21]]


@pytest.mark.parametrize(
    "again", [redis("XREADGROUP GROUP g c STREAMS s >"), native(kit.read(b"c"))]
)
def test_a_dead_letter_that_is_delivered_again_is_none_any_more(bench, again):
    once = kit.group_create(settings=kit.Settings(max_deliver=1))
    bench.run(redis("XADD s 1 f v"), *map(native, (once, kit.read(b"c"), kit.nack((1, 0)))))
    assert (bench("XLEN s.dlq"), bench("XPENDING s g")[0]) == (1, 0)
    bench.run(redis("XGROUP SETID s g 0"), again, native(kit.requeue((1, 0))))
    assert bench("XPENDING s g")[0] == 1


def test_ordered_groups_are_left_to_flo_s_clients(bench):
    bench.run(native(kit.group_create(mode=1)), native(kit.append(b"a")), native(kit.read(b"c")))
    for command in (
        "XREADGROUP GROUP g c STREAMS s >",
        "XAUTOCLAIM s g d 0 0",
        "XGROUP SETID s g 0",
    ):
        assert bench.is_refused(command, "the mode exclusive")
    assert bench(["XACK", "s", "g", *bench.ids()]) == 1


def test_limits_are_told_before_any_change(bench):
    assert bench.is_refused(["XADD", "s", "*", *["f", "v"] * 257], "at most 256")
    assert bench.is_refused(["XADD", "s", "*", *["f", bytes(600_000)] * 2], "value_bytes_max")
    for name in (b"", b"a\x00", b"n" * 256):
        assert bench.is_refused(["XGROUP", "CREATE", "s", name, "$", "MKSTREAM"], "1 to 255")
    assert bench("EXISTS s") == 0
    bench.run(redis("XADD s 1 f v", "XGROUP CREATE s g 0"))
    for name in (b"", b"a\x00", b"n" * 600):
        assert bench.is_refused(["XREADGROUP", "GROUP", "g", name, "STREAMS", "s", ">"], "1 to 255")
        assert bench.is_refused(["XCLAIM", "s", "g", name, 0, 1, "FORCE"], "1 to 255")
        assert bench(["XGROUP", "DELCONSUMER", "s", "g", name]) == 0
        assert bench(["XPENDING", "s", "g", "-", "+", 1, name]) == []
    assert bench("XPENDING s g")[0] == 0


@pytest.mark.usefixtures("small_limits")
def test_a_reader_that_is_far_behind_gets_pages(bench):
    bench("XGROUP CREATE s g 0 MKSTREAM")
    for _ in range(9):
        bench(["XADD", "s", "*", "f", bytes(reads.PAGE_BYTES)])
    assert bench.is_refused("XRANGE s - +", "ask for less")
    assert len(bench("XREAD STREAMS s 0")[0][1]) == 1
    read = [bench("XREADGROUP GROUP g c STREAMS s >")[0][1] for _ in range(9)]
    assert len({records[0][0] for records in read}) == 9
    following, claimed, _ = bench("XAUTOCLAIM s g d 0 0")
    assert (following, len(claimed)) == (read[1][0][0], 1)


@pytest.mark.parametrize("name", ["@events", "@topics"])
def test_the_streams_of_the_engine_are_only_read(bench, name):
    """An id in the future would move all later events there, and a key could expire."""
    spread = {"flags": 0, "namespace": helpers.NAMESPACE}
    bench("XADD t * f v", **spread)
    making = (f"XADD {name} {MS_MAX} f v", f"XGROUP CREATE {name} g 0 MKSTREAM")
    for command in (*making, f"RENAME t {name}", f"COPY t {name}"):
        assert bench.is_refused(command, "only Flo", **spread)
    bench.one(kit.append(b"event", stream=name.encode()))
    assert bench.is_refused(making[0], "only Flo", **spread)
    assert bench(making[1], **spread) == b"OK"
    assert len(bench(f"XREADGROUP GROUP g c STREAMS {name} >", **spread)[0][1]) == 1
    assert bench(making[0]) == b"%d-0" % MS_MAX


@pytest.mark.parametrize(
    "command",
    [
        *("XINFO GROUPS s", "XRANGE s 0 0", "XTRIM s MINID 0"),
        *("XGROUP SETID s g 0", "MEMORY USAGE s"),
    ],
)
def test_a_record_that_is_only_looked_at_counts_as_read(bench, monkeypatch, command):
    bench.run(redis(["XADD", "s", "1", "f", bytes(1000)], "XGROUP CREATE s g 0"))
    monkeypatch.setattr(LARGE, "read_bytes", 5000)
    assert bench.one(multi(*[command] * 4))[0] == 0
    assert b"too much data" in bench.one(multi(*[command] * 5))[1]


def test_the_history_of_several_streams_meets_its_limit_before_a_change(bench, monkeypatch):
    for key in "st":
        bench.run(redis(*[f"XADD {key} * f v"] * 6, f"XGROUP CREATE {key} g 0"))
        bench(f"XREADGROUP GROUP g other COUNT 5 STREAMS {key} >")
        bench(f"XREADGROUP GROUP g c STREAMS {key} >")
    monkeypatch.setattr(LARGE, "elements", 11)
    before = rows_of(bench)
    assert bench.is_refused("XREADGROUP GROUP g c STREAMS s t 0 0", "one stream at a time")
    assert rows_of(bench) == before
    assert len(bench("XREADGROUP GROUP g c STREAMS s t > 0")[0][1]) == 1


@pytest.mark.parametrize(("level", "outcome"), [(SCRIPTS - 1, WRITTEN), (SCRIPTS, REFUSED)])
def test_an_import_behind_a_trim_does_not_break_group_reads(bench, level, outcome):
    bench.one(native(kit.append(b"old")))
    stream, record = numbered(rows_of(bench))
    other = helpers.Bench()
    other.rise(level)
    other.one(bring_back([stream]))
    other.run(native(kit.append(b"new")), native(kit.trim(bounds=kit.Bounds(0))), at_ms=5)
    found = outcomes(other.one(bring_back([record]), at_ms=5))
    if level < SCRIPTS:
        other.rise()
    read = redis("XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")
    assert other.one(read, at_ms=5)[2] == (b"+OK\r\n", b"*-1\r\n")
    assert list(found) == [outcome]


def test_import_of_a_stream_with_its_key(bench):
    bench(["XADD", "s", "1", b"\xff", bytes(70_000)])
    bench("PEXPIRE s 50")
    rows = numbered([to_row(to_document(row)) for row in rows_of(bench)])
    other = StreamsBench()

    def import_row_by_row(**options):
        return [outcomes(other.one(bring_back([row], **options)))[0] for row in rows]

    other("SET s text")
    assert import_row_by_row() == [EXISTS, LEFT]
    assert import_row_by_row(source=2, flags=IMPORT_REPLACE) == [WRITTEN, WRITTEN]
    assert (other("XRANGE s - +"), other("PTTL s")) == (bench("XRANGE s - +"), 50)
    other.run(at_ms=50)
    assert import_row_by_row(source=3) == [EXPIRED, EXPIRED]
    other.audit()


def test_streams_need_their_level():
    bench = helpers.Bench()
    bench.rise(SCRIPTS - 1)
    replies = bench.one(redis("XADD s * f v", "XGROUP CREATE s g 0 MKSTREAM"))[2]
    assert [b"finish the upgrade" in reply for reply in replies] == [True, True]
    assert rows_of(bench) == []


def test_any_text_is_an_id_or_none():
    rng = Random(0)
    parts = [b"-", b"+", b" ", b"0", b"7", b"\x00", b"_", b"\xb2", b"%d" % MAX, b"9" * 200]
    for _ in range(3000):
        found = find_id(b"".join(rng.choices(parts, k=rng.randrange(5))))
        assert found is None or (find_id(b"%d-%d" % found) == found and max(found) <= MAX)
