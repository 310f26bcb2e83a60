"""What a strict run refuses: values that would change, and calls that a replay would break."""

import asyncio
from contextlib import suppress
from inspect import signature
from typing import TYPE_CHECKING, Any, NoReturn

from flo.exceptions import ValidationError
from flo.functions._runtime.durable import operator_waits
from flo.functions._runtime.durable.branches import current
from flo.functions._store.values import Codec

if TYPE_CHECKING:
    from functools import partial

    from flo.functions._runtime.durable.replay import Replay
    from flo.functions._runtime.durable.saga import Compensation
    from flo.functions._runtime.durable.steps import StepHeader, StepOptions
    from flo.functions._runtime.task.journal import Journal, JournalStepEntry
    from flo.functions.app import Function


def encoded(journal: "Journal", codec: Codec[Any], value: object, what: str) -> bytes:
    """The result of a step or of a function. Raises ValidationError."""
    data = codec.encode(value, what)
    if journal.is_strict:
        codec.verify(value, data, what)
    return data


def without_result(
    replay: "Replay", place: "StepHeader", error: ValidationError
) -> "JournalStepEntry":
    """For a step that has succeeded, and whose result cannot be stored. It never gets another
    attempt: a strict saga waits for an operator, and any other run fails."""
    journal = replay.journal
    if not journal.is_strict:
        replay.refuse(error)
    if not (journal.undos or journal.expects_undo):
        reject(replay, error)
    entry = replay.add(operator_waits.step_for(error, place.id, place.name))
    replay.checkpoint_now()
    return entry


def reject(replay: "Replay", error: ValidationError) -> NoReturn:
    """Fails the run. The code is at fault and not the work, so a saga is not rolled back: it waits
    for an operator."""
    if replay.matcher.is_behind:
        replay.block(
            f"the code raised a validation error before it had replayed all stored steps: {error}"
        )
    if replay.is_sealed and current.get() is not None:
        replay.cut_off()
    if not replay.tree.is_closed and replay.failure is None:
        if replay.journal.undos or (replay.journal.expects_undo and replay.running):
            entry = replay.journal.add(operator_waits.step_for(error))
            if waiting := operator_waits.outcome(replay.journal, replay.task.run, [entry]):
                replay.end_after_steps(waiting)
                raise asyncio.CancelledError
        replay.refusal = error
    replay.refuse(error)


def reject_soon(replay: "Replay", loop: asyncio.AbstractEventLoop, error: ValidationError) -> None:
    """From any thread: a blocking client has a loop of its own."""

    def end() -> None:
        with suppress(asyncio.CancelledError):
            reject(replay, error)

    if asyncio.get_running_loop() is loop:
        end()
    else:
        loop.call_soon_threadsafe(end)


def check_lock(key: str) -> None:
    """Ends a strict run that takes a lock outside of a step."""
    if (branch := current.get()) is not None and (refuse := branch.tree.refuse) is not None:
        kind, _, name = key.partition(":")
        refuse(
            ValidationError(
                f"client.{kind}({name!r}) is acquired outside a step, so a wait or a deploy would "
                "release it between two steps: acquire it inside one step, or set concurrency=1 "
                "and key= on the function"
            )
        )
        raise asyncio.CancelledError


def verify_undo(undo: "Compensation", step: "partial[Any] | None") -> None:
    """Raises ValidationError for a declared undo that only a rollback would find unfit."""
    args, keywords = ((None,), {}) if step is None else (step.args, step.keywords)
    try:
        with suppress(ValueError):  # Some built-in functions have no signature.
            signature(undo.work).bind(None, *args, **keywords)
    except TypeError as error:
        raise ValidationError(
            f"the undo {undo.name} cannot be called ({error}): let it take the result, and then"
            " the arguments of the step or the input of the child"
        ) from None
    if undo.function is not None:
        verify_options(undo.function, undo.rules)


def verify_options(function: "Function[Any, Any]", rules: "StepOptions") -> None:
    """Raises ValidationError unless a step with these rules obeys the function's options."""
    settings = function._settings
    is_kept = {
        "attempts": settings.attempts == rules.attempts,
        "backoff": (settings.backoff_first_ms, settings.backoff_max_ms) == rules.backoff_ms,
        "timeout": settings.task_ms == rules.timeout_ms,
    }
    if ignored := [f"{name}=" for name in function._run_options if not is_kept.get(name)]:
        raise ValidationError(
            f"a step would ignore {', '.join(ignored)} of the function {function.name}: use "
            f"ctx.call({function.name}, ...), or pass a plain function"
        )
