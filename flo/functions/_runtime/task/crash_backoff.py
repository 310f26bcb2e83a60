"""The backoff after a lost lease, by the run's notes and the clock of its partition."""

from functools import partial

from flo._rpc.retry_loop import insist
from flo.functions._runtime.durable.steps import backoff_ms
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunDetails, RunGet, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.run_rules import FunctionRunSettings

FAILURES_AT_ONCE = 2
"""So many lost leases cause no delay: they may be the fault of another run on the same worker."""


async def crash_delay_ms(gateway: Gateway, task: Task, settings: FunctionRunSettings) -> int:
    """The rest of the backoff after a lost lease. The cluster makes such a run ready at once."""
    body = RunGet(gateway.namespace, task.run, whole=True)
    run: RunDetails = await insist(partial(gateway.ask, body, slot_of_id(task.run)))
    assert run.summary is not None, "the run's summary is missing from the response"
    if not run.notes or run.notes[-1].kind != b"lost":
        return 0
    ms = backoff_ms(settings.backoff_first_ms, settings.backoff_max_ms, task.failures, task.run)
    return max(0, run.notes[-1].at_ms + ms - run.summary.taken_ms)
