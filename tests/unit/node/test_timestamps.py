"""Timestamps never go back, whatever the wall clock does."""

from hypothesis import given
from hypothesis import strategies as st

from cluster.partition.timestamps import LeaderTimestamps
from tests.unit.node.kit import ManualClock


def test_a_stamp_is_the_wall_clock_when_that_is_ahead() -> None:
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    assert stamps.now_ms() == clock.wall_now_ms
    clock.advance(1.5)
    assert stamps.now_ms() == clock.wall_now_ms
    clock.wall_now_ms += 3_600_000
    assert stamps.now_ms() == clock.wall_now_ms


def test_time_goes_on_at_half_speed_when_the_wall_clock_jumps_back() -> None:
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    last_ms = clock.wall_now_ms
    stamps.follow(last_ms)
    clock.wall_now_ms -= 3_600_000
    clock.advance(2.0)
    assert stamps.now_ms() == last_ms + 1000


def test_an_hour_ahead_is_made_up_for_in_two_hours() -> None:
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    clock.wall_now_ms += 3_600_000
    stamps.follow(stamps.now_ms())
    clock.advance(2.0)
    stamps.follow(stamps.now_ms())
    clock.wall_now_ms -= 3_600_000
    assert stamps.ahead_ms == 3_600_000
    for _ in range(7200):
        assert stamps.ahead_ms > 0
        clock.advance(1.0)
        stamps.follow(stamps.now_ms())
    assert stamps.ahead_ms == 0
    assert stamps.now_ms() == clock.wall_now_ms


def test_a_stamp_of_another_leader_that_is_ahead_is_not_undercut() -> None:
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    ahead_ms = clock.wall_now_ms + 60_000
    stamps.follow(ahead_ms)
    clock.advance(1.0)
    assert stamps.now_ms() == ahead_ms + 500


def test_an_old_stamp_changes_nothing() -> None:
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    stamps.follow(clock.wall_now_ms + 60_000)
    before_ms = stamps.now_ms()
    stamps.follow(clock.wall_now_ms - 60_000)
    assert stamps.now_ms() == before_ms


def test_a_stamp_between_the_last_and_now_does_not_turn_the_clock_back() -> None:
    """A new leader applies entries that its predecessor wrote meanwhile."""
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    base_ms = clock.wall_now_ms + 60_000
    stamps.follow(base_ms)
    clock.advance(10.0)
    stamps.follow(base_ms + 1)
    assert stamps.now_ms() == base_ms + 5_000


def test_following_every_stamp_loses_no_time() -> None:
    """Otherwise turns of 1.9 ms would count for nothing, and leases would never end."""
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    first_ms = clock.wall_now_ms
    stamps.follow(first_ms)
    clock.wall_now_ms -= 3_600_000
    for _ in range(1000):
        clock.now += 0.0019
        stamps.follow(stamps.now_ms())
    assert abs(stamps.now_ms() - (first_ms + 950)) <= 1


@given(
    steps=st.lists(
        st.tuples(st.floats(0, 10), st.integers(-(10**7), 10**7), st.booleans()), max_size=30
    )
)
def test_timestamps_never_go_below_a_followed_one(steps: list[tuple[float, int, bool]]) -> None:
    clock = ManualClock()
    stamps = LeaderTimestamps(clock)
    followed_ms = 0
    for seconds, wall_jump_ms, follows in steps:
        clock.advance(seconds)
        clock.wall_now_ms += wall_jump_ms
        now_ms = stamps.now_ms()
        assert now_ms >= followed_ms
        if follows:
            stamps.follow(now_ms)
            followed_ms = now_ms
