"""Random plans on a cluster that is frozen and unfrozen again and again."""

from collections import Counter
from random import Random

from cluster.gate.refusals import FROZEN
from flo.wire.messages.core import KvIncr
from flo.wire.messages.member import ClusterFreeze, FreezeState
from flo.wire.status import Refusal
from tests.simulation.backup_clients import Script
from tests.simulation.plan import plan_of
from tests.simulation.run import Run


class Operator(Script):
    def program(self):
        while not self.faults_are_over:
            if (yield from self._order(is_on=True)):
                for number in range(6):
                    answer = yield KvIncr(b"operator", b"%d" % number)
                    assert answer is None or isinstance(answer, Refusal), "written while frozen"
                    self.ledger["refused"] += answer == FROZEN
            while not (yield from self._order(is_on=False)):
                self.ledger["interrupted"] += 1
            for _ in range(self.rng.randrange(100)):
                yield None

    def _order(self, *, is_on):
        before = yield ClusterFreeze(is_on)
        if not isinstance(before, FreezeState) or (is_on and before.problem):
            return False
        after = yield ClusterFreeze(is_on, before.serial + 1)
        return isinstance(after, FreezeState) and not after.others


class FreezeRun(Run):
    def __init__(self, plan, met):
        super().__init__(plan)
        self._operator = Operator(self.world, Random(f"{plan.seed} operator"), met)
        self.workers.append(self._operator)

    def _step(self):
        super()._step()
        self._operator.act()


def test_no_write_passes_a_freeze_and_histories_stay_valid():
    met = Counter()
    for seed in (0, 2):
        for load in ({}, {"has_runs": True}, {"has_redis": True}):
            FreezeRun(plan_of(seed, 3, **load), met).execute()
    assert met["refused"] >= 10, met
    assert met["interrupted"], met
