"""Switches off every protection in turn, and checks that a test detects it."""

import pytest

from bench.chaos.histories.explain import Violation
from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import InvariantBrokenError
from tests.simulation.ablations import ABLATIONS, Ablation
from tests.simulation.plan import plan_of
from tests.simulation.shrink import failure_of
from tests.support.builds import interpreted_only

pytestmark = interpreted_only("it replaces methods of the server")

SEEDS = 350
"""At least twice as many as each needed when it was measured; see DESIGN.md."""
NOTICED = (AssertionError, InvariantBrokenError, MalformedMessageError, Violation)


def by_simulation() -> list[Ablation]:
    return [each for each in ABLATIONS if each.directed_test is None]


def by_directed_test() -> list[Ablation]:
    return [each for each in ABLATIONS if each.directed_test is not None]


@pytest.mark.long
@pytest.mark.parametrize("ablation", by_simulation(), ids=lambda ablation: ablation.name)
def test_simulation_notices(ablation: Ablation, monkeypatch: pytest.MonkeyPatch) -> None:
    ablation.switch_off(monkeypatch)
    if all(failure_of(plan_of(seed, 3)) is None for seed in range(SEEDS)):
        raise AssertionError(f"{SEEDS} seeds are green without this protection")


@pytest.mark.parametrize("ablation", by_directed_test(), ids=lambda ablation: ablation.name)
def test_directed_test_notices(ablation: Ablation, monkeypatch: pytest.MonkeyPatch) -> None:
    assert ablation.directed_test is not None
    ablation.directed_test()
    ablation.switch_off(monkeypatch)
    with pytest.raises(NOTICED):
        ablation.directed_test()
