"""Nodes compact and repair their states all the time, beside the usual faults."""

import logging
from dataclasses import replace
from random import Random

import pytest

from cluster.storage import pinned_snapshot
from cluster.upkeep.disk_limits import DiskLimits
from tests.simulation.faults import UPKEEP
from tests.simulation.plan import SIZES, Event, plan_of
from tests.simulation.shrink import run_of
from tests.support.memory_store import MemoryPin


def compacted(caplog, plan):
    """Runs the plan with compactions in some of its calm steps; returns how many have ended."""
    rng, taken = Random(plan.seed), {each.step for each in plan.events}
    steps = [step for step in range(plan.steps) if step not in taken and rng.random() < 0.1]
    more = [Event(step, "compaction", rng.getrandbits(32)) for step in steps]
    with caplog.at_level(logging.INFO, "flo.snapshot"):
        run_of(replace(plan, events=tuple(sorted([*plan.events, *more])))).execute()
    return sum("compacted its state" in each for each in caplog.messages)


def repaired(caplog, plan):
    """The same with damaged states and failing checkpoints too; returns the number of repairs.
    No disk is lost, as that and damage could leave a partition without a majority."""
    events = [each for each in plan.events if each[1] not in ("disk lost", "bit flip on the disk")]
    rng, taken = Random(plan.seed), {each.step for each in events}
    steps = [step for step in range(plan.steps) if step not in taken and rng.random() < 0.04]
    events += [Event(step, rng.choice(UPKEEP).name, rng.getrandbits(32)) for step in steps]
    run = run_of(replace(plan, events=tuple(sorted(events))))
    with caplog.at_level(logging.INFO, "flo.snapshot"):
        run.execute()
    return sum("installing a peer's state" in each for each in caplog.messages)


@pytest.mark.parametrize("size", [3, 5])
def test_damaged_states_are_replaced(caplog, size):
    assert sum(repaired(caplog, plan_of(seed, size)) for seed in (2, 4, 6))


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("first", range(2, 42, 4))
def test_the_guarantees_hold_without_space_for_snapshots(caplog, monkeypatch, first):
    measured, measure = [], MemoryPin.measure
    monkeypatch.setattr(MemoryPin, "measure", lambda pin: measured.append(pin) or measure(pin))
    monkeypatch.setattr(DiskLimits, "fits_snapshot", lambda *_, is_urgent=True: is_urgent)
    monkeypatch.setattr(pinned_snapshot, "RECENT_BYTES", 1000)
    monkeypatch.setattr(pinned_snapshot, "STEP_BYTES", 1000)
    for seed in range(first, first + 4):
        repaired(caplog, plan_of(seed, 3 if seed % 3 else 5))
    assert measured


def test_damage_with_a_fresh_seed(caplog, fresh_or_named_seed):
    repaired(caplog, plan_of(fresh_or_named_seed, 3))


@pytest.mark.parametrize("size", SIZES)
def test_the_guarantees_hold(caplog, size):
    assert sum(compacted(caplog, plan_of(seed, size)) for seed in (1, 2))


@pytest.mark.parametrize("kind", ["has_runs", "has_redis", "has_backups", "has_members"])
def test_they_hold_for_other_clients(caplog, kind):
    assert compacted(caplog, plan_of(1, 3, **{kind: True}))


@pytest.mark.parametrize("size", SIZES)
def test_a_fresh_seed(caplog, size, fresh_or_named_seed):
    compacted(caplog, plan_of(fresh_or_named_seed, size))
