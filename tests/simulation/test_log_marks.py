"""Log marks never accuse a node that has only crashed: a run fails if a start refuses
an undamaged log, or a peer reports lost entries."""

from dataclasses import replace
from random import Random

import pytest

from cluster.storage.wal import Wal
from tests.simulation.plan import plan_of
from tests.simulation.run import Run
from tests.support.builds import interpreted_only
from tests.support.memory_files import Crash


class PowerCuts(Run):
    """Besides the usual faults, all nodes lose power within their next writes, and once at the
    same moment. Each start has another segment size, and some are of a release without marks."""

    def __init__(self, seed):
        super().__init__(plan_of(seed, (3, 3, 5)[seed % 3], steps=1200))
        self._details = Random(seed)

    def _vary(self, setup):
        return replace(super()._vary(setup), has_marks=True)

    def _step(self):
        super()._step()
        for node in self.world.nodes.values():
            if node.alive and self.step % 200 == 100:
                node.storage.cut_power(after=self._details.randrange(12))
            elif node.alive and self.step == 800:
                self.world.crash(node.node_id, Crash.SUBSET)

    def _crashed(self, node_id):
        super()._crashed(node_id)
        node, wal = self.world.nodes[node_id], self.world.setup.wal
        size = self._details.randint(wal.write_bytes_max, wal.segment_bytes)
        has_marks = self._details.random() < 0.8
        node.setup = replace(node.setup, wal=replace(wal, segment_bytes=size), has_marks=has_marks)


@pytest.mark.nightly(after=3)
@pytest.mark.parametrize("seed", range(40))
def test_crashes_cost_no_vote(seed):
    simulation = PowerCuts(seed)
    simulation.execute()
    assert simulation.world.faults["crash subset"]
    assert simulation.verdict.operations


@pytest.mark.nightly
@interpreted_only("it replaces a method of the log")
def test_a_mark_that_precedes_its_sync_is_caught(monkeypatch):
    write = Wal._write

    def mark_and_write(wal, batch):
        if wal._marks is not None:
            wal._marks.note_synced(batch.number, batch.sequence, 0)
        return write(wal, batch)

    monkeypatch.setattr(Wal, "_write", mark_and_write)
    with pytest.raises(AssertionError, match=r"nothing has touched this log|had synced batch"):
        [PowerCuts(seed).execute() for seed in range(20)]
