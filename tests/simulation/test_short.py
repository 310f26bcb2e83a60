"""A few simulated clusters of each size, for the quick tier."""

import pytest

from tests.simulation.plan import SIZES, plan_of
from tests.simulation.shrink import run_of


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("seed", range(100, 104))
@pytest.mark.extended(after=len(SIZES))
def test_the_guarantees_hold_under_faults(size, seed):
    simulation = run_of(plan_of(seed, size))
    simulation.execute()
    assert simulation.world.faults
    assert simulation.verdict.operations
