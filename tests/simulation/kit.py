"""Runs a simulation in a test, and shrinks it if it fails."""

from tests.simulation.keeper import keep
from tests.simulation.plan import Plan
from tests.simulation.run import Run
from tests.simulation.shrink import Failure, run_of

SHRINK_S = 15.0


def run(plan: Plan) -> Run:
    """Executes one plan. A failure is stored, and its message says how to repeat it."""
    simulation = run_of(plan)
    try:
        simulation.execute()
    except Exception as error:
        failure = Failure(error, simulation.step)
        raise AssertionError(keep(plan, failure, budget_s=SHRINK_S)) from error
    return simulation
