"""Commits. `cluster.partition.transactions` has the calls of a transaction before its commit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from cluster.gate.refusals import malformed
from cluster.levels import COMMIT_CONDITIONS, RUNS
from cluster.primitives.operation import Operation
from cluster.primitives.runs.delivery import POSTS, level_of_posts, refuse_posts, to_posts
from cluster.primitives.transaction.commands import WRITES, commit, commit_if, commit_keys
from cluster.primitives.transaction.conditions import CONDITIONS
from cluster.primitives.transaction.layouts import (
    COMMIT_CHANGES_AT,
    COMMIT_CONDITIONS_AT,
    COMMIT_EXPECTED_AT,
    COMMIT_POSTS_AT,
    OPERATIONS_MAX,
    TXN_COMMIT,
)
from cluster.primitives.transaction.ranges import read_ranges
from cluster.state.fields import FLAG, NAME, U64, CommandListField, ListOf, SequenceOf
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX
from flo.wire.messages.kv import TxnCommitted
from flo.wire.messages.kv_ranges import RANGE_UNCHANGED, RANGES_MAX, KvRanges, KvRangesRead
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.runs.run_ops import COMMIT, COMMIT_IF, RANGES_READ

if TYPE_CHECKING:
    from cluster.primitives.operation import Arguments
    from cluster.primitives.view import Result
    from flo.wire.messages.run import KvCommitIf, KvCommitWithOutbox
    from flo.wire.status import Refusal


def _slot(body: KvCommitWithOutbox | KvCommitIf | KvRangesRead) -> int:
    return body.slot


def _refuse_early(body: KvCommitWithOutbox | KvCommitIf) -> Refusal | None:
    for key, _ in body.expected:
        if len(body.namespace) + len(key) > KEY_WITH_NAMESPACE_BYTES_MAX or 0 in key:
            return malformed(
                "a key in the commit's preconditions is too long, or contains a NUL byte"
            )
    for change in cast("tuple[Any, ...]", body.changes):
        op = OP_OF_REQUEST[type(change)]
        if op.code not in WRITES or change.txn is not None:
            return malformed(f"this {op.name} request is not allowed in an atomic commit")
        early = WRITES[op.code].early
        refusal = None if early is None else early(change)
        if refusal is not None:
            return refusal
    return refuse_posts(body.posts)


def _arguments(body: KvCommitWithOutbox | KvCommitIf) -> Arguments:
    changes: list[Arguments] = []
    for change in cast("tuple[Any, ...]", body.changes):
        code = OP_OF_REQUEST[type(change)].code
        changes.append((code, *WRITES[code].arguments(change)))
    expected = tuple([(body.namespace, key, version) for key, version in body.expected])
    return 0, tuple(changes), expected, to_posts(body.posts)


def _conditions(body: KvCommitIf) -> Arguments:
    return tuple([(kind, body.namespace, *fields) for kind, *fields in body.conditions])


def _refuse_if_early(body: KvCommitIf) -> Refusal | None:
    if not _CONDITIONS.allows(_conditions(body)):
        return malformed("a condition of the commit has an unknown kind, or invalid fields")
    if [kind for kind, *_ in body.conditions].count(RANGE_UNCHANGED) > RANGES_MAX:
        return malformed(f"a commit can have at most {RANGES_MAX} ranges")
    return _refuse_early(body)


def _if_arguments(body: KvCommitIf) -> Arguments:
    return *_arguments(body), _conditions(body)


def _ranges_arguments(body: KvRangesRead) -> Arguments:
    return body.namespace, body.prefixes, body.single_keys, body.values


def _to_ranges(result: Result) -> KvRanges:
    return KvRanges._make(result[1:])


def to_committed(result: Result) -> TxnCommitted:
    return TxnCommitted(cast(int, result[1]), cast(int, result[2]))


def _level_of_commit(command: tuple[Any, ...]) -> int:
    changes = [WRITES[code].level for code, *_ in command[COMMIT_CHANGES_AT]]
    return max([level_of_posts(command), *changes])


_CHANGES = CommandListField({code: each.layout for code, each in WRITES.items()}, OPERATIONS_MAX)
_COMMIT = (U64, _CHANGES, ListOf((NAME, NAME, U64), OPERATIONS_MAX), POSTS)
_CONDITIONS = CommandListField({kind: it.layout for kind, it in CONDITIONS.items()}, OPERATIONS_MAX)

TRANSACTION_OPERATIONS = (
    Operation(
        RANGES_READ,
        "read",
        (NAME, SequenceOf(NAME, RANGES_MAX), SequenceOf(NAME, OPERATIONS_MAX), FLAG),
        read_ranges,
        arguments=_ranges_arguments,
        answer=_to_ranges,
        slot=_slot,
    ),
    Operation(
        TXN_COMMIT, "write", (U64, _CHANGES), commit_keys, requests=(), rows_at=COMMIT_CHANGES_AT
    ),
    Operation(
        COMMIT,
        "write",
        _COMMIT,
        commit,
        arguments=_arguments,
        answer=to_committed,
        early=_refuse_early,
        slot=_slot,
        level=RUNS,
        needs=_level_of_commit,
        rows_at=COMMIT_EXPECTED_AT,
        lists_at=(COMMIT_CHANGES_AT, COMMIT_POSTS_AT),
    ),
    Operation(
        COMMIT_IF,
        "write",
        (*_COMMIT, _CONDITIONS),
        commit_if,
        arguments=_if_arguments,
        answer=to_committed,
        early=_refuse_if_early,
        slot=_slot,
        level=COMMIT_CONDITIONS,
        rows_at=COMMIT_EXPECTED_AT,
        lists_at=(COMMIT_CHANGES_AT, COMMIT_POSTS_AT, COMMIT_CONDITIONS_AT),
    ),
)
