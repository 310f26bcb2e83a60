"""Effects: the steps, calls and maps that have an undo. Their beginning is stored first."""

import sys
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from flo.exceptions import StepError
from flo.functions._runtime.durable import steps
from flo.functions._runtime.durable.branches import Branch
from flo.functions._runtime.durable.lookahead import guess
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.task.begun_steps import BegunSteps
from flo.functions._store.step_ids import COMPENSATE
from flo.functions._store.values import Codec, cut
from flo.wire.run_terms import NAME_BYTES_MAX, StepKind


@dataclass(slots=True, eq=False)
class Effect:
    place: steps.StepHeader
    codec: Codec[Any]
    rules: steps.StepOptions
    work: partial[Any] | None = None
    """Of a step."""
    values: Sequence[object] = ()
    """The inputs of the children."""
    is_map: bool = False
    is_job: bool = False
    """A child that can have no rollback of its own."""
    keyed_function: bytes = b""
    """That of a child with a key. Other runs may call it too."""
    preceded_by: bytes = b""
    """The key of the `ctx.compensate` before it."""
    is_guessed: bool = False
    """A `ctx.compensate` seems to follow it."""
    is_sure: bool = False
    """It has an undo, which cannot be that of another step."""
    is_joined: bool = False
    """It runs in another task than that `ctx.compensate`."""
    is_claimed: bool = False
    """The code has reached that `ctx.compensate`."""
    is_open: bool = False
    """The code has got neither its result, nor the error of a job that has failed by itself."""
    has_result: bool = False
    returned_at: int = -1
    """The run's number of steps when the code got the result."""

    @property
    def ids(self) -> list[bytes]:
        """Those of its stored steps."""
        if self.is_map:
            return [self.place.part(at).id for at in range(len(self.values))]
        return [self.place.id]

    def is_among(self, begun: BegunSteps) -> bool:
        return self.place.id in begun or self.place.part(0).id in begun


def track(
    replay: Replay, effect: Effect, operation: partial[Coroutine[Any, Any, Any]]
) -> Coroutine[Any, Any, Any]:
    """Notes an operation of a saga if it has an undo."""
    branch, journal = replay.branch(), replay.journal
    effect.preceded_by, branch.effect = branch.undo, None
    owner, effect.is_sure = None, effect.rules.undo is not None
    if effect.rules.undo is None and journal.compensates_on_cancel:
        owner, is_sure = guess(branch, sys._getframe(1))
        effect.is_guessed, effect.is_sure = bool(owner), is_sure if owner else bool(branch.leading)
    branch.lacks_undo = not (owner or effect.is_sure)
    if replay.tree.is_closed or not (effect.rules.undo or effect.is_guessed or branch.undo):
        return operation()
    journal.effects[effect.place.id] = branch.effect = effect
    if (before := replay.undos.get(branch.undo)) and (branch.leading or not before.effect):
        has_key = effect.is_sure and not (before.effect or owner or effect.rules.undo)
        replay.undos[branch.undo] = before._replace(effect=before.effect or effect, has_key=has_key)
    tracked = _run(replay, branch, owner, effect, operation)
    cast(Any, tracked).__name__ = operation.func.__name__  # It names the branch of a task.
    return tracked


async def _run(
    replay: Replay,
    asker: Branch,
    owner: Branch | None,
    effect: Effect,
    operation: Callable[[], Coroutine[Any, Any, Any]],
) -> object:
    journal, key = replay.journal, effect.place.id
    if asker.parent and asker.parent.undo == asker.undo:
        asker.parent.leading = ""
    asker.undo, asker.leading, effect.is_open = b"", "", True
    if owner and owner is not replay.branch():
        effect.is_joined = True
        owner.joined.append(effect)
    if replay.probe is not None and key in replay.probe.results and not replay.probe.began.done():
        return await replay.probe.answer(key)
    if (undo := effect.rules.undo) is not None:
        journal.stored.pop(COMPENSATE + key, None)
        if key not in journal.undos and not (replay.failure or replay.tree.is_closed):
            name = cut(f"compensate {undo.name}", NAME_BYTES_MAX)
            steps.remember(
                replay, steps.StepHeader(COMPENSATE + key, name, StepKind.VALUE.value), b""
            )
            journal.undos[key], journal.must_store = name, True
    try:
        result = await operation()
    except StepError as error:
        effect.is_open = not effect.is_job or error.error_type in (None, "TimeoutError")
        raise
    effect.is_open, effect.returned_at = False, journal.count
    return result
