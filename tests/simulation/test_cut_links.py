"""The usual clients and checks while single links are cut, so that calls are relayed."""

from dataclasses import replace
from random import Random

import pytest

from cluster.routing.messages import RELAYED
from tests.simulation.plan import SIZES, plan_of
from tests.simulation.run import Run

_STEPS_PER_CUT = 150
"""About 3 s."""


class CutRun(Run):
    """A quarter of the plan's faults remain. At any time one link is closed, or holds its messages
    and delivers them when the next one is cut."""

    def __init__(self, plan):
        super().__init__(replace(plan, events=plan.events[::4]))
        self.relayed = 0
        self._cuts = Random(f"{plan.seed} cuts")
        self.world.sends = self._count

    def _count(self, _node_id, packed):
        self.relayed += packed[1] == RELAYED

    def _step(self):
        if self.step % _STEPS_PER_CUT == _STEPS_PER_CUT // 2:
            self._cut_next()
        super()._step()

    def _cut_next(self):
        world = self.world
        self._mend()
        led = [pair for pair in world.pairs if any(world.nodes[each].leads for each in pair)]
        a, b = self._cuts.choice(led or world.pairs)
        if self._cuts.random() < 0.3:
            world.parted.add((a, b))
            world.disconnect(a, b)
        else:
            world.links[a, b].stalled = world.links[b, a].stalled = True

    def _mend(self):
        self.world.parted.clear()
        for link in self.world.links.values():
            link.stalled = False

    def _end_faults(self):
        self._mend()
        super()._end_faults()


@pytest.mark.parametrize("kind", [{}, {"has_redis": True}, {"has_runs": True}], ids=str)
@pytest.mark.parametrize("size", SIZES)
def test_the_guarantees_hold_for_relayed_calls(size, kind):
    runs = [CutRun(plan_of(seed, size, **kind)) for seed in range(3)]
    for run in runs:
        run.execute()
    assert sum(run.relayed for run in runs) >= 10
