"""Steps as the SDKs report and replay them. A stored id lacks the run's id in front."""

from collections.abc import Iterable, Sequence

from cluster.engine.ironflow.calls import ApiError, Message, invalid, not_found
from cluster.engine.ironflow.runs.inputs import event_of_wait
from cluster.engine.ironflow.values import dump, field, stored
from flo.functions._history.core import History, has_succeeded
from flo.functions._store.value_limits import within_small_limit
from flo.functions._store.values import text_of
from flo.wire.limits import TTL_MS_MAX, cut_text
from flo.wire.messages.run import NewStep, Step
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import (
    NAME_BYTES_MAX,
    STEP_ID_BYTES_MAX,
    TEXT_BYTES_MAX,
    StepKind,
    StepStatus,
)

COMPENSATE = "compensate:"
OR_NULL = " or null"
"""Ends the stored id of a wait whose timeout gives null. An SDK's id ends with a number."""
_GONE = (StepStatus.DROPPED, StepStatus.ABANDONED)
_TYPES = {
    StepKind.SLEEP: "sleep",
    StepKind.EVENT: "wait_for_event",
    StepKind.CALL: "invoke_function",
}


def encoded(text: str, most: int = TEXT_BYTES_MAX) -> bytes:
    return cut_text(text.encode(errors="replace"), most)


def stored_id(run: str, step_id: str) -> bytes:
    """Raises ApiError."""
    if not step_id.startswith(run + ":"):
        raise invalid(f"the step id {step_id!r:.80} must begin with the id of its run and a colon")
    own = step_id[len(run) + 1 :].encode(errors="replace")
    if len(own) > STEP_ID_BYTES_MAX:
        raise invalid(
            f"the step id {step_id!r:.80} has more than {STEP_ID_BYTES_MAX} bytes after the run "
            "id: shorten the names of the step and of its branches"
        )
    return own


def name_in(step_id: bytes) -> bytes:
    """The name in an id, which has branches before it and a number behind it."""
    escaped = step_id.replace(b"\\\\", b"\0b").replace(b"\\:", b"\0c")
    name = escaped.rpartition(b":")[0].rpartition(b":")[2]
    return cut_text(name.replace(b"\0b", b"\\").replace(b"\0c", b":"), NAME_BYTES_MAX)


def reported(run: str, step: object) -> NewStep:
    """Raises ApiError and ValidationError."""
    if not isinstance(step, dict):
        raise invalid("each of the steps must be an object")
    name, status = field(step, "name", ""), field(step, "status", "completed")
    if status == "completed":
        output = within_small_limit(
            f"the output of the step {name!r:.80}", dump(step.get("output"))
        )
    elif status == "failed":
        output = encoded(field(field(step, "error", Message()), "message", ""))
    else:
        raise invalid(f"invalid step status {status!r:.80}: expected completed or failed")
    ms = step.get("duration_ms")
    return NewStep(
        stored_id(run, field(step, "id", "")),
        encoded(name, NAME_BYTES_MAX),
        StepKind.STEP.value,
        (StepStatus.DONE if status == "completed" else StepStatus.FAILED).value,
        output,
        int(min(max(ms, 0), TTL_MS_MAX)) if isinstance(ms, int | float) else None,
    )


def replayed(run: str, step: Step) -> Message | None:
    """A step as a job has it; None for one that is to run again."""
    known = {"step_id": id_of(run, step), "name": text_of(step.name)}
    if has_succeeded(step) or _gives_null(step):
        return {**known, "status": "completed", "output": output_of(step)}
    if not is_failed_invoke(step):
        return None
    child = format_id(step.child) if step.child and step.detail != b"refused" else ""
    error = {"function_id": known["name"], "child_run_id": child, "cause": error_of(step)}
    return {**known, "status": "failed", "output": None, "error": error}


def is_failed_invoke(step: Step) -> bool:
    """Whether its function has failed, has timed out or does not exist."""
    return step.kind == StepKind.CALL and step.status in (StepStatus.FAILED, StepStatus.ELAPSED)


def is_unanswered(step: Step) -> bool:
    """Whether this is a wait whose event has not come in time, and which fails the run for it."""
    return _has_timed_out(step) and not _gives_null(step)


