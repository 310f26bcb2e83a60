"""Pauses a run, shows its steps, and injects outputs into them."""

from cluster.engine.ironflow.calls import Call, Message, invalid
from cluster.engine.ironflow.history.time_travel import outcome_of
from cluster.engine.ironflow.runs import runs, steps
from cluster.engine.ironflow.values import dump, load
from flo.functions._history.core import History, has_succeeded
from flo.functions._history.edits import head_of
from flo.functions._store.values import text_of
from flo.wire.messages.run import RunSummary
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import RunControlAction, RunState, StepStatus


async def pause(call: Call, request: Message) -> Message:
    run = runs.summary_of(await runs.read(call.gateway, request.get("run_id", "")))
    state = RunState((await runs.give(call.gateway, run, RunControlAction.PAUSE)).state)
    if state in runs.ENDS:
        raise runs.not_now(
            f"the run's status is {runs.ENDS[state]}: only an unfinished run can be paused"
        )
    return {"status": "pause_requested" if state == RunState.HELD else "paused"}


def _check_paused(run: RunSummary) -> None:
    status = runs.status_of(run)
    if status == "paused":
        return
    if run.paused:
        remedy = "the run will pause when its worker next reports a step. Retry in a moment"
    elif run.state in runs.ENDS:
        remedy = "use GetRunSteps and PatchStep for a run that has ended"
    else:
        remedy = "pause it first"
    raise runs.not_now(f"the run is not paused, its status is {status}: {remedy}")


async def paused_state(call: Call, request: Message) -> Message:
    history = await runs.read_history(call.gateway, request.get("run_id", ""))
    _check_paused(history.summary)
    present = list(steps.present(enumerate(history.steps)).values())
    latest = [history.steps[tries[-1]] for tries in present]
    unfinished = [step for step in latest if step.status == StepStatus.OPEN] or latest[-1:]
    hints = [text_of(step.name) for step in unfinished if not has_succeeded(step)]
    return {
        "steps": [
            _paused_step(history, tries)
            for tries, step in zip(present, latest, strict=True)
            if step.status != StepStatus.OPEN
        ],
        "next_step_hint": hints[0] if hints else "",
        "pause_reason": runs.pause_reason(history.run),
    }


def _paused_step(history: History, tries: list[int]) -> Message:
    step, edits = history.steps[tries[-1]], history.edits_of.get(tries[-1], ())
    fields = steps.described(format_id(history.summary.run), step, tries)
    return {
        **fields,
        **outcome_of(fields),
        "name": text_of(step.name),
        "injected": any(edit.kind == "injected" for edit in edits),
        "completed_at": step.ended_ms,
    }


async def inject(call: Call, request: Message) -> Message:
    run_id = request.get("run_id", "")
    if not request.get("new_output"):
        raise invalid("new_output is empty: pass the step's output as JSON, or null for no output")
    output = dump(load(request["new_output"], "new_output"))
    details = await runs.read(call.gateway, run_id, with_steps=True)
    _check_paused(runs.summary_of(details))
    number = steps.tries_of(run_id, details.steps, request.get("step_id", ""))[-1]
    head = head_of("injected", request.get("reason", ""))
    after = await runs.edit_step(call.gateway, run_id, number, head, output)
    # Another edit may have come between the read and this one, or after it.
    before, edits = details.steps[number], after.edits_of.get(number, [])
    own = [at for at in range(len(edits)) if after.output_after(number, at + 1) == output]
    if own and own[-1] and edits[own[-1]].former_status is not None:
        before = before._replace(status=StepStatus.DONE, output=edits[own[-1]].former)
    return {
        "step_id": steps.id_of(run_id, before),
        "previous_output": dump(steps.output_of(before)) if has_succeeded(before) else None,
    }
