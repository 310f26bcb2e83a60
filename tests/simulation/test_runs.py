"""Random plans with workers, callers and senders of runs."""

import re
from collections import Counter

import pytest

from tests.simulation.kit import run
from tests.simulation.plan import SIZES, from_text, plan_of, to_text
from tests.simulation.run_ablations import RUN_ABLATIONS, RunAblation
from tests.simulation.shrink import failure_of
from tests.support.builds import interpreted_only

FIXED_SEEDS = 6
"""Per size; a plan takes 0.7 s."""
ABLATION_SEEDS = 40
"""So many are tried from an ablation's own on, since changes of the code move what a seed does."""
AT_LEAST = {
    "completed": 100,
    "failed": 10,
    "cancelled": 30,
    "timed_out": 5,
    "waiting": 2,
    "paused": 8,
    "left by its callers": 20,
    "start found its run": 15,
    "id came back": 5,
    "stale": 80,
    "report repeated": 40,
    "report by name": 15,
    "lease outlasted a jump": 1,
    "call done": 20,
    "call failed": 10,
    "call refused": 3,
    "call elapsed": 8,
    "receive done": 50,
    "receive elapsed": 15,
    "receive abandoned": 5,
    "message just in time": 2,
    "posts of RunTaskReport": 250,
    "posts of KvCommitWithOutbox": 40,
    "posts of TxnCommitWithOutbox": 40,
    "outage": 4,
    "snapshot installed": 2,
    "refused: answer_lost": 30,
}
"""Minimum counts of judged cases and of faults, over all fixed seeds."""


@pytest.mark.nightly
def test_fixed_seeds_meet_every_case() -> None:
    met: Counter[str] = Counter()
    for seed in range(FIXED_SEEDS):
        for size in SIZES:
            simulation = run(plan_of(seed, size, has_runs=True))
            assert simulation.crowd.runs is not None
            met += simulation.crowd.runs.evidence + simulation.world.faults
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size: int, fresh_or_named_seed: int) -> None:
    run(plan_of(fresh_or_named_seed, size, has_runs=True))


@pytest.mark.parametrize(
    "seed",
    [7691176680097, 156976666564810],
    ids=["a replaced leader is below the level", "the id of a cancelled run comes back"],
)
def test_rare_case(seed: int) -> None:
    assert failure_of(plan_of(seed, 5, has_runs=True)) is None


def test_stored_plan_replays_exactly() -> None:
    plan = plan_of(5, 4, has_runs=True)
    assert run(plan).trace == run(from_text(to_text(plan, ""))).trace


@interpreted_only("it replaces functions of the server")
@pytest.mark.parametrize(
    "ablation",
    [pytest.param(each, marks=pytest.mark.long if each.is_rare else ()) for each in RUN_ABLATIONS],
    ids=lambda each: each.switch_off.__name__,
)
@pytest.mark.nightly(after=2)
def test_judge_notices(ablation: RunAblation, monkeypatch: pytest.MonkeyPatch) -> None:
    ablation.switch_off(monkeypatch)
    seeds = range(ablation.seed, ablation.seed + ABLATION_SEEDS)
    failures = (failure_of(plan_of(seed, 3, has_runs=True)) for seed in seeds)
    assert any(re.search(ablation.verdict, str(each)) for each in failures)
