"""A watcher's dictionary ends up equal to the keys, whatever happens to them and to the replica."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, cast

from cluster.primitives.kv.commands import kv_scan
from cluster.primitives.kv.layouts import DELETE, PUT
from cluster.primitives.kv.removal import DELETE_PREFIX
from cluster.primitives.kv.watch import WatchCursor, watch
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.primitives.view import ReadView
from cluster.state.commands import EMPTY
from cluster.state.recent import ChangeBuffer
from flo.wire.status import Reason
from tests.support.cases import examples, for_each
from tests.unit.state.helpers import NAMESPACE, Bench, delete, expire, put

if TYPE_CHECKING:
    from cluster.state.commands import Command

KEYS = [b"%s/%d" % (group, number) for group in (b"a", b"b") for number in range(12)]
KEYS.append(b"a/" + bytes([120]) * 700)
STEPS = 150


class Watcher:
    """A program that keeps what it is told."""

    def __init__(self, bench: Bench, prefix: bytes, *, exact: bool, max_bytes: int) -> None:
        self.bench = bench
        self.known: dict[bytes, bytes] = {}
        self.told = self.lost = 0
        self.place = WatchCursor(0, 0, 0, b"")
        self._asked = (NAMESPACE, prefix, exact, max_bytes)

    def ask(self) -> bool:
        """Asks once; false when there was nothing new."""
        replica = self.bench.replica
        with replica.view() as (txn, stamp_ms):
            view = ReadView(txn, stamp_ms, None, level=replica.level, recent=replica.recent)
            result = watch(view, (*self._asked, False, *self.place))
        if result[0] == EMPTY:
            self.place = WatchCursor(*cast("tuple[int, int, int, bytes]", result[1])[5:])
            return False
        _, lost, more, place, changes = cast(
            "tuple[int, bool, bool, WatchCursor, list[tuple[bytes, int, bytes | None]]]", result
        )
        self.place = WatchCursor(*place)
        assert more or self.place.listed is None
        if lost:
            self.lost += 1
            self.known.clear()
        for key, _, value in changes:
            self.told += 1
            if value is None:
                self.known.pop(key, None)
            else:
                self.known[key] = value
        return True

    def check(self) -> None:
        """Asks until there is nothing new; then it knows what there is."""
        while self.ask():
            pass
        _, prefix, exact, _ = self._asked
        replica = self.bench.replica
        with replica.view() as (txn, now_ms):
            page = kv_scan(txn, now_ms, NAMESPACE, prefix, b"", limit=1000, max_bytes=1 << 30)
        there = {key: record.value for key, record in page.entries}
        if exact:
            there = {key: value for key, value in there.items() if key == prefix}
        assert self.known == there


def _command(rng: Random, number: int) -> Command:
    key, value = rng.choice(KEYS), b"%d" % number * rng.choice((1, 1, 50))
    kind = rng.randrange(20)
    if kind < 9:
        return put(key, value, ttl_ms=rng.choice((0, 0, 3, 20)))
    if kind < 14:
        return delete(key)
    if kind < 16:
        return expire(key, rng.choice((0, 5)))
    if kind < 17:
        prefix = rng.choice((b"a/", b"b/1"))
        return (DELETE_PREFIX, 0, 0, 0, NAMESPACE, prefix, b"", rng.choice((1, 3, 128)))
    operations: list[Command] = []
    for each in rng.sample(KEYS, 3):
        operations.append((PUT, NAMESPACE, each, value, 0, 0, None))
        if rng.random() < 0.5:
            operations.append((DELETE, NAMESPACE, each, None))
    return (TXN_COMMIT, 0, 0, 0, number + 1, operations)


def _limit(bench: Bench, most: int) -> None:
    """So few changes are remembered that watchers fall behind."""
    recent = bench.replica.recent
    recent.written, recent.gone = ChangeBuffer(most, recent.last), ChangeBuffer(most, recent.last)


def test_the_first_pass_tells_each_key_once() -> None:
    """Also if much more was changed than is remembered."""
    bench = Bench()
    bench.rise()
    _limit(bench, 4)
    for number in range(3):
        for key in KEYS:
            bench.one(put(key, b"%d" % number))
    watcher = Watcher(bench, b"", exact=False, max_bytes=100)
    watcher.check()
    assert watcher.told == len(KEYS)


@for_each(range(examples(20)))
def test_a_watcher_knows_what_there_is(seed: int) -> None:
    rng = Random(seed)
    bench = Bench()
    bench.rise()
    most, at_ms = rng.choice((4, 10, 1000)), 0
    _limit(bench, most)
    watchers = [
        Watcher(bench, prefix, exact=exact, max_bytes=rng.choice((1, 60, 10_000)))
        for prefix, exact in ((b"", False), (b"a/", False), (b"b/1", False), (b"b/1", True))
    ]
    for step in range(STEPS):
        at_ms += rng.choice((0, 1, 10))
        bench.run(
            *(_command(rng, step * 10 + each) for each in range(rng.randrange(4))), at_ms=at_ms
        )
        if rng.random() < 0.05:
            rng.choice((bench.restart, bench.crash, bench.copy))()
            _limit(bench, most)
        for watcher in watchers:
            if rng.random() < 0.3:
                watcher.ask()
            elif rng.random() < 0.05:
                watcher.check()
    for watcher in watchers:
        watcher.check()
        assert watcher.told
    assert not watchers[-1].lost


def test_below_level_6_a_watch_is_refused_and_expiries_have_no_version() -> None:
    """Former releases replay such logs, and count alike."""
    bench = Bench()
    bench.one(put(b"a/1", b"v", ttl_ms=1))
    bench.run(at_ms=5)
    assert bench.one(put(b"a/2", b"v"), at_ms=5) == (0, 2)
    replica = bench.replica
    with replica.view() as (txn, stamp_ms):
        view = ReadView(txn, stamp_ms, None, level=replica.level, recent=replica.recent)
        result = watch(view, (NAMESPACE, b"a/", False, 100, False, 0, 0, 0, b""))
    assert result[0] == Reason.UNKNOWN_OP
