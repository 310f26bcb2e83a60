"""The judge of leases excuses what wrong clocks explain, and nothing else."""

import math

import pytest

from bench.chaos.histories.deliveries import judge_deliveries
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.timing import ONE_CLOCK, OTHER_CLOCKS_S, ClockAssumptions
from tests.unit.histories.delivery_script import Script

HOUR_S = 3600


def jumps(*spans):
    return ClockAssumptions.with_jumps(spans, HOUR_S)


def given_out_again(at=106.0):
    """A lease from 102 to 112, and the next delivery."""
    script = Script()
    script.add(100, "a")
    script.take(102, "a", 1)
    script.take(at, "a", 2)
    script.ack(at + 2, "a")
    return script.history


def back_after_its_ack():
    script = Script()
    script.add(100, "a")
    script.take(102, "a", 1)
    script.ack(105, "a")
    script.take(120, "a", 2)
    return script.history


def stamped(added_at):
    """Added between 100 and 101."""
    script = Script()
    script.add(100, "a")
    script.take(102, "a")
    script.ack(104, "a")
    script.history.taken[0] = script.history.taken[0]._replace(added_at=added_at)
    return script.history


@pytest.mark.parametrize("span", [(104, 105), (90, 102.5), (106.5, 200), (50, math.inf)])
def test_a_jump_may_end_a_lease(span):
    assert judge_deliveries(given_out_again(), jumps(span)).again == 1


@pytest.mark.parametrize("spans", [[], [(90, 101)], [(108, 109)], [(108, math.inf), (1, 101)]])
def test_between_jumps_a_lease_holds(spans):
    with pytest.raises(Violation, match="two leases at once"):
        judge_deliveries(given_out_again(), jumps(*spans))


def test_a_span_within_another_does_not_hide_it():
    judge_deliveries(given_out_again(), jumps((10, 105), (20, 30), (40, 50)))


def test_a_lease_may_last_twice_as_long():
    assert judge_deliveries(given_out_again(at=122), jumps((1, 2))).certain == 1


def test_an_acknowledgement_after_a_jump_may_have_come_too_late():
    assert judge_deliveries(back_after_its_ack(), jumps((104, 104.5))).certain == 0


def test_an_acknowledgement_before_a_jump_counts():
    with pytest.raises(Violation, match="after its acknowledgement"):
        judge_deliveries(back_after_its_ack(), jumps((107, 119)))


def test_a_lease_within_a_span_is_no_evidence():
    assert judge_deliveries(stamped(None), jumps((1, 200)))[2:] == (0, 0)


@pytest.mark.parametrize(("stamp", "span"), [(100 + HOUR_S, (1, 2)), (100 - HOUR_S, (99, 100.5))])
def test_a_jump_explains_a_stamp(stamp, span):
    judge_deliveries(stamped(stamp), jumps(span))


@pytest.mark.parametrize(
    ("stamp", "span"), [(102, (110, 111)), (102 + HOUR_S, (1, 2)), (99, (1, 2)), (99, (110, 111))]
)
def test_a_jump_does_not_explain_every_stamp(stamp, span):
    with pytest.raises(Violation, match="leader's clock"):
        judge_deliveries(stamped(stamp), jumps(span))


class TestOtherMachines:
    def test_their_stamps_are_not_held_against_this_clock(self):
        history = stamped(5_000)
        timing = ClockAssumptions.of_other_machines(history.clock_offsets())
        assert timing.slack_s == OTHER_CLOCKS_S
        assert judge_deliveries(history, timing).certain == 1

    def test_a_lease_may_end_a_little_early(self):
        history = given_out_again(at=110.5)
        judge_deliveries(history, ClockAssumptions.of_other_machines([]))
        with pytest.raises(Violation, match="two leases at once"):
            judge_deliveries(history, ONE_CLOCK)

    def test_it_may_not_end_much_earlier(self):
        with pytest.raises(Violation, match="two leases at once"):
            judge_deliveries(
                given_out_again(), ClockAssumptions.of_other_machines([(70, 71), (70.5, 72)])
            )

    def test_unless_the_stamps_show_that_the_clocks_differ_so_much(self):
        offsets = [*stamped(170).clock_offsets(), *stamped(176).clock_offsets()]
        timing = ClockAssumptions.of_other_machines(offsets)
        assert timing.slack_s == OTHER_CLOCKS_S + 5
        judge_deliveries(given_out_again(), timing)
