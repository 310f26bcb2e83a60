"""The undos of a durable function, and how its code tells that it is a saga."""

import sys
from functools import partial
from inspect import CO_COROUTINE
from typing import TYPE_CHECKING, Any, NamedTuple

from flo.functions._runtime.durable import refusals, steps
from flo.functions._runtime.durable.asyncio_internals import frames_of
from flo.functions._runtime.durable.effects import Effect
from flo.functions._runtime.durable.lookahead import asks_context
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.task.journal import (
    Journal,
)
from flo.functions._store.step_fingerprints import StepFingerprint
from flo.functions._store.step_ids import COMPENSATE, ROLLBACK
from flo.functions.app import Function
from flo.wire.messages.run import NewStep
from flo.wire.run_terms import StepKind, StepStatus

if TYPE_CHECKING:
    from types import FrameType

_VALUE, _DONE = StepKind.VALUE.value, StepStatus.DONE.value


class Compensation(NamedTuple):
    name: str
    work: partial[Any]
    rules: steps.StepOptions
    function: Function[Any, Any] | None = None
    """Whose code it is."""
    effect: Effect | None = None
    has_key: bool = False
    """It surely belongs to that effect, and so gets its idempotency key."""
    key: bytes = b""
    identity: bytes = b""
    """Unlike the key, it is the same in a replay that has registered more undos before."""


def register(replay: Replay, undo: Compensation, mark: StepFingerprint) -> None:
    """Stores that there is an undo, so that a replay which does not come here knows of its lack."""
    place = steps.place_of(replay, StepKind.VALUE, f"compensate {undo.name}")
    replay.ask(COMPENSATE + place.id, mark)
    if replay.tree.is_closed:
        return
    key, branch = place.id, replay.branch()
    effect = branch.effect if branch.effect is not None and branch.effect.is_guessed else None
    identity = key.rpartition(b"#")[0] + mark.digest + (effect.place.id if effect else b"")
    claimed = {it for it in (effect, *branch.joined) if it and not it.is_claimed}
    has_key = len(claimed) == 1 and all(it.is_sure for it in claimed)
    if branch.joined:
        effect = branch.effect = branch.joined[-1]
    for each in claimed:
        each.is_claimed = True
    undo = undo._replace(effect=effect, has_key=has_key, key=key, identity=identity)
    if replay.policy.compensate_on_cancel:
        follows = effect.is_sure if effect else branch.lacks_undo
        name = "?" if effect else getattr(undo.work.func, "__name__", undo.name)
        branch.undo, branch.leading, branch.joined = key, "" if follows else name, []
    if replay.probe is not None:
        replay.journal.stored.pop(COMPENSATE + key, None)
        replay.probe.note(undo)
        return
    is_new = COMPENSATE + key not in replay.journal.stored and not replay.is_sealed
    if is_new and undo.function is not None:
        steps.admit(replay, place, refusals.verify_options, undo.function, undo.rules)
    if replay.policy.compensate_on_cancel:
        # Directly after an effect, a crash leaves enough to find this undo again.
        is_found = effect is not None and effect.returned_at == replay.journal.count
        replay.journal.must_store |= is_new and not is_found
    steps.remember(replay, place._replace(id=COMPENSATE + key), b"")
    is_stopped = replay.is_sealed and replay.journal.stop is not None
    if is_stopped and key not in replay.journal.undos and not replay.branch().is_cut_off:
        # The run was stopped between the end of a step or a call and this registration.
        # The undo may be that of a post in between, which therefore leaves too.
        for step, unsent in replay.withheld:
            replay.journal.give_turn(replay.journal.add(step, unsent))
        replay.withheld.clear()
        is_new = True
    if is_new:
        replay.journal.undos[key] = place.name
    replay.undos[key] = undo


def foresee(replay: Replay) -> None:
    """Notes whether the code that asks for a step or a call has `ctx.compensate`. Until an undo is
    registered, only this tells a saga from a function that a cancel shall interrupt."""
    journal = replay.journal
    if not replay.policy.compensate_on_cancel or journal.expects_undo or journal.undos:
        return
    frame: FrameType | None = sys._getframe(2)
    if frame is replay.searched_frame and replay.tree.size == 1:
        return
    replay.searched_frame, is_in_task = frame, False
    while frame is not None:
        code = frame.f_code
        if code.co_flags & CO_COROUTINE:
            is_in_task = True
        elif is_in_task:
            break
        if "compensate" in code.co_names:
            journal.expects_undo = True
            return
        frame = frame.f_back
    if is_in_task and replay.tree.size > 1 and not replay.has_searched:
        replay.has_searched = True
        journal.expects_undo = may_register(replay)


def may_register(replay: Replay) -> bool:
    """Whether the code of a living branch has `ctx.compensate`. If a branch fails before any has
    registered an undo, only this tells a saga from a function that shall fail at once."""
    frames = (frame for task in replay.tree.branches for frame in frames_of(task))
    asks = partial(asks_context, is_wide=replay.policy.compensate_on_cancel)
    return any("compensate" in each.f_code.co_names and asks(each) for each in frames)


def begin(journal: Journal, error: bytes) -> None:
    """Makes the next report begin the rollback. Its step also gives the run new attempts."""
    journal.rollback = error
    journal.give_turn(journal.add(NewStep(ROLLBACK, b"rollback", _VALUE, _DONE, error)))
