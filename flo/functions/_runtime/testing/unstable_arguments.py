"""Finds, for `flo.testing`, arguments that differ between two replays of the same code."""

import asyncio
import inspect
import warnings
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from typing import Any

from flo.functions._runtime.determinism.checking import replay_only
from flo.functions._runtime.determinism.matching import ReplayMismatch
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._store.step_fingerprints import PLAIN, StepFingerprints
from flo.functions._store.step_ids import ROLLBACK
from flo.functions.app import Function
from flo.wire.messages.run import RunHistoryEntry, Task
from flo.wire.messages.run_memos import join_memo, split_memo
from flo.wire.run_terms import StepStatus

_REPLAY_S = 5.0


async def replay_uncompared(
    host: WorkerRuntime,
    function: Function[Any, Any],
    task: Task,
    notes: Iterable[RunHistoryEntry],
    compared: int,
) -> ReplayMismatch | None:
    """Replays an ended run as after a crash, if a step with arguments lies behind the `compared`
    ones. The last such step is shown as open, so that the code behind it does not run again."""
    data = split_memo(task.memo)[0]
    marks = StepFingerprints(data)
    marks.restore(notes)
    steps = list(takewhile(lambda step: step.id != ROLLBACK, task.steps))
    while len(steps) > compared and (marks.get(len(steps) - 1) or PLAIN).digest == PLAIN.digest:
        steps.pop()
    if len(steps) <= compared:
        return None
    steps[-1] = steps[-1]._replace(status=StepStatus.OPEN.value, order=0)
    task = task._replace(steps=tuple(steps), step_count=len(steps), memo=join_memo(data, b""))
    with suppress(TimeoutError):
        async with asyncio.timeout(_REPLAY_S):
            # In its own task, since it sets context variables.
            return (await asyncio.create_task(replay_only(host, function, task)))[1]
    return None


def warn_of(function: Function[Any, Any], mismatch: ReplayMismatch | None) -> None:
    if mismatch is None or not mismatch.is_of_arguments:
        return
    effect = "blocks the run" if function._policy.blocks_mismatch else "gets the stored result"
    code = getattr(inspect.unwrap(function._code), "__code__", None)
    warnings.warn_explicit(
        f"{function.name} passes arguments that differ between replays: {mismatch.text}. On a"
        f" worker such a replay {effect}. Make the value in a step, with ctx.now() or with"
        " ctx.random, or set compare_arguments=False",
        RuntimeWarning,
        code.co_filename if code else function.name,
        code.co_firstlineno if code else 0,
    )
