"""Refuses a map that cannot fit into its run, before any of its children starts."""

import asyncio
from collections.abc import Sequence

from flo.exceptions import ValidationError
from flo.functions._runtime.durable import refusals
from flo.functions._runtime.durable.replay import Replay
from flo.functions._store.gateway import Target, encode_input, verify_input
from flo.functions._store.value_limits import HIGHER_LIMITS
from flo.wire.run_terms import LARGE_RUN_BYTES_MAX, LARGE_STEPS_MAX, RUN_BYTES_MAX

_VALUES_PER_PASS = 500
"""Between two passes of the event loop, which also renews the leases."""


def check_size(replay: Replay, count: int, step_bytes: int) -> None:
    """Ends the task unless the run has room for a new map's steps, each of at least this size.
    The code cannot catch that, as a later replay might find room."""
    if replay.matcher.is_behind:
        return  # An earlier task has begun the map, and abandoned it.
    journal, is_raised = replay.journal, bool(replay.task.size_class)
    steps = journal.planned_count
    nbytes = len(replay.task.input) + count * step_bytes
    bytes_max = LARGE_RUN_BYTES_MAX if is_raised else RUN_BYTES_MAX
    if steps > journal.steps_max:
        excess = f"{steps} steps: at most {journal.steps_max}"
    elif nbytes > bytes_max:
        excess = f"{nbytes} bytes without the results: at most {bytes_max}"
    else:
        return
    later = "" if is_raised else f". Up to {LARGE_STEPS_MAX} steps need {HIGHER_LIMITS}"
    replay.refuse(
        ValidationError(
            f"with a map of {count} values the run would have {excess} allowed. No child was "
            f"started. Group the values into batches{later}"
        )
    )


async def check_values(replay: Replay, target: Target, values: Sequence[object]) -> None:
    """Raises ValidationError for the first value that is no input of `target`."""
    for count, value in enumerate(values, 1):
        data = encode_input(target, value)
        if replay.journal.is_strict:
            try:
                verify_input(target, value, data)
            except ValidationError as error:
                refusals.reject(replay, error)
        if not count % _VALUES_PER_PASS:
            await asyncio.sleep(0)
