"""Random plans on machines with several members."""

from collections import Counter

import pytest

from cluster.control import reconfiguration
from tests.simulation.machine_run import MachineRun
from tests.support.builds import interpreted_only

SEEDS = range(20)
AT_LEAST = {
    "move within a machine": 4,
    "machine crashed during a move": 2,
    "machine lost during a move": 1,
    "ordered: remove machine": 1,
    "node removed": 4,
}


def faults_of(seed):
    run = MachineRun(seed)
    run.execute()
    return run.world.faults


def test_fixed_seeds_meet_every_case():
    met = Counter()
    for seed in SEEDS:
        met += faults_of(seed)
        if met >= Counter(AT_LEAST):
            break
    assert not {name: met[name] for name, least in AT_LEAST.items() if met[name] < least}


def test_fresh_or_named_seed(fresh_or_named_seed):
    faults_of(fresh_or_named_seed)


@interpreted_only("it replaces a function of the server")
def test_steps_that_ignore_machines_are_noticed(monkeypatch):
    goal = reconfiguration._goal
    monkeypatch.setattr(
        reconfiguration, "_goal", lambda group, placement, _: goal(group, placement, ())
    )
    with pytest.raises(AssertionError, match=r"machines have|two votes"):
        list(map(faults_of, SEEDS))
