"""Counters are marked, from level 6 on, and text is none."""

from __future__ import annotations

import pytest

from cluster.primitives.kv.layouts import INCR
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.primitives.transfer.export import ExportScope, export_rows
from flo.wire.status import Reason
from tests.unit.state.export_kit import bring_back, numbered
from tests.unit.state.helpers import NAMESPACE, START_MS, Bench, delete, expire, incr, put


@pytest.fixture
def bench() -> Bench:
    found = Bench()
    found.rise()
    return found


def is_counter(bench: Bench, key: bytes = b"n") -> bool:
    record = bench.stored(key)
    assert record is not None
    return record.counter


@pytest.mark.parametrize("text", [b"24-12-18", b"Z\xc3\xbcrich1", b"1234567\n"])
def test_text_of_8_bytes_is_refused(bench: Bench, text: bytes) -> None:
    bench.run(put(b"day", text))
    assert bench.one(incr(b"day"))[0] == Reason.WRONG_TYPE
    assert bench.value(b"day") == text


def test_text_was_counted_before_level_6() -> None:
    bench = Bench()
    bench.run(put(b"day", b"20241218"))
    assert bench.one(incr(b"day"))[2] == 4049072726893277235
    assert not is_counter(bench, b"day")


def test_counters_from_before_go_on(bench: Bench) -> None:
    for number in (0, 1, -1, 10**17, -(10**17)):
        bench.run(put(b"n", number.to_bytes(8, "little", signed=True)))
        assert not is_counter(bench)
        assert bench.one(incr(b"n"))[2] == number + 1
        assert is_counter(bench)


def test_a_marked_counter_may_look_like_text(bench: Bench) -> None:
    looks = int.from_bytes(b"20241218", "little")
    bench.run(incr(b"n", looks))
    assert bench.one(incr(b"n"))[2] == looks + 1


def test_the_mark_stays_with_the_value(bench: Bench) -> None:
    bench.run(incr(b"n"), expire(b"n", 5000))
    bench.restart()
    assert is_counter(bench)
    command = incr(b"n")
    assert bench.one((TXN_COMMIT, 0, 0, 0, 7, ((INCR, *command[4:]),)))[0] == 0
    assert is_counter(bench)
    bench.run(put(b"n", b"text"), delete(b"n"), put(b"n", b"again"))
    assert not is_counter(bench)
    marks = [(version.value[:1], version.counter) for version in bench.history(b"n")]
    assert marks == [(b"a", False), (b"t", False), (b"\x02", True), (b"\x01", True)]


@pytest.mark.parametrize("founds", [False, True])
def test_the_mark_is_exported_and_imported(bench: Bench, founds: bool) -> None:
    bench.run(incr(b"n"), incr(b"n"), put(b"plain", bytes(8)))
    scope = ExportScope(NAMESPACE, b"")
    with bench.read() as txn:
        rows, _ = export_rows(txn, START_MS, scope, (), max_bytes=1 << 20)
    other = Bench()
    other.rise(founds=founds)
    other.run(bring_back(numbered(rows)))
    assert [version.counter for version in other.history(b"n")] == [True, True]
    assert not is_counter(other, b"plain")
    with other.read() as txn:
        again, _ = export_rows(txn, START_MS, scope, (), max_bytes=1 << 20)
    assert [row[6:] for row in again] == [row[6:] for row in rows]
