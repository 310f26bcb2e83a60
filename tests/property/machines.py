"""The rules that the Hypothesis state machines of a replica share."""

from operator import attrgetter

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule

from cluster.state.errors import StoreFull

_batches = st.runner().flatmap(attrgetter("batches"))
_steps_ms = st.runner().flatmap(attrgetter("steps_ms"))


class ReplicaMachine(RuleBasedStateMachine):
    """Restarts, crashes and stores the replica of `bench` between the rules of a subclass."""

    def __init__(self, bench):
        super().__init__()
        self.bench = bench

    @rule()
    def restart(self):
        before = self.bench.replica.digest()
        self.bench.restart()
        assert self.bench.replica.digest() == before

    @rule()
    def crash(self):
        """What was not stored is applied again."""
        before = self.bench.replica.digest()
        self.bench.crash()
        assert self.bench.replica.digest() == before

    @rule()
    def store(self):
        self.bench.replica.flush()


class BatchMachine(ReplicaMachine):
    """Also applies batches: new ones, the last one again, with a late clock and on a full disk.

    A subclass has the strategies `batches` and `steps_ms`, and a method `compare(batch, at_ms)`
    that applies a batch to both the replica and its model.
    """

    def __init__(self, bench):
        super().__init__(bench)
        self.at_ms = 0
        self.last_batch = []

    @rule(batch=_batches, step_ms=_steps_ms)
    def apply(self, batch, step_ms):
        self.at_ms += step_ms
        self._run(batch)

    @rule(batch=_batches)
    def apply_with_a_late_clock(self, batch):
        self._run(batch, back_ms=3)

    @rule()
    @precondition(lambda self: bool(self.last_batch))
    def send_again(self):
        self._run(self.last_batch)

    @rule(batch=_batches)
    def find_the_disk_full(self, batch):
        self.bench.store.full = True
        self._run(batch)
        before = self.bench.replica.digest()
        with pytest.raises(StoreFull):
            self.bench.replica.flush()
        assert self.bench.replica.digest() == before
        self.bench.store.full = False

    def _run(self, batch, *, back_ms=0):
        self.compare(batch, self.at_ms - back_ms)
        self.last_batch = batch
