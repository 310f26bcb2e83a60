"""The limit of the log follows the size of the states, the speed of writes, and the free space."""

import pytest

from cluster.upkeep import log_bound
from cluster.upkeep.log_bound import FREE_SPACE_SHARES, LONG_BYTES_MAX, STATES_MAX, LogSizeLimit
from tests.support.builds import interpreted_only
from tests.unit.node.compaction_kit import BOUND, Keeper
from tests.unit.node.kit import ManualClock
from tests.unit.node.small_cluster import WAL

MIB, GIB = 1 << 20, 1 << 30
LEAST = 256 * MIB


class Written:
    """A log that is written at some speed. Implements `LogSizes`."""

    segment_bytes = MIB

    def __init__(self, *, free: int | None = 1 << 40, in_use: int = 0, members: int = 1) -> None:
        self.bytes_in_use = in_use
        self._written = 0.0
        self._clock = ManualClock()
        self._bound = LogSizeLimit(self, self._clock, LEAST, lambda: free, members)

    def last_sequence_before(self, *, keep_bytes: int) -> int:
        return int(self._written - keep_bytes) // MIB

    def bound_after(self, seconds: float, mib_per_s: float, state_bytes: int = GIB) -> int:
        for _ in range(int(10 * seconds)):
            self._written += mib_per_s * MIB / 10
            self._clock.advance(0.1)
            self._bound.update(state_bytes)
        return self._bound.update(state_bytes)


@pytest.mark.parametrize(
    ("mib_per_s", "state_bytes", "bound"),
    [
        (5, MIB, LEAST),
        (500, MIB, LEAST),
        (5, GIB, GIB // 2),
        (40, GIB, 2.5 * GIB),
        (500, GIB, STATES_MAX * GIB),
        (500, 4 * GIB, LONG_BYTES_MAX),
        (500, 40 * GIB, 20 * GIB),
    ],
)
def test_bound(mib_per_s: int, state_bytes: int, bound: float) -> None:
    assert Written().bound_after(60, mib_per_s, state_bytes) == pytest.approx(bound, rel=0.01)


def test_log_becomes_short_again_when_writes_are_slow() -> None:
    log = Written()
    log.bound_after(30, 100)
    assert log.bound_after(1, 0) == STATES_MAX * GIB
    assert log.bound_after(15, 0) == GIB // 2


def test_long_log_needs_free_space() -> None:
    assert Written(free=(FREE_SPACE_SHARES - 1) * GIB, in_use=GIB).bound_after(30, 100) == GIB
    assert Written(free=GIB).bound_after(30, 100) == GIB // 2
    assert Written(free=None).bound_after(30, 100) == GIB // 2


def test_members_of_a_machine_share_the_free_space() -> None:
    assert Written(free=2 * FREE_SPACE_SHARES * GIB, members=2).bound_after(30, 100) == GIB


def test_start_allows_the_long_log_that_it_finds() -> None:
    assert Written(in_use=3 * GIB).bound_after(0, 0) == STATES_MAX * GIB
    assert Written(in_use=LEAST).bound_after(0, 0) == GIB // 2


@interpreted_only("it replaces a constant")
def test_fast_writes_need_no_snapshot_and_their_end_refuses_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log_bound, "SNAPSHOT_BYTES_PER_S", 1000)
    keeper = Keeper(free_bytes=1 << 40)
    keeper.states = BOUND + BOUND // 4
    partition = keeper.node.partitions[0]
    while keeper.log_bytes <= 3 * BOUND:
        keeper.write(WAL.segment_bytes, 0)
        keeper.tick(2)
    assert keeper.snapshots(0).latest is None
    keeper.cluster.clock.advance(600.0)
    for _ in range(20):
        keeper.tick(1)
        assert not partition.log_too_long
    assert keeper.log_bytes <= BOUND
