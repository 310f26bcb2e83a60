"""Finds the code and the rollbacks of child runs for which a rollback must wait."""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from flo._rpc.retry_loop import insist
from flo.exceptions import ConflictError, NotFoundError
from flo.functions._store import timeout_markers as markers
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import text_of
from flo.wire.messages.run import RunControl, RunDetails, RunGet, RunSummary, Step
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.messages.run_sagas import UNFINISHED
from flo.wire.run_terms import RunControlAction, RunState, StepKind, StepStatus

_ON_THE_WAY_MS = 5000
"""How long the start or the cancel of a child is given to reach its partition."""
_COMPLETED_MAX = 100


class Obstacle(NamedTuple):
    text: str
    is_awaited: bool = True
    has_ended: bool = False


async def read(gateway: Gateway, run: bytes, *, whole: bool = False) -> RunDetails:
    """Without a summary if the run does not exist."""
    body = RunGet(gateway.namespace, run, whole=whole)
    try:
        found: RunDetails = await insist(partial(gateway.ask, body, slot_of_id(run)))
    except NotFoundError:
        return RunDetails(None)
    return found


async def has_code_left(gateway: Gateway, run: RunSummary) -> bool:
    """Whether code of one of its former tasks still executes."""
    ask = partial(markers.exist, gateway, slot_of_id(run.run), markers.scope_of_cut(run.run))
    return run.has_stopped_code or await insist(ask)


async def calls_among(gateway: Gateway, steps: Iterable[Step]) -> list[Step]:
    """Those to look at. A completed child may have cut a step off, but there may be too many to
    read, so earlier ones count only if a marker leads to them."""
    calls = [each for each in steps if each.kind == StepKind.CALL and each.child]
    completed = [each for each in calls if each.status == StepStatus.DONE]
    if earlier := completed[:-_COMPLETED_MAX]:
        marked = await _marked_with_ancestors(gateway)
        completed[:-_COMPLETED_MAX] = [each for each in earlier if each.child in marked]
    return [each for each in calls if each.status != StepStatus.DONE] + completed


async def _marked_with_ancestors(gateway: Gateway) -> set[bytes]:
    found: set[bytes] = set()
    for run in await insist(partial(markers.runs_with_cut_code, gateway)):
        while run and run not in found:
            found.add(run)
            run = (await read(gateway, run, whole=True)).parent
    return found


async def obstacle_of(
    gateway: Gateway, call: Step, continued_ms: int, seen: set[bytes], *, has_undo: bool
) -> Obstacle | None:
    """Of a child and its descendants. Continues rollbacks that ended before `continued_ms`."""
    seen.add(call.child)
    child = (await read(gateway, call.child)).summary
    name = f"the child run {format_id(call.child)}"
    is_unanswered = call.status in (StepStatus.ABANDONED, StepStatus.ELAPSED, StepStatus.CUT)
    is_recent = is_unanswered and gateway.now_ms() - call.ended_ms < _ON_THE_WAY_MS
    if child is None:
        return Obstacle(f"{name} has not started yet") if is_recent else None
    if child.state < RunState.COMPLETED:
        if child.rollback or not child.key or is_recent:
            return Obstacle(f"{name} has not ended")
        is_executing = child.state == RunState.HELD
        return Obstacle(f"{name} goes on for other callers", is_executing) if has_undo else None
    if await has_code_left(gateway, child):
        return Obstacle(f"the code of {name} is still executing")
    if child.rollback == UNFINISHED:
        if is_continued := child.ended_ms < continued_ms:
            order = RunControl(gateway.namespace, child.run, RunControlAction.ROLL_BACK.value)
            with suppress(ConflictError, NotFoundError):
                await insist(partial(gateway.write, order, slot_of_id(child.run)))
        return Obstacle(f"{name} has left: {text_of(child.not_undone)}", is_continued, True)
    steps: list[Step] = []
    if not child.rollback:  # Else that has waited for them.
        with suppress(NotFoundError):
            steps = await insist(partial(gateway.steps, child.run, (), child.step_count))
    found = [
        await obstacle_of(gateway, each, continued_ms, seen, has_undo=False)
        for each in await calls_among(gateway, steps)
        if each.child not in seen
    ]
    return max(filter(None, found), key=lambda each: each.is_awaited, default=None)
