"""The list of a stream's groups, with those of which only the settings are left."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.levels import NEWEST
from cluster.primitives.group import listing
from cluster.primitives.view import ReadView
from flo.wire.messages.group import GroupMode
from tests.unit.state import stream_kit as kit
from tests.unit.state.helpers import NAMESPACE, START_MS
from tests.unit.state.stream_kit import STREAM, Settings, StreamBench

if TYPE_CHECKING:
    import pytest

    from cluster.primitives.group.listing import Listed


def listed(
    bench: StreamBench, after: bytes = b"", *, limit: int = 100
) -> tuple[list[Listed], bool]:
    with bench.replica.view() as (txn, _):
        view = ReadView(txn, START_MS, None, level=NEWEST)
        _, groups, more = listing.list_groups(view, (NAMESPACE, STREAM), after, limit=limit)
    return cast("list[Listed]", groups), cast("bool", more)


def test_groups_by_name_with_their_counts() -> None:
    bench = StreamBench(level=NEWEST)
    assert listed(bench) == ([], False)
    first, *_ = bench.append(b"a", b"b", b"c")
    bench.run(
        *(kit.read(b"one", 1), kit.read(b"two", 1), kit.group_create(b"new", mode=1)),
        kit.group_create(b"elsewhere", stream=b"t"),
    )
    assert listed(bench) == (
        [
            (b"g", GroupMode.SHARED, 2, 2, 1, 0, False),
            (b"new", GroupMode.EXCLUSIVE, 0, 0, 3, 0, False),
        ],
        False,
    )
    bench.one(kit.trim(first))
    assert listed(bench)[0][0] == (b"g", GroupMode.SHARED, 2, 1, 1, 0, False)


def test_settings_that_outlive_their_stream() -> None:
    bench = StreamBench(level=NEWEST)
    names = (b"a", b"b", b"c")
    bench.run(*(kit.group_create(name, settings=Settings(5)) for name in names))
    bench.run(kit.group_create(b"plain"), kit.delete(force=True))
    assert [(name, kept) for name, *_, kept in listed(bench)[0]] == [(n, True) for n in names]
    bench.run(kit.join(b"w", group=b"b"), kit.group_delete(b"a"))
    assert [(name, kept) for name, *_, kept in listed(bench)[0]] == [(b"b", False), (b"c", True)]


def test_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    bench = StreamBench(level=NEWEST)
    names = [b"%d" % number for number in range(5)]
    bench.run(*(kit.group_create(name, settings=Settings(5)) for name in names))
    for _ in range(2):
        first, more = listed(bench, limit=2)
        assert ([each[0] for each in first], more) == (names[:2], True)
        last, more = listed(bench, names[1], limit=3)
        assert ([each[0] for each in last], more) == (names[2:], False)
        bench.one(kit.delete(force=True))
    monkeypatch.setattr(listing, "LOOKED_MAX", 3)
    short, more = listed(bench)
    assert ([each[0] for each in short], more) == (names[:3], True)
