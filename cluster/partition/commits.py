"""The two steps of a commit at the leader: collect the transaction's operations, then propose
them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cluster.levels import RUNS
from cluster.partition.transactions import CALL_DETAIL_AT, CALL_TXN_AT, PROPOSE
from cluster.primitives.sizes import bytes_of
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.state.commands import (
    BELOW_FLOOR,
    FROZEN,
    OVER_LIMIT,
    SESSION_AT,
    SESSION_UNKNOWN,
    STATUS_AT,
)
from flo.wire.runs.run_ops import COMMIT
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import TypeAlias

    from cluster.partition.reads import CancellableResultWaiter, Waiter
    from cluster.partition.transactions import OpenTransactions
    from cluster.primitives.view import Result
    from cluster.raft.types import NodeId
    from cluster.state.commands import Command

    Submit: TypeAlias = Callable[[Command, int, Waiter], None]

_NOT_RUN = (
    Reason.SHARD_BUSY,
    Reason.WRITES_STOPPED,
    Reason.TOO_MANY_PROPOSALS,
    Reason.INTERNAL,
    Reason.UNKNOWN_OP,
    SESSION_UNKNOWN,
    BELOW_FLOOR,
    FROZEN,
    OVER_LIMIT,
)
"""Results which mean that the commit did not run: the transaction stays open."""


class TransactionCommitProposer:
    """Waits for the operations of a transaction, and proposes them as one command. Implements
    `CancellableResultWaiter`."""

    __slots__ = ("_posts", "_submit", "_transactions", "_triple", "_txn_id", "_waiter")

    def __init__(
        self,
        transactions: OpenTransactions,
        args: Sequence[Any],
        triple: tuple[int, int, int],
        submit: Submit,
        waiter: CancellableResultWaiter,
    ) -> None:
        self._transactions = transactions
        self._txn_id: int = args[CALL_TXN_AT]
        self._posts = args[CALL_DETAIL_AT] if len(args) > CALL_DETAIL_AT else ()
        self._triple = triple
        self._submit = submit
        self._waiter = waiter

    @property
    def finished(self) -> bool:
        return self._waiter.finished

    def on_result(self, result: Result) -> None:
        if result[STATUS_AT] != PROPOSE:
            self._waiter.on_result(result)
            return
        proposed: Any = result
        _, operations, level = proposed
        command: Command = (TXN_COMMIT, *self._triple, self._txn_id, operations)
        if level >= RUNS or self._posts:
            command = (COMMIT, *command[SESSION_AT:], (), self._posts)
        waiter = _CommitWaiter(self._transactions, self._txn_id, self._waiter)
        self._submit(command, bytes_of(command), waiter)

    def on_not_leader(self, leader: NodeId) -> None:
        self._waiter.on_not_leader(leader)

    def on_unknown(self) -> None:
        self._waiter.on_unknown()


class _CommitWaiter:
    """Waits for the outcome of a commit. Implements `Waiter`."""

    __slots__ = ("_transactions", "_txn_id", "_waiter", "from_handler")

    def __init__(self, transactions: OpenTransactions, txn_id: int, waiter: Waiter) -> None:
        self._transactions = transactions
        self._txn_id = txn_id
        self._waiter = waiter
        self.from_handler: bool = getattr(waiter, "from_handler", False)

    def on_result(self, result: Result) -> None:
        if result[STATUS_AT] not in _NOT_RUN:
            self._transactions.forget(self._txn_id)
            self._waiter.on_result(result)
        elif self._transactions.reopen(self._txn_id):
            # This copy of the commit did not run, but another one is on its way: the client must
            # retry to learn the outcome.
            self._waiter.on_unknown()
        else:
            self._waiter.on_result(result)

    def on_not_leader(self, leader: NodeId) -> None:
        # During a leadership transfer this replica may remain leader, so the transaction stays
        # open.
        self._transactions.reopen(self._txn_id)
        self._waiter.on_not_leader(leader)

    def on_unknown(self) -> None:
        self._waiter.on_unknown()
