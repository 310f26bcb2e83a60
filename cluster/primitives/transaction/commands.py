"""The commit of a transaction, which makes all its changes or none.

Before the commit, only the leader knows the transaction: see `cluster.partition.transactions`. The
outcome is remembered for a while, so that a client can ask again after a lost answer, even at
another leader.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from cluster.primitives.kv import history, keyspace
from cluster.primitives.transaction.outcomes import Outcome, read_outcome
from cluster.state.overlay import Overlay

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.primitives.context import Context
    from cluster.primitives.kv.kept import Kept
    from cluster.primitives.transaction.layouts import TxnCommitCommand
    from cluster.state.commands import Result
    from cluster.state.store import ReadTransaction


def make_commit(
    handlers: Mapping[int, Callable[..., Result]],
) -> Callable[[Context, TxnCommitCommand], Result]:
    """Makes the handler of a commit, which runs its operations with `handlers`."""

    def commit(context: Context, command: TxnCommitCommand) -> Result:
        """Makes all changes under one revision, or returns the first refusal."""
        txn_id, operations = command[4:]
        known = read_outcome(context.txn, txn_id)
        if known is not None:
            return 0, known.revision, known.operations
        below, overlay = context.txn, Overlay(context.txn)
        with context.as_one(overlay):
            for code, *arguments in operations:
                result = handlers[code](context, (code, 0, 0, 0, *arguments))
                if result[0] != 0:
                    # Its writes are dropped. The skipped revision is harmless.
                    return result
            _keep_history(context, below)
        overlay.write_to(below)
        outcome = Outcome(context.stamp_ms, context.revision, len(operations))
        context.outcomes.keep(context.txn, txn_id, outcome)
        return 0, outcome.revision, outcome.operations

    return commit


def _keep_history(context: Context, below: ReadTransaction) -> None:
    """Keeps the versions that were visible before the commit, not those that the commit itself
    wrote and replaced. `below` is the state before it."""
    for full in context.changed:
        before, after = keyspace.get(below, full), keyspace.get(context.txn, full)
        recent = context.recent.gone if after is None else context.recent.written
        recent.add(context.revision, full)
        if after is None:
            if before is not None:
                history.bury(context, full, before)
            continue
        writes = 0 if before is None else before.writes
        kept: Kept | None = None
        if before is not None:
            kept = history.keep(context, full, before)
        elif context.graves.count:
            writes, kept = history.revive(context, full)
        if (after.writes, after.kept) != (writes + 1, kept):
            keyspace.put(context.txn, full, replace(after, writes=writes + 1, kept=kept))
