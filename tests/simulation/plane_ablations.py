"""Switches off protections of queues and transactions; see `ablations`."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

import pytest

from cluster.partition.partition import Partition
from cluster.partition.reads import CancellableResultWaiter
from cluster.primitives.context import Context
from cluster.primitives.transaction.outcomes import CommitOutcome, CommitOutcomeTable
from cluster.routing.calls import Call
from cluster.state.commands import Result
from cluster.state.sessions import SessionTable
from cluster.state.store import WriteTransaction
from cluster.state.timers import Timers
from tests.simulation import releases
from tests.simulation.devices import NodeClock, SimClock

TimerHandlers: TypeAlias = Mapping[int, Callable[[Context, bytes], None]]
Triple: TypeAlias = tuple[int, int, int]


def leases_end_by_the_local_clock(patch: pytest.MonkeyPatch) -> None:
    """Replicas end leases by their own clocks, not by the timestamps of entries."""
    clocks: list[SimClock] = []

    def init(self: SimClock) -> None:
        build(self)
        clocks.append(self)

    def run(self: Timers, context: Context, handlers: TimerHandlers) -> None:
        stamp_ms = context.stamp_ms
        context.stamp_ms = NodeClock(clocks[-1]).wall_ms()
        run_due(self, context, handlers)
        context.stamp_ms = stamp_ms

    build, run_due = SimClock.__init__, Timers.run
    patch.setattr(SimClock, "__init__", init)
    patch.setattr(Timers, "run", run)


def repeated_dequeues_run_again(patch: pytest.MonkeyPatch) -> None:
    """Sessions do not store the messages of a dequeue."""
    remember = SessionTable.keep

    def keep(self: SessionTable, session_id: int, sequence: int, result: Result) -> None:
        if result[1:2] != (b"leased",):
            remember(self, session_id, sequence, result)

    patch.setattr(SessionTable, "keep", keep)


def outcomes_of_transactions_are_forgotten(patch: pytest.MonkeyPatch) -> None:
    """A repeated commit is answered with "no such transaction"."""

    def keep(
        self: CommitOutcomeTable, txn: WriteTransaction, txn_id: int, outcome: CommitOutcome
    ) -> None:
        pass

    patch.setattr(CommitOutcomeTable, "keep", keep)


def calls_of_transactions_are_never_in_progress(patch: pytest.MonkeyPatch) -> None:
    """Reports a commit as not run after its deadline, although it is in this node's log."""
    transact = Partition.transact

    def forget(
        self: Partition,
        code: int,
        triple: Triple,
        args: Sequence[object],
        waiter: CancellableResultWaiter,
    ) -> None:
        if isinstance(waiter, Call):
            waiter.in_progress = False
        transact(self, code, triple, args, waiter)

    patch.setattr(Partition, "transact", forget)


def releases_do_not_ask_for_the_level(patch: pytest.MonkeyPatch) -> None:
    """The next release applies the rules of its new level from the start."""
    patch.setattr(releases, "counts_changes", lambda _context: True)
