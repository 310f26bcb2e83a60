"""The commit of a transaction, which makes all its changes or none.

Before the commit, only the leader knows the transaction: see `cluster.partition.transactions`. The
outcome is remembered for a while, so that a client can ask again after a lost response, even at
another leader.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from cluster.levels import ACCESS, BOUNDED_COMMITS
from cluster.primitives.kv import history, keyspace
from cluster.primitives.kv.commands import kv_get
from cluster.primitives.kv.operations import DELETE, EXPIRE, INCR, INCR_TTL, PUT
from cluster.primitives.queue.limits import refuse_enqueues
from cluster.primitives.runs.delivery import carry_out
from cluster.primitives.runs.refusals import posts_full
from cluster.primitives.transaction.conditions import CONDITIONS
from cluster.primitives.transaction.layouts import (
    COMMIT_CHANGES_AT,
    COMMIT_CONDITIONS_AT,
    COMMIT_TXN_AT,
)
from cluster.primitives.transaction.outcomes import CommitOutcome, read_outcome
from cluster.primitives.transaction.plain import put_all_plain
from cluster.state.commands import CODE_AT, NESTED_NAME_AT, NESTED_NAMESPACE_AT, STATUS_AT
from cluster.state.overlay import Overlay
from flo.wire.routing import partition_of, routing_part
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.kv.retained_versions import RetainedVersions
    from cluster.primitives.operation import Operation
    from cluster.primitives.transaction.layouts import CommitCommand, Operations, TxnCommitCommand
    from cluster.state.commands import Result

WRITES: dict[int, Operation] = {each.code: each for each in (PUT, DELETE, INCR, INCR_TTL, EXPIRE)}
"""Operations that a transaction may contain."""

WRITTEN_MAX = 4 << 20
"""Maximum size of the values that a transaction writes. Setting a time to live counts, since it
writes the existing value again."""

_REWRITES_TOO_MUCH: Final[Result] = (
    int(Reason.TXN_TOO_LARGE),
    b"the transaction sets the time to live of more than 4 MiB of values: use several transactions",
)
_ELSEWHERE: Final[Result] = (
    int(Reason.WRONG_ROUTING_KEY),
    b"a key is in another partition than the commit: give all its keys the same {tag} in braces",
)


def commit_keys(context: Context, command: TxnCommitCommand) -> Result:
    """The commit below level 7, which has only changes of keys."""
    return commit(context, (0, 0, 0, 0, command[COMMIT_TXN_AT], command[COMMIT_CHANGES_AT], (), ()))


def commit_if(context: Context, command: tuple[Any, ...]) -> Result:
    """Commits, or returns the refusal of the first condition that does not hold."""
    for kind, *fields in command[COMMIT_CONDITIONS_AT]:
        refusal = CONDITIONS[kind].refuse(context, *fields)
        if refusal is not None:
            return refusal
    result = commit(context, command[:COMMIT_CONDITIONS_AT], command[COMMIT_CONDITIONS_AT])
    if result[STATUS_AT] == 0:
        for kind, *fields in command[COMMIT_CONDITIONS_AT]:
            apply = CONDITIONS[kind].apply
            if apply is not None:
                apply(context, *fields)
    return result


def commit(context: Context, command: CommitCommand, conditions: Sequence[Any] = ()) -> Result:
    """Makes all changes under one revision, and then the posts; or returns the first refusal."""
    _, _, _, _, txn_id, operations, expected, posts = command
    if txn_id:
        known = read_outcome(context.txn, txn_id)
        if known is not None:
            return 0, known.revision, known.operations
    elif not _are_here(context, operations, expected):  # A transaction checks each as it comes.
        return _ELSEWHERE
    if posts and context.posts.is_full:
        return posts_full(context.level)
    for namespace, key, version in expected:
        record = kv_get(context.txn, context.stamp_ms, namespace, key)
        found = 0 if record is None else record.version
        if found != version:
            return int(Reason.CAS_MISMATCH), found
    refusal = refuse_enqueues(context, posts, conditions) if context.quotas.queues else None
    if refusal is None and not put_all_plain(context, operations):
        if (
            not txn_id
            and context.level >= BOUNDED_COMMITS
            and _rewrites_too_much(context, operations)
        ):
            return _REWRITES_TOO_MUCH
        refusal = _change(context, operations)
    if refusal is not None:
        return refusal
    revision = context.revision
    if txn_id:
        owner: bytes = (
            operations[0][NESTED_NAMESPACE_AT] if operations and context.level >= ACCESS else b""
        )
        outcome = CommitOutcome(context.stamp_ms, revision, len(operations), owner)
        context.outcomes.keep(context.txn, txn_id, outcome)
    for post in posts:
        context.posts.add(context, post)
    carry_out(context)
    return 0, revision, len(operations)


def _are_here(context: Context, operations: Operations, expected: Operations) -> bool:
    """Keys usually share their tag, which is then hashed once."""
    here, count = context.posts.partition, context.posts.partition_count
    last_namespace = last_part = b""
    names = {(each[NESTED_NAMESPACE_AT], each[NESTED_NAME_AT]) for each in operations}
    names.update([(namespace, key) for namespace, key, _ in expected])
    for name in names:
        namespace: bytes = name[0]
        key: bytes = name[1]
        part = routing_part(key)
        if not part or part != last_part or namespace != last_namespace:
            if partition_of(namespace, key, count) != here:
                return False
            last_namespace, last_part = namespace, part
    return True


def _rewrites_too_much(context: Context, operations: Operations) -> bool:
    written = 0
    for each in operations:
        if each[CODE_AT] == EXPIRE.code:
            record = keyspace.get(
                context.txn, each[NESTED_NAMESPACE_AT] + b"\x00" + each[NESTED_NAME_AT]
            )
            written += 0 if record is None else len(record.value)
            if written > WRITTEN_MAX:
                return True
    return False


def _change(context: Context, operations: Operations) -> Result | None:
    """Runs all operations or none. A single one needs no overlay: if refused, it wrote nothing."""
    below = context.txn
    overlay = Overlay(below) if len(operations) > 1 else None
    only: keyspace.Record | None = None
    if len(operations) == 1:
        only = keyspace.get(
            below, operations[0][NESTED_NAMESPACE_AT] + b"\x00" + operations[0][NESTED_NAME_AT]
        )
    context.flush_streams()  # A key takes its stream with it.
    with context.as_one(below if overlay is None else overlay):
        for code, *arguments in operations:
            result: Result = WRITES[code].run(context, (code, 0, 0, 0, *arguments))
            if result[STATUS_AT] != 0:
                context.undo_streams()
                return result  # The skipped revision is harmless.
        for full in context.changed:
            keep_history(context, full, only if overlay is None else keyspace.get(below, full))
    if overlay is not None:
        overlay.write_to(below)
    return None


def keep_history(context: Context, full: bytes, before: keyspace.Record | None) -> None:
    """Keeps the version that was visible before the commit, not those that the commit itself wrote
    and replaced."""
    after = keyspace.get(context.txn, full)
    if after is None:
        context.recent.add_gone(context.revision, full)
        if before is not None:
            history.record_deletion(context, full, before)
        return
    context.recent.written.add(context.revision, full)
    if after.kind:
        history.erase(context, full, before)
        return
    writes = 0 if before is None else before.writes
    kept: RetainedVersions | None = None
    if before is not None:
        kept = history.keep(context, full, before)
    elif context.tombstones.count:
        writes, kept = history.revive(context, full)
    if (after.writes, after.kept) != (writes + 1, kept):
        keyspace.put(context.txn, full, replace(after, writes=writes + 1, kept=kept))
