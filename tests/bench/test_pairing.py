"""Turns and paired ratios, with systems that only pretend to run."""

from random import Random

import pytest

from bench.load.window import WindowResult
from bench.scenarios.pairing import (
    InterleavedMeasurement,
    InterleavedTimingPlan,
    PairedResult,
    SilentError,
    joined,
    paired,
)
from bench.scenarios.pausable_load import without_pauses


class Machine:
    """Two cores. `speed` and `stolen` (in cores) are functions of the turn's number."""

    def __init__(self, speed=lambda turn: 1, stolen=lambda turn: 0):
        self.turns = []
        self._speed, self._stolen = speed, stolen

    def system(self, name, per_second, errors=0):
        def turn(seconds):
            number = len(self.turns)
            self.turns.append((name, seconds))
            stolen = self._stolen(number)
            rate = per_second * self._speed(number) * (1 - stolen / 2)
            latencies = [1 / rate] * round(rate * seconds) if rate else []
            return WindowResult(seconds, seconds, latencies, errors, other_cpu_s=stolen * seconds)

        return turn

    def run(self, schedule, **rates):
        turns = {name: self.system(name, rate) for name, rate in rates.items()}
        return InterleavedMeasurement(turns, schedule, 2, (RuntimeError,)).run(str)


def test_systems_alternate_in_short_turns_after_a_warm_up():
    machine = Machine()
    outcome = machine.run(InterleavedTimingPlan(0.6, 0.25, 0.5, 2), flo=3000, etcd=1000)
    assert [name for name, _ in machine.turns] == 8 * ["flo", "etcd"]
    assert [seconds for _, seconds in machine.turns] == pytest.approx(4 * [0.25] + 12 * [0.2])
    assert [len(each.latencies) for each in outcome.samples["flo"]] == [1800, 1800]
    found = paired(outcome, "flo", "etcd")
    assert found["ops_s"] == {"median": 3, "lowest": 3, "highest": 3, "reps": [3, 3]}
    assert found["p99_ms"]["median"] == found["server_cpu"]["median"] == 0.333
    assert (found["rounds"], found["repeated"], found["disturbed"]) == (6, 0, 0)


@pytest.mark.parametrize("seed", range(5))
def test_equal_systems_are_equal_on_a_machine_whose_speed_drifts(seed):
    random, speeds = Random(seed), [1.0]
    for _ in range(64):
        speeds.append(speeds[-1] * random.uniform(0.93, 1.03))
    outcome = Machine(speeds.__getitem__).run(
        InterleavedTimingPlan(1, 0.25, 0, 8), flo=2000, other=2000
    )
    rates = [each.per_second for each in outcome.samples["flo"]]
    assert max(rates) > 2 * min(rates)
    assert 0.95 <= paired(outcome, "flo", "other")["ops_s"]["median"] <= 1.05


def test_a_round_with_stolen_cpu_is_repeated_for_all():
    machine = Machine(stolen=lambda turn: 1.0 if turn in (1, 6) else 0.1)
    found = paired(
        machine.run(InterleavedTimingPlan(0.5, 0.25, 0, 2), flo=800, other=800), "flo", "other"
    )
    assert found["ops_s"]["reps"] == [1, 1]
    assert (found["rounds"], found["repeated"], found["disturbed"]) == (4, 2, 0)


@pytest.mark.parametrize(("retries", "repeated"), [(None, 4), (0, 0), (20, 20)])
def test_retries_are_bounded_and_their_end_is_reported(retries, repeated):
    machine = Machine(stolen=lambda turn: 0.3)
    outcome = machine.run(InterleavedTimingPlan(1, 0.25, 0, 2, retries), flo=800, other=800)
    assert (outcome.rounds, outcome.repeated, outcome.disturbed) == (8, repeated, 8)
    assert len(machine.turns) == 2 * (8 + repeated)


def test_refusals_count_in_discarded_rounds_too():
    machine = Machine(stolen=lambda turn: turn == 0)
    turns = {"flo": machine.system("flo", 100, errors=3)}
    outcome = InterleavedMeasurement(
        turns, InterleavedTimingPlan(0.25, 0.25, 0, 1, retries=1), 2
    ).run(str)
    assert outcome.samples["flo"][0].errors == 6


def test_with_a_count_all_go_on_until_the_slowest_has_it():
    outcome = Machine().run(InterleavedTimingPlan(0.25, 0.25, 0, 1, count=100), flo=400, other=100)
    assert [len(each.latencies) for (each,) in outcome.samples.values()] == [400, 100]


def test_a_silent_system_drops_out_unless_it_is_ours():
    schedule = InterleavedTimingPlan(0.5, 0.5, 0, 2, count=1)
    outcome = Machine().run(schedule, flo=10, etcd=0, nats=10)
    assert {name: len(each) for name, each in outcome.samples.items()} == {"flo": 2, "nats": 2}
    assert str(outcome.failures["etcd"]) == "etcd has not responded for 30 s"
    with pytest.raises(SilentError):
        Machine().run(schedule, flo=0, etcd=10)


def test_the_median_is_that_of_the_pairs():
    def outcome(**counts):
        return PairedResult(
            {n: [WindowResult(1, 1, [0.1] * each) for each in c] for n, c in counts.items()}
        )

    found = paired(outcome(a=(10, 40, 90), b=(5, 80, 30)), "a", "b")["ops_s"]
    assert found == {"median": 2, "lowest": 0.5, "highest": 3, "reps": [2, 0.5, 3]}
    assert paired(outcome(a=(10, 0), b=(5, 5)), "a", "b")["ops_s"] is None


def test_joined_turns_are_counted_by_the_second():
    turns = [
        WindowResult(0.4, 0.1, [0.1] * count, other_cpu_s=-0.01) for count in (4, 8, 20, 0, 4, 8)
    ]
    whole = joined(turns)
    assert (whole.by_second, len(whole.latencies), whole.other_cpu_s) == ([22, 14], 44, 0)


def test_pauses_are_taken_only_from_operations_that_were_in_flight():
    pauses = [(0, 3), (4, 8), (9, 13)]
    assert without_pauses([4.5, 0.5, 5, 0.25, 4.25], pauses, 2) == [0.5, 0.5, 1, 0.25, 4.25]
    assert without_pauses([9.5, 13.5, 0.5], pauses, 8) == [1.5, 2.5, 0.5]
