"""A node that was paused reads received messages before it considers peers dead."""

from cluster.util.clock import PauseDetector
from tests.unit.node.kit import ManualClock


def test_late_timer_skips_timeouts_once() -> None:
    clock = ManualClock()
    pauses = PauseDetector(clock, pause_s=0.1)
    clock.advance(0.02)
    assert not pauses.noticed()
    clock.advance(1.0)
    assert pauses.noticed()
    clock.advance(0.02)
    assert not pauses.noticed()


def test_constantly_late_node_checks_timeouts_every_second_time() -> None:
    clock = ManualClock()
    pauses = PauseDetector(clock, pause_s=0.1)
    noticed: list[bool] = []
    for _ in range(4):
        clock.advance(0.2)
        noticed.append(pauses.noticed())
    assert noticed == [True, False, True, False]
