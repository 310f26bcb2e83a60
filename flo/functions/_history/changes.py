"""Reads what has changed in a run since an earlier read, at a cost that does not grow with the run.

A stored step changes in four ways. An open one ends, and gets the run's next `order`. An edit or a
retry leaves a note. An outbox write gets its receipt. And a received message is given back by the
task that first sees it.
"""

from collections.abc import Sequence
from typing import NamedTuple

from flo.functions._history.excerpts import EXCERPT_BYTES_MAX, EXCERPT_STEPS_MAX, latest_steps
from flo.functions._store.gateway import Gateway
from flo.wire.limits import U64_MAX
from flo.wire.messages import run as wire
from flo.wire.messages.run_edits import EDITED
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import NOTES_MAX, UNDELIVERED, RunState, StepKind, StepStatus

_REWRITES = (EDITED, b"patched", b"retried")
"""The notes of what changes ended steps."""
_GIVEN_BACK_MS = 1000
"""A message is taken to be used once the run has gone on for so long. The last read is whole, and
so corrects a mistake."""
_FIRST_SPAN = 8


class RunPosition(NamedTuple):
    """What a reader has seen of a run."""

    created_ms: int
    change: int
    has_ended: int
    order: int
    first: int
    """The first step that is new, or likely to change."""
    noted_ms: int
    noted: int
    """The time of the latest note, and the number of notes with that time."""


class RunChanges(NamedTuple):
    run: wire.RunDetails
    """Without its input, unless `is_whole`."""
    first: int
    steps: Sequence[wire.Step]
    """From `first` on. The earlier ones have not changed."""
    is_whole: bool
    position: RunPosition


async def read_whole(gateway: Gateway, run: bytes, *, is_excerpt: bool = False) -> RunChanges:
    found = await gateway.ask(wire.RunGet(gateway.namespace, run, 0, True), slot_of_id(run))
    steps: Sequence[wire.Step]
    if is_excerpt:
        steps = await latest_steps(gateway, found)
    else:
        steps = await gateway.steps(run, found.steps, found.summary.step_count)
    return RunChanges(found, 0, steps, True, _position_of(found, 0, steps))


async def wait_for_changes(
    gateway: Gateway, run: bytes, known: RunPosition, wait_ms: int
) -> RunChanges | None:
    """None if there is none in that time."""
    body = wire.RunGet(gateway.namespace, run, known.first, False, known.change, wait_ms)
    return await _read(gateway, body, known, is_excerpt=False)


async def read_changes(
    gateway: Gateway, run: bytes, known: RunPosition | None
) -> RunChanges | None:
    """For a node, which keeps nothing between reads: within the bounds of an excerpt, the steps
    include all open waits. None if the run had ended, and has not changed."""
    if known is None:
        return await read_whole(gateway, run, is_excerpt=True)
    seen = known.change if known.has_ended else U64_MAX
    body = wire.RunGet(gateway.namespace, run, known.first, False, seen)
    return await _read(gateway, body, known, is_excerpt=True)


async def _read(
    gateway: Gateway, body: wire.RunGet, known: RunPosition, *, is_excerpt: bool
) -> RunChanges | None:
    slot = slot_of_id(body.run)
    found: wire.RunDetails = await gateway.ask(body, slot, body.wait_ms)
    if found.summary is not None and found.input != wire.INPUT_OMITTED:  # A node before 0.18.
        found = await gateway.ask(body._replace(whole=True, seen=None, wait_ms=0), slot)
    if (summary := found.summary) is None:
        return None
    has_ended = known.has_ended or summary.state >= RunState.COMPLETED
    is_same = not has_ended and summary.created_ms == known.created_ms
    if is_same and not _is_rewritten(found.notes, known):
        steps = await _changed_steps(gateway, found, known, is_excerpt=is_excerpt)
        if steps is not None:
            found, first = found._replace(input=b""), summary.step_count - len(steps)
            return RunChanges(found, first, steps, False, _position_of(found, first, steps))
    return await read_whole(gateway, body.run, is_excerpt=is_excerpt)


async def _changed_steps(
    gateway: Gateway, found: wire.RunDetails, known: RunPosition, *, is_excerpt: bool
) -> list[wire.Step] | None:
    """The last steps, back to the first that has changed. None if only a whole read will do."""
    run = found.summary
    assert run is not None, "the run's summary is missing from the response"
    lowest = max(0, run.step_count - EXCERPT_STEPS_MAX) if is_excerpt else 0
    if not lowest <= known.first <= run.step_count:
        return None
    steps: list[wire.Step] = []
    numbers, part, nbytes = range(known.first, run.step_count), list(found.steps), 0
    span = _FIRST_SPAN
    while True:
        while len(part) < len(numbers):
            body = wire.RunGet(gateway.namespace, run.run, numbers.start + len(part))
            page = (await gateway.ask(body, slot_of_id(run.run))).steps[: len(numbers) - len(part)]
            nbytes += sum([len(step.output) for step in page])
            # Without a page, the run has continued as new meanwhile.
            if not page or (is_excerpt and nbytes > EXCERPT_BYTES_MAX):
                return None
            part += page
        steps[:0] = part
        if numbers.start == lowest or _explain(steps, run, known.order, needs_waits=is_excerpt):
            return steps
        numbers, part, span = range(max(lowest, numbers.start - span), numbers.start), [], 4 * span


def _explain(
    steps: Sequence[wire.Step], run: wire.RunSummary, order: int, *, needs_waits: bool
) -> bool:
    """Whether they include all that have ended after this order."""
    if sum(order < step.order <= run.order for step in steps) < run.order - order:
        return False
    return not needs_waits or sum(not 0 < step.order <= run.order for step in steps) >= run.waits


def _is_rewritten(notes: Sequence[wire.RunHistoryEntry], known: RunPosition) -> bool:
    new = [note for note in notes if note.at_ms >= known.noted_ms]
    return len(new) >= NOTES_MAX or any(note.kind in _REWRITES for note in new[known.noted :])


def _position_of(run: wire.RunDetails, first: int, steps: Sequence[wire.Step]) -> RunPosition:
    summary = run.summary
    assert summary is not None, "the run's summary is missing from the response"
    again = summary.step_count - bool(steps and steps[-1].status == StepStatus.OPEN)
    if steps and summary.state != RunState.WAITING:
        since_ms = steps[-1].began_ms - _GIVEN_BACK_MS
        for number, step in enumerate(steps, first):
            is_message = step.kind == StepKind.RECEIVE and step.status == StepStatus.DONE
            if is_message and step.ended_ms >= since_ms:
                again = number
                break
    again = min([again, *(at for at, it in enumerate(steps, first) if it.detail == UNDELIVERED)])
    noted_ms = run.notes[-1].at_ms if run.notes else 0
    noted = sum(note.at_ms == noted_ms for note in run.notes)
    has_ended = int(summary.state >= RunState.COMPLETED)
    return RunPosition(
        summary.created_ms, summary.change, has_ended, summary.order, again, noted_ms, noted
    )
