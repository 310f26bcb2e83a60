"""The pauses after failures."""

from __future__ import annotations

from cluster.primitives.pauses import pause_ms
from flo.wire.messages.outcomes import RetryBackoff

EVEN = range(1, 2000)


def test_a_pause_doubles_up_to_the_longest() -> None:
    for attempts, longest in (
        (1, 1_000),
        (2, 2_000),
        (5, 16_000),
        (10, 300_000),
        (65_535, 300_000),
    ):
        pauses = [pause_ms(RetryBackoff(), attempts, sequence, attempts) for sequence in EVEN]
        assert max(pauses) <= longest
        assert min(pauses) >= longest * 3 // 4


def test_what_failed_together_comes_back_one_after_the_other() -> None:
    pauses = [pause_ms(RetryBackoff(), 1, sequence, 1) for sequence in EVEN]
    for quarter in range(750, 1000, 50):
        here = sum(quarter <= pause < quarter + 50 for pause in pauses)
        assert len(pauses) // 6 < here < len(pauses) // 4


def test_a_pause_may_be_none() -> None:
    assert pause_ms(RetryBackoff(0, 0), 7, 1, 7) == 0
    assert pause_ms(RetryBackoff(0, 1_000), 7, 1, 7) == 0
