"""Hashes, sets and lists in exports and imports."""

import json

import pytest

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.databases import counts_of
from cluster.primitives.redis.limits import SMALL
from cluster.primitives.transfer.elements import scan_elements
from flo._export.documents import describe, place_of, to_document, to_row
from flo.wire.admin.export import is_place
from flo.wire.messages.export import (
    EXISTS,
    EXPIRED,
    IMPORT_FINISH,
    IMPORT_REPLACE,
    THERE,
    WRITTEN,
    ExportRowKind,
)
from tests.unit.state.export_kit import numbered, rows_of
from tests.unit.state.import_kit import NAMES, bring, holding, send

HASH = f"HSET z a 1 b \0 c 3 {'d' * 500} 4 e {'5' * 500}"
SET = f"SADD z a b \0 {'d' * 500} e"
LIST = "RPUSH z a a; LPUSH z \0 b; LINSERT z AFTER b c"
READS = {HASH: "HGETALL z", SET: "SMEMBERS z", LIST: "LRANGE z 0 -1"}
every_type = pytest.mark.parametrize("made", READS, ids=["hash", "set", "list"])


def made_by(*lines):
    return holding(*(each for line in lines for each in line.split(";")))


@every_type
def test_an_export_continues_after_each_line(made):
    bench = made_by("SET a 1", made, "COPY z zz", "SET zzz 1")
    rows = rows_of(bench)
    assert len(rows) == 12
    assert rows_of(bench, max_bytes=1) == rows
    for at, row in enumerate(rows):
        read = to_row(json.loads(json.dumps(to_document(row))))
        assert read == row
        assert is_place(place_of(read))
        assert "key '{.}" in describe(read)
        assert rows_of(bench, after=place_of(read)) == rows[at + 1 :]


def test_pops_and_pushes_between_pages_skip_and_repeat_nothing():
    bench = made_by("RPUSH z a b c d")
    place = place_of(rows_of(bench)[1])
    send(bench, "LPOP z", "LPUSH z x y z", "RPUSH z e")
    assert [row[5] for row in rows_of(bench, after=place)] == [b"c", b"d", b"e"]


@every_type
def test_a_key_that_gets_another_type_between_pages_ends(made):
    bench = made_by(made)
    place = place_of(rows_of(bench)[0])
    send(bench, "DEL z", "ZADD z 1 a 2 b 3 c 4 d")
    assert rows_of(bench, after=place) == []


@every_type
@pytest.mark.parametrize("before", ["DEL z", "SET z 1 EX 5", "RPUSH z x", "HSET z x y"])
def test_an_interrupted_import_replaces_a_key_once(made, before):
    source = made_by(made, "EXPIRE z 60")
    rows, bench = numbered(rows_of(source)), holding(before)
    assert bring(bench, rows[:3], IMPORT_REPLACE) == [WRITTEN] * 3
    bench.crash()
    assert bring(bench, rows, IMPORT_REPLACE) == [THERE] * 3 + [WRITTEN] * 2
    bring(bench, [], IMPORT_FINISH)
    assert bring(bench, rows[:2]) + bring(bench, rows[2:]) == [THERE] * 5
    reads = (READS[made], "PEXPIRETIME z", "MEMORY USAGE z")
    assert send(bench, *reads) == send(source, *reads)
    with bench.read() as txn:
        assert counts_of(txn, b"redis0\0{.}") == (1, 1)
    assert bring(bench, rows, at_ms=60_000) == [EXPIRED] * 5


@every_type
@pytest.mark.parametrize("before", ["SET z 1", "RPUSH z x", "HSET z a y", "SADD z x"])
def test_an_existing_key_stays(made, before):
    bench = holding(before)
    kept = rows_of(bench)
    assert bring(bench, numbered(rows_of(made_by(made)))) == [EXISTS] * 5
    assert rows_of(bench) == kept


def test_an_element_that_was_popped_meanwhile_does_not_return():
    rows, bench = numbered(rows_of(made_by("RPUSH z a b c"))), holding()
    bring(bench, rows[:2])
    send(bench, "LPOP z")
    bring(bench, rows)
    assert [row[5] for row in rows_of(bench)] == [b"b", b"c"]


def test_a_field_that_comes_twice_keeps_its_first_value():
    bench, rows = (
        holding(),
        [(ExportRowKind.FIELD, *NAMES, 0, b"a", value) for value in (b"1", b"1", b"2")],
    )
    assert bring(bench, numbered(rows)) == [WRITTEN, THERE, EXISTS]
    assert send(bench, "HLEN z", "HGET z a") == (b":1\r\n", b"$1\r\n1\r\n")


def test_a_key_may_have_more_bytes_than_a_command_reads():
    count = (SMALL.read_bytes >> 20) + 2
    bench = holding()
    for at in range(count):
        send(bench, "RPUSH z " + str(at).ljust(1 << 20, "x"))
    with bench.read() as txn:
        full = b"\0".join(NAMES)
        assert sum(1 for _ in scan_elements(txn, full, keyspace.get(txn, full), b"")) == count
