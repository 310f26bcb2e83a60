"""Lets a run read its own outbox writes. The cluster notes their delivery in their steps."""

import logging
from typing import TYPE_CHECKING

from flo.functions._store.values import text_of
from flo.wire.messages.run import NewStep, Post, RunDetails, RunStart
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import UNDELIVERED, StepKind

if TYPE_CHECKING:
    from flo.functions._runtime.task.journal import Journal

_POLL_MS = 500

_logger = logging.getLogger("flo.worker")


def is_write(step: NewStep, post: Post) -> bool:
    return step.kind == StepKind.POST and step.pooled and not isinstance(post, RunStart)


def follows_writes(step: NewStep) -> bool:
    """Whether it is a call or a checkpoint, which is stored after earlier writes have arrived."""
    return step.kind == StepKind.CALL or (step.kind == StepKind.VALUE and step.pooled)


async def poll(journal: "Journal") -> None:
    """Shortens `journal.undelivered`, or waits for a bounded time."""
    first = journal.undelivered[0]
    page = await journal.read(first)
    if page.summary is not None and page.steps and page.steps[0].detail == UNDELIVERED:
        page = await journal.read(first, page.summary.change, _POLL_MS)
    journal.undelivered = [it for it in journal.undelivered if _is_left(page, it - first)]


def _is_left(page: RunDetails, at: int) -> bool:
    if page.summary is None:
        return True
    if at >= len(page.steps):
        return bool(page.steps)
    step = page.steps[at]
    if step.detail not in (b"", UNDELIVERED):
        run = format_id(page.summary.run)
        _logger.warning("run %s: %r was %s", run, text_of(step.name), text_of(step.detail))
    return step.detail == UNDELIVERED
