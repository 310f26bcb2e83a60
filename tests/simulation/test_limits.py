"""Random plans on a cluster whose namespaces have limits."""

from collections import Counter
from random import Random

import pytest

from cluster.gate.refusals import is_over_limit
from flo.wire.limits import QUOTA_MAX
from flo.wire.messages.core import KvExists, KvPut
from flo.wire.messages.usage import NamespaceSetLimit
from flo.wire.status import Reason, Refusal
from tests.property.usage_kit import recount, tracked_sums
from tests.simulation.backup_clients import Script
from tests.simulation.caller import NAMESPACE
from tests.simulation.plan import plan_of
from tests.simulation.run import Run


class Operator(Script):
    """Has the other clients' namespaces tracked, and closes and opens one of its own."""

    accepted = Script.accepted | {Reason.UNCLASSIFIED, Reason.UNKNOWN_OP}

    def program(self):
        count = self.world.nodes[1].replica.partition_count
        while not self.faults_are_over:
            limits = {NAMESPACE: QUOTA_MAX, b"redis0": QUOTA_MAX}
            limits[b"own"] = self.rng.choice((0, 1, 1, QUOTA_MAX))
            for namespace, limit in limits.items():
                for partition in range(count):
                    yield NamespaceSetLimit(namespace, partition, limit)
            for _ in range(8):
                key = self.rng.randbytes(8).hex().encode()
                answer = yield KvPut(b"own", key, b"v")
                if isinstance(answer, Refusal) and is_over_limit(answer):
                    self.ledger["refused"] += 1
                    assert (yield KvExists(b"own", key)) != (True,), "refused, but applied"


class LimitRun(Run):
    def __init__(self, plan, met):
        super().__init__(plan)
        self._operator = Operator(self.world, Random(f"{plan.seed} operator"), met)
        self.workers.append(self._operator)

    def _step(self):
        super()._step()
        self._operator.act()


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("seed", [0, 2, 6])
def test_sums_stay_exact_and_a_refused_write_is_not_applied(seed):
    met = Counter()
    for load in ({}, {"has_runs": True}, {"has_redis": True}):
        run = LimitRun(plan_of(seed, 3, **load), met)
        run.execute()
        for node in run.world.nodes.values():
            for partition in node.parts.partitions.values():
                partition.flush()
                if scan := partition.replica.meter.last:
                    assert tracked_sums(scan) == recount(partition.replica, scan)
                    met["with runs"] += any(each[-1] for each in tracked_sums(scan).values())
    assert met["refused"], met
    assert met["with runs"], met
