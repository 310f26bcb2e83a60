"""A disk is lost, and no peer notices, while a partition passes through two voters on its way
between one and three. Two voters need both disks."""

from dataclasses import replace
from functools import partial

import pytest

from cluster.control import reconfiguration
from cluster.raft.steps import next_configuration
from tests.simulation.member_faults import join, set_replication
from tests.simulation.member_run import MemberRun
from tests.simulation.plan import plan_of
from tests.simulation.releases import NEXT
from tests.support.builds import interpreted_only
from tests.support.memory_files import Crash


class LossBeforeTheStep(MemberRun):
    """Three voters become one, or one becomes three. The first leader that chooses two voters does
    so just after the other of the two has lost its disk."""

    def __init__(self, seed, voters):
        plan = plan_of(seed, voters, steps=600, has_members=True)
        super().__init__(replace(plan, events=(), workers=(0, 1, 2)))
        self._voters = voters
        self._orders = [partial(set_replication, replication=1)] if voters == 3 else [join, join]
        self.has_lost = False

    def _vary(self, setup):
        return replace(setup, is_new_cluster=True, release=NEXT)

    def _is_aimed_at(self, _move):
        return False

    def _step(self):
        super()._step()
        if self._orders and self.step > 60 and not self.world.orders:
            self._orders.pop()(self.world)

    def choose(self, current, goal, leader, **known):
        step = next_configuration(current, goal, leader, **known)
        if not self.has_lost and (len(current.voters), len(step.voters)) == (self._voters, 2):
            (other,) = {each.node for each in step.voters} - {leader.node}
            self._lose_unnoticed(other)
        return step

    def _lose_unnoticed(self, node_id):
        world = self.world
        if not world.roll.can_spare(world.nodes[node_id]):
            return
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(world, "lose", lambda _node, _peer: None)
            world.crash(node_id, Crash.PROCESS)
        world.replace_disk(node_id)
        self.has_lost = True


@interpreted_only("it replaces a function of the server")
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("voters", [3, 1])
@pytest.mark.nightly(after=2)
def test_no_step_relies_on_a_disk_that_was_lost_before_it(voters, seed, monkeypatch):
    """The run checks that the plan is reached, and that no acknowledged write is lost."""
    simulation = LossBeforeTheStep(seed, voters)
    monkeypatch.setattr(reconfiguration, "next_configuration", simulation.choose)
    simulation.execute()
    assert simulation.has_lost
