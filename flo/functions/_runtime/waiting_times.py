"""How long a held run has waited, by its notes and the clock of its partition."""

from functools import partial

from flo._rpc.retry_loop import insist
from flo.functions._runtime.steps import backoff_ms
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunDetails, RunGet, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.run_rules import Settings
from flo.wire.run_terms import BLOCKED, StepStatus

FAILURES_AT_ONCE = 2
"""So many lost leases cause no delay: they may be the fault of another run on the same worker."""


async def crash_delay_ms(gateway: Gateway, task: Task, settings: Settings) -> int:
    """The rest of the backoff after a lost lease. The cluster makes such a run ready at once."""
    lost_ms, taken_ms = await _noted(gateway, task, b"lost")
    first_ms, most_ms = settings.backoff_first_ms, settings.backoff_max_ms
    return max(0, lost_ms + backoff_ms(first_ms, most_ms, task.failures, task.run) - taken_ms)


async def has_been_blocked_for(gateway: Gateway, task: Task, ms: int) -> bool:
    since_ms, taken_ms = await _noted(gateway, task, BLOCKED)
    if taken_ms - since_ms < ms or not since_ms:
        return False
    # Blocks share a note if the run has only waited in between. A wait has then ended.
    steps = await insist(partial(gateway.steps, task.run, task.steps, task.step_count))
    return all(taken_ms - each.ended_ms >= ms for each in steps if each.status != StepStatus.OPEN)


async def _noted(gateway: Gateway, task: Task, kind: bytes) -> tuple[int, int]:
    """The time of the last note, or 0 if it has another kind, and that of this task's begin."""
    body = RunGet(gateway.namespace, task.run, whole=True)
    run: RunDetails = await insist(partial(gateway.ask, body, slot_of_id(task.run)))
    assert run.summary is not None, "the read does not wait"
    is_noted = run.notes and run.notes[-1].kind == kind
    return run.notes[-1].at_ms if is_noted else 0, run.summary.taken_ms
