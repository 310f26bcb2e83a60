"""History that is bounded in bytes: in new clusters, and where a namespace was given a bound."""

from __future__ import annotations

import pytest

from cluster.primitives.context import Context
from cluster.primitives.kv.bounds import DEFAULT_BYTES, NAMED_MAX
from cluster.primitives.kv.retained_versions import RING
from cluster.primitives.kv.tombstones import DEAD_BYTES_MAX, DEAD_MS
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.state.overlay import Overlay
from cluster.state.store import Table
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.state.helpers import Bench, delete, put, set_history

LARGE = 10_000
"""Six such values fit in 64 KiB."""


@pytest.fixture
def bench() -> Bench:
    """A partition of a new cluster."""
    found = Bench()
    found.rise(founds=True)
    return found


@pytest.fixture
def old_bench() -> Bench:
    """One of a cluster that was founded before there were bounds."""
    found = Bench()
    found.run(put(b"other", b"1"))
    found.rise()
    return found


def sizes(bench: Bench, key: bytes = b"a") -> list[int]:
    return [len(version.value) for version in bench.history(key)]


def state_bytes(bench: Bench, *tables: Table) -> int:
    with bench.read() as txn:
        return sum(len(row) for table in tables for _, row in txn.scan(table, b""))


class TestNewClusters:
    def test_a_key_written_again_and_again_costs_little_more_than_its_value(
        self, bench: Bench
    ) -> None:
        for size in (100_000, LARGE, 1_009, 1_008, 1):
            for _ in range(RING + 2):
                bench.run(put(b"a", bytes(size)))
            assert state_bytes(bench, Table.HISTORY) <= DEFAULT_BYTES + 4 * RING
        assert len(sizes(bench)) == 1 + RING

    def test_the_newest_versions_stay(self, bench: Bench) -> None:
        for number in range(20):
            bench.run(put(b"a", b"%05d" % number * (LARGE // 5)))
        assert [version.value[:5] for version in bench.history(b"a")] == [
            b"%05d" % number for number in range(19, 12, -1)
        ]

    def test_a_value_that_does_not_fit_leaves_nothing_older(self, bench: Bench) -> None:
        for size in (1, 2, DEFAULT_BYTES, 3, 4):
            bench.run(put(b"a", bytes(size)))
        assert sizes(bench) == [4, 3]

    @interpreted_only("it counts calls of Overlay's methods")
    def test_an_overwrite_of_a_small_value_reads_no_earlier_version(
        self, bench: Bench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        for number in range(RING + 2):
            bench.run(put(b"a", b"%d" % number))
        looked_at: list[Table] = []
        get = Overlay.get

        def watched_get(txn: Overlay, table: Table, key: bytes) -> bytes | None:
            looked_at.append(table)
            return get(txn, table, key)

        monkeypatch.setattr(Overlay, "get", watched_get)
        bench.run(put(b"a", b"new"))
        assert looked_at == [Table.KV]

    def test_what_was_written_before_the_level_counts_too(self) -> None:
        """The level of a new cluster waits for its last node."""
        bench = Bench()
        bench.run(*(put(b"a", bytes(LARGE)) for _ in range(20)))
        bench.rise(founds=True)
        bench.run(put(b"a", b"1"))
        assert sizes(bench) == [1, *[LARGE] * 6]

    def test_a_transaction_adds_versions_within_the_bound(self, bench: Bench) -> None:
        for number in range(20):
            command = put(b"a", bytes(LARGE))
            operations = ((command[0], *command[4:]),)
            assert bench.one((TXN_COMMIT, 0, 0, 0, number + 1, operations))[0] == 0
        assert sizes(bench) == [LARGE] * 7

    def test_the_bound_survives_a_restart(self, bench: Bench) -> None:
        for _ in range(10):
            bench.run(put(b"a", bytes(LARGE)))
            bench.restart()
        assert sizes(bench) == [LARGE] * 7


class TestDeadKeys:
    def test_a_cache_with_short_times_to_live_keeps_no_hour_of_dead_values(
        self, bench: Bench
    ) -> None:
        for second in range(0, 60_000, 1000):
            names = [b"%d:%d" % (second, number) for number in range(20)]
            bench.run(*(put(name, bytes(4000), ttl_ms=1000) for name in names), at_ms=second)
        bench.run(at_ms=61_000)
        assert state_bytes(bench, Table.KV, Table.HISTORY) < 100 * 1200
        assert bench.history(b"59000:19") == []

    def test_deleted_keys_together_keep_a_limited_number_of_bytes(self, bench: Bench) -> None:
        names = [b"%d" % number for number in range(1000)]
        for start in range(0, 1000, 100):
            some = names[start : start + 100]
            bench.run(*(put(name, bytes(4000)) for name in some))
            bench.run(*(delete(name) for name in some))
            bench.restart()
            assert state_bytes(bench, Table.HISTORY) <= DEAD_BYTES_MAX + 1000 * 100
        assert sizes(bench, names[-1]) == [4000]
        assert sizes(bench, names[-(DEAD_BYTES_MAX // 4016)]) == [4000]
        assert sizes(bench, names[-(DEAD_BYTES_MAX // 4016) - 1]) == []

    def test_a_deletion_is_remembered_for_an_hour_also_without_its_value(
        self, bench: Bench
    ) -> None:
        bench.run(set_history(0), put(b"a", b"1"), put(b"a", b"2"), delete(b"a"))
        assert bench.history(b"a") == []
        with bench.read() as txn:
            assert sum(1 for _ in txn.scan(Table.GRAVES, b"")) == 1
        assert state_bytes(bench, Table.HISTORY) < 100
        bench.run(at_ms=DEAD_MS)
        assert state_bytes(bench, Table.HISTORY, Table.GRAVES) == 0

    def test_a_dead_key_that_comes_back_goes_on_with_what_was_kept(self, bench: Bench) -> None:
        bench.run(put(b"a", b"1"), put(b"a", bytes(LARGE)), delete(b"a"), put(b"a", b"33"))
        assert sizes(bench) == [2, LARGE, 1]
        bench.run(put(b"a", bytes(DEFAULT_BYTES)), delete(b"a"), put(b"a", b"4444"), put(b"a", b""))
        assert sizes(bench) == [0, 4]

    def test_the_bytes_of_dead_keys_are_counted_right(self, bench: Bench) -> None:
        """Nothing is left to count when all of them are gone or alive again."""
        names = [b"%d" % number for number in range(30)]
        for size in (1, LARGE, 30_000):
            bench.run(*(put(name, bytes(size)) for name in names))
            bench.run(*(delete(name) for name in names))
            bench.restart()
        bench.run(*(put(name, b"") for name in names[:20]))
        bench.run(at_ms=DEAD_MS)
        with bench.read() as txn:
            assert txn.get(Table.META, b"graves") is None
            context = Context()
            context.load(txn, 0, 0)
            assert context.tombstones.nbytes == 0


class TestOldClusters:
    def test_64_versions_of_any_size_stay_until_a_bound_is_set(self, old_bench: Bench) -> None:
        bench = old_bench
        for _ in range(RING + 2):
            bench.run(put(b"a", bytes(LARGE)), put(b"b", b"1"))
        assert sizes(bench) == [LARGE] * 65
        assert bench.one(set_history(DEFAULT_BYTES)) == (0,)
        assert sizes(bench) == [LARGE] * 65
        bench.run(put(b"a", b"1"), put(b"b", b"2"))
        assert sizes(bench) == [1, *[LARGE] * 6]
        assert sizes(bench, b"b") == [1] * 65
        bench.run(delete(b"a"))
        assert sizes(bench) == [1, *[LARGE] * 6]

    def test_other_namespaces_keep_theirs(self, old_bench: Bench) -> None:
        old_bench.run(set_history(0, b"cache"))
        old_bench.run(*(put(b"a", bytes(LARGE)) for _ in range(20)))
        assert sizes(old_bench) == [LARGE] * 20

    def test_old_histories_make_no_entry_long(
        self, old_bench: Bench, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """What one entry does not get to is counted with a later write."""
        monkeypatch.setattr("cluster.primitives.context.COUNTED_BYTES_MAX", 200_000)
        names = [b"%d" % number for number in range(10)]
        for _ in range(20):
            old_bench.run(*(put(name, bytes(LARGE)) for name in names))
        old_bench.run(set_history(DEFAULT_BYTES))
        short: list[int] = []
        for _ in range(11):
            old_bench.run(*(put(name, b"") for name in names))
            short.append(sum(sum(sizes(old_bench, name)) < 8 * LARGE for name in names))
        assert 0 < short[0] < len(names)
        assert short == sorted(short)
        assert short[-1] == len(names)


def test_only_so_many_namespaces_have_settings(bench: Bench) -> None:
    names = [b"%d" % number for number in range(NAMED_MAX)]
    assert set(bench.run(*(set_history(1, name) for name in names))) == {(0,)}
    assert bench.one(set_history(1, b"more"))[0] == Reason.OUT_OF_RANGE
    assert bench.one(set_history(2, names[0])) == (0,)
