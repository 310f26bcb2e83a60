"""Random plans with emitters, followers, schedules and workflows."""

import re
from collections import Counter

import pytest

from tests.simulation.event_ablations import EVENT_ABLATIONS, EventAblation
from tests.simulation.kit import run
from tests.simulation.plan import SIZES, from_text, plan_of, to_text
from tests.simulation.shrink import failure_of
from tests.support.builds import interpreted_only

ABLATION_SEEDS = 40
"""So many are tried from an ablation's own on, since changes of the code move what a seed does."""
AT_LEAST = {
    "event": 40,
    "key repeated": 5,
    "run of an event": 50,
    "run cancelled": 10,
    "run spared by an older event": 3,
    "wait done": 3,
    "wait elapsed": 3,
    "wait open": 3,
    "early event": 3,
    "lane full": 3,
    "batch": 8,
    "signal in time": 3,
    "slot": 10,
    "slot skipped": 3,
    "follower overtaken": 15,
    "program died": 5,
    "program hung": 5,
    "call without an answer": 10,
    "clock an hour ahead": 1,
}
"""Minimum counts of judged cases and of faults, for each seed at all sizes."""
RARE = {
    "event without an answer": 3,
    "event before an announcement": 2,
    "event just in time": 1,
    "signal too late": 5,
    "signal at the time-out": 2,
    "slots missed for an hour": 3,
    "slots gone back an hour": 2,
    "slot served again after a removal": 1,
    "outage": 3,
    "snapshot installed": 5,
}


@pytest.mark.parametrize(
    ("seeds", "wanted"),
    [((12,), AT_LEAST), pytest.param((*range(1, 13), 14, 247), RARE, marks=pytest.mark.long)],
    ids=["common", "rare"],
)
def test_fixed_seeds_meet_every_case(seeds, wanted) -> None:
    met: Counter[str] = Counter()
    for seed in seeds:
        for size in SIZES:
            simulation = run(plan_of(seed, size, has_events=True))
            met += simulation.crowd.events.ledger.met + simulation.world.faults
    assert not {name: met[name] for name, least in wanted.items() if met[name] < least}


@pytest.mark.parametrize("size", SIZES)
def test_fresh_or_named_seed(size: int, fresh_or_named_seed: int) -> None:
    run(plan_of(fresh_or_named_seed, size, has_events=True))


def test_a_seed_of_edition_1() -> None:
    ledger = run(plan_of(3, 3, has_events=True)).crowd.events.ledger
    assert ledger.edition == 1
    assert ledger.met["wait done"]
    assert ledger.met["slot"]


def test_stored_plan_replays_exactly() -> None:
    plan = plan_of(0, 3, steps=200, has_events=True)
    first, second = run(plan), run(from_text(to_text(plan, "")))
    assert first.crowd.events.ledger.emits
    assert first.trace == second.trace


@interpreted_only("it replaces functions of the server")
@pytest.mark.parametrize(
    "ablation",
    [
        pytest.param(each, marks=pytest.mark.long if each.is_long else ())
        for each in EVENT_ABLATIONS
    ],
    ids=lambda each: each.switch_off.__name__,
)
@pytest.mark.nightly(after=2)
def test_judge_notices(ablation: EventAblation, monkeypatch: pytest.MonkeyPatch) -> None:
    ablation.switch_off(monkeypatch)
    seeds = range(ablation.seed, ablation.seed + ABLATION_SEEDS)
    plans = (plan_of(seed, 3, steps=ablation.steps, has_events=True) for seed in seeds)
    assert any(re.search(ablation.verdict, str(failure_of(plan))) for plan in plans)
