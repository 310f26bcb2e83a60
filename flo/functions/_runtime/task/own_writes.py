"""Lets a run read its own outbox writes. The cluster notes their delivery in their steps."""

import asyncio
import logging
from typing import TYPE_CHECKING

from flo.functions._store.values import text_of
from flo.wire.messages.run import NewStep, Post, RunDetails, RunSendSignal, RunStart
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import UNDELIVERED, StepKind

if TYPE_CHECKING:
    from flo.functions._runtime.task.journal import Journal

WAIT_S = 0.5
_DELAY_MIN_MS, _DELAY_MAX_MS = 50, 30_000

_logger = logging.getLogger("flo.worker")


def is_write(step: NewStep, post: Post) -> bool:
    is_tracked = step.kind == StepKind.POST and step.pooled
    return is_tracked and not isinstance(post, RunStart | RunSendSignal)


async def wait(journal: "Journal", wait_s: float, now_ms: int) -> int:
    """Empties `journal.undelivered` and returns 0, or returns a delay for the run, which grows
    with the age of the write."""
    clock = asyncio.get_running_loop().time
    until_s, seen, left_ms = clock() + wait_s, None, 0
    while journal.undelivered:
        first = journal.undelivered[0]
        page = await journal.read(first, seen, left_ms)
        journal.undelivered = [it for it in journal.undelivered if _is_left(page, it - first)]
        seen, left_ms = None, 0
        if first in journal.undelivered and page.summary is not None:
            seen, left_ms = page.summary.change, round(1000 * (until_s - clock()))
            if left_ms <= 0:
                age_ms = now_ms - page.steps[0].ended_ms
                return min(max(age_ms // 4, _DELAY_MIN_MS), _DELAY_MAX_MS)
    return 0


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
