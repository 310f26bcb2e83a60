"""Carries posts out: in place, or when the outbox relay of another partition delivers them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from cluster.gate.refusals import malformed, out_of_range
from cluster.levels import (
    DEPLOYS,
    ENGINE,
    FLOW_CONTROL,
    HISTORY,
    KEYED_APPENDS,
    LARGE_RUNS,
    ORIGINS,
    ROLLBACK_OUTCOMES,
    RUNS,
    WITHDRAWN_CALLS,
    WRITE_RECEIPTS,
)
from cluster.primitives.kv.operations import DELETE, INCR, INCR_TTL, PUT
from cluster.primitives.queue.commands import enqueue_posted
from cluster.primitives.queue.layouts import ENQUEUE
from cluster.primitives.queue.operations import QUEUE_OPERATIONS
from cluster.primitives.runs import layouts, messages, orders, receipts, refusals, starting, system
from cluster.primitives.stream.layouts import STREAM_APPEND, STREAM_APPEND_KEYED
from cluster.primitives.stream.operations import STREAM_OPERATIONS
from cluster.state.checksum import seal, unseal
from cluster.state.commands import ARGUMENTS_AT, CODE_AT, NESTED_ARGUMENTS_AT, NESTED_SHIFT
from cluster.state.fields import FLAG, U64, CommandListField, Number
from cluster.state.store import Table
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.engine_terms import MARK
from flo.wire.messages.run import RunControl
from flo.wire.messages.run_rules import FIRST_RULES, LATER_RULES, row_of_rules
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, STEPS_MAX, RunControlAction, StepStatus
from flo.wire.runs import run_ops
from flo.wire.runs import run_shapes as shapes
from flo.wire.shapes import OptionalShape

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result
    from cluster.state.fields import Layout
    from flo.wire.status import Refusal

_RECORDS_MAX: Final = 10_000
_ORDERS_MAX: Final = 8
"""An order may rewrite all steps of its run, and new rules may let in a thousand runs."""
_CONDITIONS: Final = ("if_absent", "if_present", "cas", "txn")

_WRITES: Final = {
    each.code: each
    for each in (PUT, DELETE, INCR, INCR_TTL, *QUEUE_OPERATIONS, *STREAM_OPERATIONS)
    if each.code
    in (
        PUT.code,
        DELETE.code,
        INCR.code,
        INCR_TTL.code,
        ENQUEUE,
        STREAM_APPEND,
        STREAM_APPEND_KEYED,
    )
}
_OF_CLIENTS: Final[dict[object, Layout]] = {
    **{code: each.layout for code, each in _WRITES.items()},
    run_ops.START: shapes.PLAIN_START,
    layouts.ORIGIN_START: shapes.START.shapes,
    run_ops.SEND: shapes.SEND.shapes,
    run_ops.ORDER: shapes.ORDER.shapes,
    run_ops.RULE: shapes.RULE.shapes,
    run_ops.HEAR: shapes.HEAR.shapes,
}
_TO: Final = shapes.START.shapes[:2]
_STEP: Final = shapes.STEP_NUMBER
_ENDED: Final[Number] = Number(int(StepStatus.DONE), int(StepStatus.DROPPED))
_CHILD: Final[Layout] = (*shapes.PLAIN_START, shapes.RUN, shapes.ANY_NAME, OptionalShape(_STEP))
_OF_RUNS: Final[dict[object, Layout]] = {
    layouts.START_CHILD: _CHILD,
    layouts.ORIGIN_CHILD: (*_CHILD, *shapes.ORIGIN),
    layouts.JOIN: (*_TO, shapes.RUN, _STEP),
    layouts.REJOIN: (*_TO, shapes.RUN, _STEP),
    layouts.LEAVE: (*_TO, shapes.RUN, _STEP),
    layouts.WITHDRAW: (*_TO, shapes.RUN, _STEP),
    layouts.ANSWER: (*_TO, _STEP, shapes.RUN, _ENDED, shapes.LARGE_DATA, shapes.ANY_NAME),
    layouts.FORGET: (_TO[0], shapes.ANY_NAME, shapes.RUN),
    layouts.RECEIPT: (*_TO, _STEP, U64, shapes.ANY_NAME),
}
_OF_RUNS[layouts.TRACKED] = (*_TO, _STEP, U64, FLAG, CommandListField(_OF_CLIENTS | _OF_RUNS, 1))
_STARTS: Final = (run_ops.START, layouts.START_CHILD)
_OF_OUTBOXES: Final = frozenset((*_WRITES, run_ops.START, layouts.ORIGIN_START))
_DATA_AT: Final[dict[int, int]] = {
    **dict.fromkeys((*_STARTS, layouts.ORIGIN_START, layouts.ORIGIN_CHILD), layouts.START_INPUT_AT),
    layouts.ANSWER: layouts.ANSWER_OUTPUT_AT,
}
_STEP_AT: Final[dict[int, int]] = {
    **dict.fromkeys((layouts.START_CHILD, layouts.ORIGIN_CHILD), layouts.CHILD_STEP_AT),
    **dict.fromkeys((layouts.JOIN, layouts.REJOIN, layouts.LEAVE), layouts.CALLER_STEP_AT),
    run_ops.ORDER: layouts.ORDER_STEP_AT,
    layouts.ANSWER: layouts.ANSWER_STEP_AT,
    run_ops.HEAR: layouts.HEAR_STEP_AT,
}
"""Where commands have the fields whose limits level `LARGE_RUNS` has raised."""
_LEAVES: Final = (layouts.LEAVE, layouts.WITHDRAW)
_OF_ENGINE: Final = frozenset((run_ops.RULE, run_ops.HEAR, layouts.FORGET))
POSTS: Final[CommandListField] = CommandListField(_OF_CLIENTS, ITEMS_MAX)
"""The posts of a report or commit."""
ALL_POSTS: Final[CommandListField] = CommandListField({**_OF_CLIENTS, **_OF_RUNS}, ITEMS_MAX)

_HANDLERS: Final[dict[int, Callable[[Context, Any], object]]] = {
    **{code: each.run for code, each in _WRITES.items()},
    ENQUEUE: enqueue_posted,
    run_ops.START: starting.start_posted,
    layouts.ORIGIN_START: starting.start_posted,
    run_ops.SEND: messages.send_posted,
    run_ops.ORDER: orders.order,
    run_ops.RULE: starting.rule,
    run_ops.HEAR: messages.hear,
    layouts.FORGET: system.forget,
    layouts.START_CHILD: starting.start_child,
    layouts.ORIGIN_CHILD: starting.start_child,
    layouts.JOIN: messages.join,
    layouts.REJOIN: messages.rejoin,
    layouts.LEAVE: messages.leave,
    layouts.WITHDRAW: messages.withdraw,
    layouts.ANSWER: messages.answer,
    layouts.RECEIPT: receipts.receive,
}


def refuse_posts(requests: tuple[Any, ...]) -> Refusal | None:
    """Refuses requests that cannot be posted, before they reach the log."""
    records = 0
    for request in requests:
        op = OP_OF_REQUEST[type(request)]
        if op.code not in _OF_CLIENTS:
            return malformed(f"{op.name} cannot be sent through the outbox of a run or transaction")
        for name in _CONDITIONS:
            condition = getattr(request, name, None)
            if condition is not None and condition is not False:
                return malformed(
                    f"{op.name} in an outbox cannot have {name}: it is applied later, and returns "
                    "no result"
                )
        early = _WRITES[op.code].early if op.code in _WRITES else None
        refusal = None if early is None else early(request)
        if refusal is not None:
            return refusal
        records += len(getattr(request, "records", ()))
    orders_made = sum(
        [isinstance(request, RunControl | FunctionDefineWithRules) for request in requests]
    )
    if orders_made > _ORDERS_MAX:
        return out_of_range(
            f"too many run control commands in the outbox: {orders_made}, at most {_ORDERS_MAX}"
        )
    if records > _RECORDS_MAX:
        return out_of_range(
            f"too many stream records in the outbox: {records}, at most {_RECORDS_MAX}"
        )
    return None


def to_posts(requests: tuple[Any, ...]) -> tuple[Fields, ...]:
    """Requests as they stand in the log."""
    posts: list[Fields] = []
    for request in requests:
        code = OP_OF_REQUEST[type(request)].code
        if code in _WRITES:
            posts.append((code, *_WRITES[code].arguments(request)))
        elif code == run_ops.START:
            posts.append(_start_post(request))
        else:
            posts.append((code, *(rule_arguments(request) if code == run_ops.RULE else request)))
    return tuple(posts)


def _start_post(start: Fields) -> Fields:
    if has_origin(start):
        return layouts.ORIGIN_START, *start
    return run_ops.START, *start[:8]


def has_origin(start: Fields) -> bool:
    """Whether a `RunStart` has a key, headers or a scheduled time."""
    return bool(start[8] or start[9] or start[10])


def rule_arguments(body: FunctionDefineWithRules) -> Fields:
    return *body[:-1], row_of_rules(body.rules)


def level_of_rule(command: Fields) -> int:
    """Also of a posted one."""
    rules = command[layouts.LAST_RULES_AT]
    if len(rules) > LATER_RULES:
        return FLOW_CONTROL
    return HISTORY if len(rules) > FIRST_RULES else ENGINE


def level_of_posts(command: Fields) -> int:
    """The level that a command needs whose last field are posts."""
    level = RUNS
    for post in command[layouts.LAST_POSTS_AT]:
        if post[CODE_AT] == INCR_TTL.code:
            level = max(level, INCR_TTL.level)
        elif post[CODE_AT] in (layouts.TRACKED, layouts.RECEIPT):
            level = max(level, WRITE_RECEIPTS)
        elif _is_large(post):
            level = max(level, LARGE_RUNS)
        elif post[CODE_AT] in (layouts.ORIGIN_START, layouts.ORIGIN_CHILD):
            level = max(level, ORIGINS)
        elif post[CODE_AT] == layouts.WITHDRAW:
            level = max(level, WITHDRAWN_CALLS)
        elif post[CODE_AT] == STREAM_APPEND_KEYED:
            level = max(level, KEYED_APPENDS)
        elif post[CODE_AT] == run_ops.ORDER:
            level = max(level, _level_of(post[layouts.ORDER_ORDER_AT - NESTED_SHIFT]))
        elif post[CODE_AT] == run_ops.RULE:
            level = max(level, ENGINE, level_of_rule(post))
        elif post[CODE_AT] in _OF_ENGINE or (
            post[CODE_AT] in _STARTS and _has_marks(post[layouts.START_LABELS_AT - NESTED_SHIFT])
        ):
            level = max(level, ENGINE)
    return level


def _is_large(post: Fields) -> bool:
    code: int = post[CODE_AT]
    if code in _DATA_AT and len(post[_DATA_AT[code] - NESTED_SHIFT]) > DATA_BYTES_MAX:
        return True
    return code in _STEP_AT and _is_late(post[_STEP_AT[code] - NESTED_SHIFT])


def _is_late(step: int | None) -> bool:
    return step is not None and step > STEPS_MAX


def level_of_order(command: Fields) -> int:
    order, step = command[layouts.ORDER_ORDER_AT], command[layouts.ORDER_STEP_AT]
    return max(LARGE_RUNS if _is_late(step) else RUNS, _level_of(order))


def level_of_event(command: Fields) -> int:
    return LARGE_RUNS if _is_late(command[layouts.HEAR_STEP_AT]) else ENGINE


def _level_of(order: int) -> int:
    if order > RunControlAction.UNBLOCK:
        return ROLLBACK_OUTCOMES
    return (
        DEPLOYS
        if order > RunControlAction.DELETE
        else HISTORY
        if order > RunControlAction.PATCH
        else RUNS
    )


def level_of_start(command: Fields) -> int:
    if len(command[layouts.START_INPUT_AT]) > DATA_BYTES_MAX:
        return LARGE_RUNS
    return ENGINE if _has_marks(command[layouts.START_LABELS_AT]) else RUNS


def level_of_origin_start(command: Fields) -> int:
    return max(ORIGINS, level_of_start(command))


def _has_marks(labels: tuple[bytes, ...]) -> bool:
    """Lower levels would take a mark for a label, which no worker has."""
    return any(each.startswith(MARK) for each in labels)


def commit_system(context: Context, command: Fields) -> Result:
    """Changes system keys and makes posts, all or none."""
    namespace, expected, writes, posts = command[ARGUMENTS_AT:]
    # Work for this partition continues while another one has no majority.
    here = context.posts.partition
    if context.posts.is_full and any(context.posts.target_of(each) != here for each in posts):
        return refusals.posts_full(context.level)
    refusal = system.check(context, namespace, expected)
    if refusal is not None:
        return refusal
    system.write(context, namespace, writes)
    revision = context.revision
    for post in posts:
        context.posts.add(context, post)
    carry_out(context)
    return 0, revision, len(writes)


def carry_out(context: Context) -> None:
    """Runs the posts for this partition, and those that they make. A refused one has no effect."""
    here = context.posts.here
    while here:
        post = here.popleft()
        cancels = post[CODE_AT] in _LEAVES or (
            post[CODE_AT] == run_ops.HEAR and post[layouts.HEAR_STEP_AT - NESTED_SHIFT] is None
        )
        if cancels and context.posts.room <= 0:
            context.posts.add(context, post, can_wait=True)
        else:
            result = _apply(context, post)
            if post[CODE_AT] in _OF_OUTBOXES:
                receipts.log_rejection(context, post, cast("Result", result))


def _apply(context: Context, post: Fields) -> object:
    command = (post[CODE_AT], 0, 0, 0, *post[NESTED_ARGUMENTS_AT:])
    if post[CODE_AT] != layouts.TRACKED:
        return _HANDLERS[post[CODE_AT]](context, command)
    for inner in post[layouts.LAST_POSTS_AT]:
        receipts.answer(context, command, cast("Result", _apply(context, inner) or (0,)))
    return None


def deliver(context: Context, command: Fields) -> Result:
    """Runs the posts that are new here, and answers the number of the last one from the source."""
    source, numbers, posts = command[ARGUMENTS_AT:]
    key = b"in" + source.to_bytes(2, "big")
    row = context.txn.get(Table.META, key)
    last = 0 if row is None else int.from_bytes(unseal(Table.META, key, row), "big")
    for number, post in zip(numbers, posts, strict=False):
        if number > last:
            last = number
            context.posts.here.append(post)
            carry_out(context)
            if context.posts.room <= 0:
                break
    context.txn.put(Table.META, key, seal(key, last.to_bytes(8, "big")))
    return 0, last


def delivered(context: Context, command: Fields) -> Result:
    """Removes posts that their target has; answers whether all of them are gone."""
    _, _, _, _, target, last = command
    return 0, context.posts.remove(context.txn, target, last)
