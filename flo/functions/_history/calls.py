"""Reads what a run's history is made of, and edits its steps."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from flo._validation.names import encode_text
from flo.exceptions import ConflictError, ServerError, ValidationError
from flo.functions._history.core import History
from flo.functions._history.excerpts import OMITTED
from flo.functions._store.gateway import Gateway
from flo.functions._store.step_ids import ACCEPTED, ARGUMENTS, DIFFERS, UNASKED
from flo.wire.messages import run as wire
from flo.wire.messages.engine import RunHistoryPage, RunHistoryRead
from flo.wire.messages.run_edits import encode_edit
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.phrases import OLD_RANGE_ERROR
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    ITEMS_MAX,
    NOTES_MAX,
    TEXT_BYTES_MAX,
    RunControlAction,
    RunState,
    StepKind,
    StepStatus,
)
from flo.wire.status import Reason

_GONE = (StepStatus.DROPPED, StepStatus.ABANDONED)
_RETRY_PAUSES_S = (0.005, 0.02, 0.075, 0.2, 0.3, 0.4, 0.5, 0.5)


async def history_of(gateway: Gateway, run: wire.RunDetails) -> History:
    """`run` was read whole, with its first steps or all."""
    assert run.summary is not None, "the run's summary is missing from the response"
    steps = await gateway.steps(run.summary.run, run.steps, run.summary.step_count)
    return History(run, steps, await _notes_of(gateway, run.summary.run, run.notes))


async def read_notes(gateway: Gateway, run: bytes) -> list[wire.RunHistoryEntry]:
    """All that the run has kept, oldest first."""
    found = await gateway.ask(wire.RunGet(gateway.namespace, run, whole=True), slot_of_id(run))
    return list((await _notes_of(gateway, run, found.notes)).values())


async def _notes_of(
    gateway: Gateway, run: bytes, latest: Sequence[wire.RunHistoryEntry]
) -> dict[int, wire.RunHistoryEntry]:
    notes = dict(enumerate(latest))
    if len(notes) == NOTES_MAX or any(len(note.detail) == TEXT_BYTES_MAX for note in latest):
        return await _all_notes(gateway, run) or notes
    return notes


async def _all_notes(gateway: Gateway, run: bytes) -> dict[int, wire.RunHistoryEntry]:
    """Empty from a node that is too old for the request."""
    notes: dict[int, wire.RunHistoryEntry] = {}
    page = RunHistoryPage(0, (), more=True)
    try:
        while page.more:
            body = RunHistoryRead(gateway.namespace, run, page.first + len(page.notes), ITEMS_MAX)
            page = await gateway.ask(body, slot_of_id(run))
            notes.update(enumerate(page.notes, page.first))
    except ServerError as error:
        if error.reason is not Reason.UNKNOWN_OP:
            raise
    return notes


def number_of(steps: Sequence[wire.Step], wanted: int | str) -> int:
    """The step that a number or a name means for an edit. Raises ValidationError."""
    if isinstance(wanted, int):
        if wanted >= len(steps):
            raise ValidationError(
                f"the run has no step {wanted}: it has {len(steps)}, numbered from 0"
            )
        if steps[wanted].kind == StepKind.TRY and steps[wanted] is not OMITTED:
            raise ValidationError(
                f"step {wanted} is a failed attempt, whose output replay ignores: patch the step "
                "when its last attempt has ended"
            )
        return wanted
    name = encode_text(wanted, "step")
    found = [
        number
        for number, step in enumerate(steps)
        if step.name == name and step.kind != StepKind.TRY and step.status not in _GONE
    ]
    if not found:
        raise ValidationError(f"the run has no step {wanted!r:.80}: `flo run show` lists its steps")
    if len(found) > 1:
        raise ValidationError(
            f"{len(found)} steps have the name {wanted!r:.80}: pass a step number instead, such "
            f"as {found[0]} or {found[-1]}"
        )
    return found[0]


def record_of_mismatch(steps: Sequence[wire.Step], stored: int) -> int:
    """The step whose edit accepts a stored one: the latest that is left. Raises ValidationError."""
    ids = (b"%b%d" % (DIFFERS, stored), b"%b%d" % (UNASKED, stored))
    found = [at for at, step in enumerate(steps) if step.id in ids and step.status not in _GONE]
    if not found:
        raise ValidationError(
            f"the run is not blocked on step {stored}: `flo run show` shows why a run is blocked, "
            "and the step number to accept"
        )
    return max(found, key=lambda at: (steps[at].output != ACCEPTED, at))


async def record_of_arguments(gateway: Gateway, run: wire.RunSummary) -> int | None:
    """The step whose edit accepts changed arguments, if the run waits for that."""
    if not run.step_count or run.state == RunState.WAITING or run.state >= RunState.COMPLETED:
        return None
    number = run.step_count - 1
    page = await gateway.ask(wire.RunGet(gateway.namespace, run.run, number), slot_of_id(run.run))
    for last in page.steps[:1]:
        if last.id.startswith(ARGUMENTS) and last.status not in _GONE and last.output != ACCEPTED:
            return number
    return None


async def accept(gateway: Gateway, run: bytes, record: int, head: bytes) -> None:
    """Edits the step that records a mismatch. Raises ConflictError if a worker keeps the run."""
    for pause_s in _RETRY_PAUSES_S:
        # Workers take a blocked run for a moment, again and again.
        with suppress(ConflictError):
            return await edit(gateway, run, record, head, ACCEPTED)
        await asyncio.sleep(pause_s)
    return await edit(gateway, run, record, head, ACCEPTED)


async def edit(gateway: Gateway, run: bytes, step: int, head: bytes, output: bytes) -> None:
    """Below level 11, and if the output leaves no space for the head, it patches. That keeps no
    head, and only the beginning of the former output."""
    patch = wire.RunControl(gateway.namespace, run, RunControlAction.PATCH.value, step, output)
    if len(data := encode_edit(head, output)) <= DATA_BYTES_MAX:
        try:
            await gateway.write(
                patch._replace(order=RunControlAction.EDIT.value, data=data), slot_of_id(run)
            )
        except ServerError as error:
            if not _is_too_new(error):
                raise
        else:
            return
    await gateway.write(patch, slot_of_id(run))


def _is_too_new(error: ServerError) -> bool:
    """A node of an earlier release does not know the order's number."""
    unknown = OLD_RANGE_ERROR.format(
        value=RunControlAction.EDIT.value, most=RunControlAction.PATCH.value
    )
    return error.reason is Reason.UNKNOWN_OP or unknown in str(error)
