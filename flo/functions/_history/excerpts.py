"""Reads a bounded part of a run's steps, for readers that share a process with a node or engine."""

from collections import deque

from flo.functions._store.gateway import Gateway
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import RUN_BYTES_MAX, STEPS_MAX, StepKind, StepStatus

OMITTED = wire.Step(b"", b"", StepKind.TRY.value, StepStatus.ELAPSED.value, b"", b"", b"", 0, 0, 0)
"""In place of a step, so that the others keep their numbers. A history shows no such try."""
EXCERPT_STEPS_MAX = STEPS_MAX + STEPS_MAX // 10
EXCERPT_BYTES_MAX = 2 * RUN_BYTES_MAX
"""A run with the standard limits stays below both."""


async def latest_steps(gateway: Gateway, run: wire.RunDetails) -> tuple[wire.Step, ...]:
    """All steps of a run that was read with its first ones; of a large run the earlier ones are
    `OMITTED`."""
    assert run.summary is not None, "the run's summary is missing from the response"
    run_id, count = run.summary.run, run.summary.step_count
    first = max(0, count - EXCERPT_STEPS_MAX)
    kept: deque[wire.Step] = deque()
    page, nbytes = run.steps[first:count], 0
    while True:
        kept += page
        nbytes += sum([len(step.output) for step in page])
        while nbytes > EXCERPT_BYTES_MAX:
            first, nbytes = first + 1, nbytes - len(kept.popleft().output)
        if (number := first + len(kept)) >= count:
            break
        body = wire.RunGet(gateway.namespace, run_id, number)
        page = (await gateway.ask(body, slot_of_id(run_id))).steps[: count - number]
        if not page:
            break  # The run was removed, or has continued as new.
    return (OMITTED,) * first + tuple(kept)
