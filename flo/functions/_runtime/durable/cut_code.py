"""The code of a step that goes on when its branch is cancelled, or its time is over."""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING

from flo.exceptions import ValidationError
from flo.functions._runtime.durable import refusals
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.interruption import leftovers
from flo.functions._runtime.interruption.leftovers import Pending
from flo.functions._runtime.user_code.scope import running
from flo.functions._store.step_ids import CUT
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import StepKind, StepStatus

if TYPE_CHECKING:
    from flo.functions._runtime.durable.effects import Effect

SHIELD_S = 30.0
"""How long async code goes on, as a cancellation would not stop a request that it has sent."""
GUESSED_SHIELD_S = 5.0
"""The same beside a `ctx.compensate`, which may belong to another step."""
RESULT_S = 60.0
"""How long a task waits for the result. A rollback waits longer for the end of the code."""
_LOOK_S = 0.25


async def shielded(
    replay: Replay, work: Awaitable[object], results: list[object], *, is_declared: bool
) -> object:
    """Runs the async code of an effect."""

    def note(task: Pending) -> None:
        del replay.shielded[task]
        if not task.cancelled() and task.exception() is None:
            results.append(task.result())

    task = asyncio.ensure_future(work)
    replay.shielded[task] = results
    task.add_done_callback(note)
    try:
        return await asyncio.shield(task)
    finally:
        if not task.done():
            timer = task.get_loop().call_later(
                SHIELD_S if is_declared else GUESSED_SHIELD_S, task.cancel
            )
            task.add_done_callback(lambda _: timer.cancel())
        del task  # Its error's traceback holds this frame.


def follow(replay: Replay, effect: "Effect | None") -> None:
    """For the calling step, which was just cut off. An effect's late result is stored."""
    if (attempt := running.get()) is None:
        return

    def owns(context: Context) -> bool:
        return context.get(running) is attempt

    left = [task for task, results in replay.shielded.items() if results is attempt.results]
    left += [*replay.host.calls_in(owns), *leftovers.threads_of(owns)]
    replay.journal.timeouts.add_cut_code(left)
    if effect is None or (
        replay.journal.timeouts.goes_on and not (effect.is_guessed or effect.rules.undo)
    ):
        return  # Nothing needs the result, and timed-out code has its marker.
    if attempt.results is not None and (left or attempt.results):
        replay.running += 1
        work = _store_result(replay, effect, left, attempt.results)
        task = Context().run(asyncio.create_task, work, name="flo cut step")
        replay.followers.add(task)
        task.add_done_callback(replay.followers.remove)


async def _store_result(
    replay: Replay, effect: "Effect", left: list[Pending], results: list[object]
) -> None:
    journal, (step_id, name, _) = replay.journal, effect.place
    for _ in range(round(RESULT_S / _LOOK_S)):
        # A worker's stop does not wait for timed-out code.
        if not left or (replay.host.stopping and journal.timeouts.has_expired):
            break
        left = list((await asyncio.wait(left, timeout=_LOOK_S))[1])
    replay.running -= 1
    # Only once, since each new step gives the run new attempts.
    if results and step_id not in journal.late_results:
        with suppress(ValidationError):  # Then the step has no result.
            output = refusals.encoded(journal, effect.codec, results[0], "the result")
            journal.late_results[step_id] = output
            new = NewStep(CUT + step_id, name, StepKind.VALUE.value, StepStatus.DONE.value, output)
            journal.give_turn(journal.add(new))
    replay.checkpoint_now()
