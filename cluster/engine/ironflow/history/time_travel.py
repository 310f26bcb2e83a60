"""A run and its steps as they were at a time."""

from cluster.engine.ironflow.calls import Call, Message
from cluster.engine.ironflow.runs import runs, steps
from cluster.engine.ironflow.runs.inputs import event_of_run
from cluster.engine.ironflow.values import dump
from flo.functions._history.core import History, has_succeeded
from flo.functions._history.past import past_of
from flo.functions._store.values import text_of
from flo.wire.messages.run import Step
from flo.wire.messages.run_ids import format_id


def outcome_of(described: Message) -> Message:
    """The output or the error of a message `Step`, as the bytes that these calls answer with."""
    return {name: dump(described[name]) for name in ("output", "error") if name in described}


def _snapshot(history: History, step: Step, tries: list[int], at_ms: int) -> Message:
    fields = steps.described(format_id(history.summary.run), step, tries)
    kinds = {edit.kind for edit in history.edits_of.get(tries[-1], ()) if edit.at_ms <= at_ms}
    original = history.originals[tries[-1]]
    is_replaced = kinds and has_succeeded(original)
    return {
        **fields,
        **outcome_of(fields),
        "name": text_of(step.name),
        "type": fields["step_type"],
        "completed_at": fields.get("ended_at"),
        "original_output": dump(steps.output_of(original)) if is_replaced else None,
        "injected": "injected" in kinds,
        "patched": "patched" in kinds,
    }


async def _read(call: Call, request: Message) -> tuple[History, int]:
    """Without a time it is the present, by the partition's clock or this node's."""
    history = await runs.read_history(call.gateway, request.get("run_id", ""))
    at_ms: int | None = request.get("timestamp")
    return history, max(call.gateway.now_ms(), history.changed_ms) if at_ms is None else at_ms


async def run_state(call: Call, request: Message) -> Message:
    history, at_ms = await _read(call, request)
    past, run = past_of(history, at_ms), history.summary
    snapshot = {
        "run_id": format_id(run.run),
        "function_id": text_of(run.function),
        "status": runs.status_of(runs.summary_of(past.run)),
        "input": dump(event_of_run(run.run, run.created_ms, past.run.input)["data"]),
        "steps": [
            _snapshot(history, past.steps[tries[-1]], tries, at_ms)
            for tries in steps.present(past.steps.items()).values()
        ],
        "timestamp": at_ms,
        "created_at": run.created_ms,
    }
    return {"snapshot": snapshot}


async def step_output(call: Call, request: Message) -> Message:
    history, at_ms = await _read(call, request)
    run_id, wanted = format_id(history.summary.run), request.get("step_id", "")
    step = next((it for it in history.steps if wanted and steps.is_named(run_id, it, wanted)), None)
    if step is None:
        raise steps.no_step(wanted)
    then = past_of(history, at_ms).steps
    if tries := steps.present(then.items()).get(step.id):
        return {**_snapshot(history, then[tries[-1]], tries, at_ms), "timestamp": at_ms}
    return {"step_id": steps.id_of(run_id, step), "status": "pending", "timestamp": at_ms}
