"""Cursors contain the last key, or an id for it."""

from random import Random

import pytest

from cluster.services.scan_cursors import KEPT_MAX, KEPT_S, CursorError, ScanCursors
from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    V1_CURSOR_BYTES_MAX,
    V2_CURSOR_BYTES_MAX,
)
from tests.unit.node.kit import ManualClock

V1, V2 = V1_CURSOR_BYTES_MAX, V2_CURSOR_BYTES_MAX
V2_KEY_BYTES_MAX = V2 - 1
LONG = b"x" * (V2_KEY_BYTES_MAX + 1)
LONGEST = b"x" * KEY_WITH_NAMESPACE_BYTES_MAX


def cursors(node_id: int = 1, *, clock: ManualClock | None = None, seed: int = 1) -> ScanCursors:
    return ScanCursors(node_id, clock or ManualClock(), Random(seed))


@pytest.mark.parametrize("key", [b"a", b"x" * V2_KEY_BYTES_MAX, LONG, LONGEST, b"n\x00\xff"])
def test_a_cursor_leads_back_to_its_key(key: bytes) -> None:
    kept = cursors()
    for bytes_max in (V1, V2):
        cursor = kept.make(b"shop", key, bytes_max)
        assert len(cursor) <= bytes_max
        assert kept.resolve(b"shop", cursor) == key


@pytest.mark.parametrize(("bytes_max", "key"), [(V1, b"key"), (V1, LONGEST), (V2, b"key")])
def test_a_key_that_the_cursor_holds_is_understood_everywhere(bytes_max: int, key: bytes) -> None:
    assert cursors(2).resolve(b"shop", cursors(1).make(b"shop", key, bytes_max)) == key


def test_empty_cursor_means_the_beginning() -> None:
    assert cursors().resolve(b"shop", b"") == b""


@pytest.mark.parametrize("cursor", [b"?", b"n", b"n123456789", b"n" + bytes(11), b"\x00"])
def test_a_malformed_cursor_is_told_apart(cursor: bytes) -> None:
    with pytest.raises(CursorError, match="malformed"):
        cursors().resolve(b"shop", cursor)


def test_a_cursor_of_another_node_names_it() -> None:
    with pytest.raises(CursorError, match="node 2, this is node 1"):
        cursors(1).resolve(b"shop", cursors(2).make(b"shop", LONG, V2))


def test_a_cursor_from_before_a_restart_is_not_taken_for_another() -> None:
    old = cursors(seed=1).make(b"shop", LONG, V2)
    restarted = cursors(seed=2)
    restarted.make(b"shop", LONG + b"of another scan", V2)
    with pytest.raises(CursorError, match="expired"):
        restarted.resolve(b"shop", old)


def test_oldest_cursors_are_dropped_beyond_the_limit() -> None:
    kept = cursors()
    first = kept.make(b"shop", LONG, V2)
    second = kept.make(b"shop", LONG, V2)
    for _ in range(KEPT_MAX - 1):
        kept.make(b"shop", LONG, V2)
    with pytest.raises(CursorError, match="expired: start the scan again"):
        kept.resolve(b"shop", first)
    assert kept.resolve(b"shop", second) == LONG


def test_expired_cursors_are_dropped() -> None:
    clock = ManualClock()
    kept = cursors(clock=clock)
    old = kept.make(b"shop", LONG, V2)
    clock.advance(KEPT_S + 1)
    new = kept.make(b"shop", LONG, V2)
    with pytest.raises(CursorError, match="expired"):
        kept.resolve(b"shop", old)
    assert kept.resolve(b"shop", new) == LONG
