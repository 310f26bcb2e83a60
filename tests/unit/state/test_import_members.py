"""Sorted sets and the strings of Redis clients in exports and imports."""

import json

import pytest

from cluster.primitives.kv.databases import counts_of
from cluster.state.store import Table
from flo._export.documents import place_of, to_document, to_row
from flo._export.fields import Malformed
from flo.wire.admin.export import is_place
from flo.wire.messages.export import (
    EXISTS,
    EXPIRED,
    IMPORT_FINISH,
    IMPORT_REPLACE,
    REFUSED,
    SCORE,
    THERE,
    WRITTEN,
    ExportRowKind,
)
from tests.unit.state.export_kit import numbered, rows_of, without_versions
from tests.unit.state.helpers import START_MS
from tests.unit.state.import_kit import NAMES, bring, holding, send

ZADD = f"ZADD z -inf a 0.1 b inf c 5e-324 {'d' * 500} -1e308 \0"


def test_an_export_continues_after_each_line():
    bench = holding("SET a 1", ZADD, "ZADD zz 1 a", "SET zzz 1")
    rows = rows_of(bench)
    assert len(rows) == 8
    assert rows_of(bench, max_bytes=1) == rows
    for at, row in enumerate(rows):
        read = to_row(json.loads(json.dumps(to_document(row), allow_nan=False)))
        assert read == row
        assert is_place(place_of(read))
        assert rows_of(bench, after=place_of(read)) == rows[at + 1 :]


@pytest.mark.parametrize(
    ("change", "left"), [("ZADD z 9 a 8 b -7 c", 3), ("SET z 1", 0), ("DEL z", 0), ("FLUSHDB", 0)]
)
def test_a_set_changes_between_pages(change, left):
    bench = holding(ZADD)
    rows = rows_of(bench)
    send(bench, change)
    rest = rows_of(bench, after=place_of(rows[1]))
    assert [row[5] for row in rest] == [row[5] for row in rows[2 : 2 + left]]


@pytest.mark.parametrize("before", ["DEL z", "SET z 1 EX 5", "ZADD z 1 a 2 other"])
def test_an_interrupted_import_replaces_a_key_once(before):
    rows = rows_of(holding("SET a 1", ZADD, "EXPIRE z 60"))
    bench = holding(before)
    assert bring(bench, numbered(rows)[:3], IMPORT_REPLACE) == [WRITTEN] * 3
    bench.crash()
    assert bring(bench, numbered(rows), IMPORT_REPLACE) == [THERE] * 3 + [WRITTEN] * 3
    bring(bench, [], IMPORT_FINISH)
    assert bring(bench, numbered(rows)) == [THERE] * 6
    assert without_versions(rows_of(bench)) == without_versions(rows)
    with bench.read() as txn:
        assert counts_of(txn, b"redis0\0{.}") == (2, 1)
    assert bring(bench, numbered(rows)[1:], at_ms=60_000) == [EXPIRED] * 5
    with bench.read() as txn:
        assert not list(txn.scan(Table.ELEMENTS, b""))


def test_a_member_that_was_taken_meanwhile_does_not_return():
    rows, bench = numbered(rows_of(holding(ZADD))), holding()
    bring(bench, rows[:3])
    send(bench, "ZPOPMIN z")
    bring(bench, rows)
    assert len(rows_of(bench)) == 4


@pytest.mark.parametrize("before", ["SET z 1", "ZADD z 1 a"])
def test_an_existing_key_stays(before):
    bench = holding(before)
    kept = rows_of(bench)
    assert bring(bench, numbered(rows_of(holding(ZADD)))) == [EXISTS] * 5
    assert rows_of(bench) == kept


def test_an_empty_string_is_not_taken_for_a_set_of_the_same_age():
    bench, rows = holding(ZADD), [(0, (ExportRowKind.KEY, *NAMES, 1, START_MS, 0, b""))]
    assert bring(bench, rows) + bring(bench, rows, IMPORT_REPLACE) == [EXISTS, WRITTEN]
    assert send(bench, "TYPE z", "DBSIZE") == (b"+string\r\n", b":1\r\n")


def test_flushed_keys_are_neither_exported_nor_in_the_way():
    bench = holding(ZADD, "SET y 1")
    rows = rows_of(bench)
    send(bench, *(f"SET k{at} 1" for at in range(2000)))
    send(bench, "FLUSHDB")
    assert rows_of(bench) == []
    assert bring(bench, numbered(rows)) == [WRITTEN] * 6
    assert send(bench, "DBSIZE", "ZCARD z") == (b":2\r\n", b":5\r\n")


@pytest.mark.parametrize("score", [b"", SCORE.pack(float("nan"))])
def test_a_row_without_a_score_replaces_nothing(score):
    bench = holding("SET z 1")
    assert bring(bench, [(0, (ExportRowKind.MEMBER, *NAMES, 0, score, b"a"))], IMPORT_REPLACE) == [
        REFUSED
    ]
    assert send(bench, "GET z") == (b"$1\r\n1\r\n",)


@pytest.mark.parametrize("score", [None, "1", True, [], float("nan"), 1 << 1024], ids=type)
def test_a_line_without_a_score_is_malformed(score):
    with pytest.raises(Malformed, match="'score' must be"):
        to_row({"type": "member", "namespace": "n", "key": "k", "member": "", "score": score})