def _has_timed_out(step: Step) -> bool:
    return step.kind == StepKind.EVENT and step.status == StepStatus.ELAPSED


def _gives_null(step: Step) -> bool:
    return _has_timed_out(step) and step.id.endswith(OR_NULL.encode())


def output_of(step: Step) -> object:
    if step.kind == StepKind.EVENT and not _gives_null(step):
        return event_of_wait(step.name, step.ended_ms, step.output)
    return stored(step.output)


def error_of(step: Step) -> str:
    if step.status == StepStatus.CUT:
        return "the run has ended during this wait"
    if step.status != StepStatus.ELAPSED:
        return text_of(step.output)
    what = "the event" if step.kind == StepKind.EVENT else "the function"
    seconds = (step.ended_ms - step.began_ms) / 1000
    return f"the wait for {what} {text_of(step.name)!r} timed out after {seconds:.1f} s"


def present(steps: Iterable[tuple[int, Step]]) -> dict[bytes, list[int]]:
    """The numbers of each step's attempts, without those that a retry has dropped."""
    numbers: dict[bytes, list[int]] = {}
    for number, step in steps:
        if step.status not in _GONE and step.kind != StepKind.TRY:
            numbers.setdefault(step.id, []).append(number)
    return numbers


def tries_of(run: str, steps: Sequence[Step], wanted: str) -> list[int]:
    """Those of the first step with this id or name. Raises ApiError."""
    for tries in present(enumerate(steps)).values():
        if is_named(run, steps[tries[0]], wanted):
            return tries
    raise no_step(wanted)


def is_named(run: str, step: Step, wanted: str) -> bool:
    return wanted in (id_of(run, step), text_of(step.name), text_of(name_in(step.id)))


def no_step(wanted: str) -> ApiError:
    return not_found(f"step not found: the run has no step with the name or id {wanted!r:.200}")


def id_of(run: str, step: Step) -> str:
    own = text_of(step.id)
    return f"{run}:{own.removesuffix(OR_NULL) if step.kind == StepKind.EVENT else own}"


def with_edits(history: History, tries: list[int]) -> Message:
    """The message `Step` for the latest attempt, with what it was before its edits."""
    number = tries[-1]
    fields = described(format_id(history.summary.run), history.steps[number], tries)
    if edits := history.edits_of.get(number):
        last = edits[-1]
        fields.update(patched_at=last.at_ms, updated_at=last.at_ms, patched_by=last.by or None)
        if has_succeeded(original := history.original(number)):
            fields["original_output"] = output_of(original)
    return fields


def described(run: str, step: Step, tries: list[int]) -> Message:
    """The message `Step` for the latest attempt."""
    step_id, name = id_of(run, step), text_of(step.name)
    kind = _TYPES.get(StepKind(step.kind), "invoke")
    fields: Message = {"id": step_id, "run_id": run, "step_id": step_id, "step_type": kind}
    fields.update(sequence=tries[0], attempt=len(tries))
    fields.update(started_at=step.began_ms, created_at=step.began_ms, updated_at=step.began_ms)
    if step.child:
        fields["child_run_id"] = format_id(step.child)
    if step.kind == StepKind.EVENT:
        fields["wait_event_name"] = name
    elif name.startswith(COMPENSATE):
        fields.update(step_type="compensate", compensation_for=name.removeprefix(COMPENSATE))
    if step.status == StepStatus.OPEN:
        if step.kind == StepKind.STEP:  # Only in the past: a worker reports it when it has ended.
            return {**fields, "status": "running"}
        if step.kind == StepKind.SLEEP:
            return {**fields, "status": "sleeping", "sleep_until": step.ended_ms or None}
        return {**fields, "status": "waiting", "wait_timeout": step.ended_ms or None}
    ms = step.ended_ms - step.began_ms
    fields.update(ended_at=step.ended_ms, updated_at=step.ended_ms)
    fields.update(duration_ms=min(ms, (1 << 31) - 1), duration_ms_full=ms)
    if has_succeeded(step) or _gives_null(step):
        return {**fields, "status": "completed", "output": output_of(step)}
    status = "timed_out" if step.status == StepStatus.ELAPSED else "failed"
    return {**fields, "status": status, "error": {"message": error_of(step)}}
