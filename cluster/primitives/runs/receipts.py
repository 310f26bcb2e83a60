"""Tells the step of an outbox write that its target has applied it, or has rejected it."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.levels import WRITE_RECEIPTS
from cluster.primitives.runs import layouts, steps
from cluster.primitives.runs.moves import note, save
from cluster.primitives.runs.record import LARGE, Run, find_run
from cluster.state.commands import (
    ARGUMENTS_AT,
    CODE_AT,
    NESTED_NAME_AT,
    NESTED_NAMESPACE_AT,
    STATUS_AT,
)
from flo.wire.limits import cut_text
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import (
    NAME_BYTES_MAX,
    NOTES_MAX,
    REJECTED,
    UNDELIVERED,
    NextRunAction,
    StepKind,
)
from flo.wire.runs.run_ops import START
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.commands import Result

logger = logging.getLogger("flo.partition")

_LOGGED_MAX: Final = 1000
"""After so many rejections, a replica logs only one in so many."""
_POST: Final = int(StepKind.POST)
_ERRORS: Final[dict[object, bytes]] = {
    int(Reason.WRONG_TYPE): b"the stored value has another type",
    int(Reason.OUT_OF_RANGE): b"the result would be out of range",
}
"""For results without a text. They are stored, so rewording one needs a new level."""


def wanted(context: Context, run: Run, report: Fields) -> dict[int, int]:
    """By index of a post, the number of its step if that asks for a receipt. The steps are stored
    already. A worker that asks has a step for each post, in the same order."""
    new, at = report[layouts.REPORT_STEPS_AT], 0
    found: dict[int, int] = {}
    for number, step in enumerate(new, run.steps - len(new)):
        kind = step[layouts.NEW_STEP_KIND_AT]
        is_done = step[layouts.NEW_STEP_STATUS_AT] == steps.DONE
        if kind == _POST and is_done and step[layouts.NEW_STEP_POOLED_AT]:
            found[at] = number
        if kind in (_POST, steps.CALL):
            at += 1
    is_paired = at == len(report[layouts.REPORT_POSTS_AT])
    return found if is_paired and context.level >= WRITE_RECEIPTS else {}


def track(context: Context, run: Run, number: int, post: Fields, next_action: int) -> Fields:
    """Nothing waits for a start or for the last writes, so only their rejection is answered."""
    is_awaited = post[CODE_AT] < START and next_action != NextRunAction.COMPLETE
    if is_awaited:
        step = steps.read_step(context.txn, run, number)
        step.detail = UNDELIVERED
        step.write(context.txn, run)
    return layouts.TRACKED, run.namespace, run.id, number, run.created_ms, is_awaited, (post,)


def answer(context: Context, command: Fields, result: Result) -> None:
    """At the target, which has carried out the post of a TRACKED."""
    namespace, run_id, number, created_ms, is_awaited, _ = command[ARGUMENTS_AT:]
    error = _error_of(result) if result[STATUS_AT] else b""
    if error or is_awaited:
        context.posts.add(context, (layouts.RECEIPT, namespace, run_id, number, created_ms, error))


def log_rejection(context: Context, post: Fields, result: Result) -> None:
    """For a write without a receipt, whose sender has been told that its commit succeeded."""
    if not result[STATUS_AT]:
        return
    posts = context.posts
    posts.rejections += 1
    if posts.rejections <= _LOGGED_MAX or posts.rejections % _LOGGED_MAX == 0:
        name: bytes = post[NESTED_NAME_AT]
        logger.warning(
            "partition %d: an outbox write to %.200r in namespace %r was %s (%d so far)",
            posts.partition,
            name.decode(errors="replace") if post[CODE_AT] < START else format_id(name),
            post[NESTED_NAMESPACE_AT].decode(errors="replace"),
            _error_of(result).decode(errors="replace"),
            posts.rejections,
        )


def _error_of(result: Result) -> bytes:
    status, text = result[STATUS_AT], result[-1]
    error = text if isinstance(text, bytes) else _ERRORS.get(status, b"code %r" % status)
    return cut_text(REJECTED + b": " + error, NAME_BYTES_MAX)


def last_rejection(context: Context, run: Run) -> bytes:
    """The text of a note that outlasts the run's steps; or empty."""
    for number in range(run.steps - 1, -1, -1):
        context.yield_points.step()
        step = steps.read_step(context.txn, run, number)
        if step.kind == _POST and step.status == steps.FAILED:
            return b"%b of the previous round was %b" % (step.name, step.detail)
    return b""


def receive(context: Context, command: Fields) -> None:
    namespace, run_id, number, created_ms, error = command[ARGUMENTS_AT:]
    run = find_run(context.txn, namespace, run_id)
    if run is not None and run.created_ms > created_ms and error and run.notes < NOTES_MAX:
        note(context, run, REJECTED, b"a write or start of an earlier round was " + error)
        save(context, run)
    if run is None or run.created_ms != created_ms or number >= run.steps:
        return
    step = steps.read_step(context.txn, run, number)
    step.detail = error
    if error and step.status == steps.DONE:
        step.status = steps.FAILED
        if run.size_class == LARGE:
            steps.index_end(context.txn, run, number, step.kind, step.status)
    step.write(context.txn, run)
    save(context, run)
