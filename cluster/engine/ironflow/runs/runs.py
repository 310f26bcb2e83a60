"""Reads single runs, and cancels, resumes and patches them."""

import asyncio
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any

from cluster.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    UnaryRpc,
    invalid,
    not_found,
)
from cluster.engine.ironflow.runs import definitions, steps
from cluster.engine.ironflow.runs.inputs import event_of_run
from cluster.engine.ironflow.runs.job_tokens import memo_of
from cluster.engine.ironflow.values import dump, field, load_object, stored, time_text
from flo.exceptions import ConflictError, NotFoundError
from flo.functions._history.calls import edit, history_of
from flo.functions._history.core import History
from flo.functions._history.edits import head_of
from flo.functions._history.excerpts import latest_steps
from flo.functions._store.arguments import id_of
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.functions._store.value_limits import within_small_limit
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.run import Run
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import DEPLOY, SCHEDULE, WORKFLOW
from flo.wire.messages.run_ids import format_id, parse_id, slot_of_id
from flo.wire.messages.run_memos import split_memo
from flo.wire.messages.run_sagas import COMPENSATES
from flo.wire.run_terms import RunControlAction, RunState

ENDS = {
    RunState.COMPLETED: "completed",
    RunState.FAILED: "failed",
    RunState.CANCELLED: "cancelled",
    RunState.TIMED_OUT: "failed",
}
_CODES = {RunState.CANCELLED: "CANCELLED", RunState.TIMED_OUT: "TIMEOUT"}
_ARRIVAL_S = 10.0
"""How long a call waits for a run that an emit has named a moment ago."""
_I32_MAX = (1 << 31) - 1


def status_of(run: wire.RunSummary) -> str:
    if run.state in ENDS:
        return ENDS[RunState(run.state)]
    if run.state == RunState.HELD:
        return "running"
    if run.paused:
        return "paused"
    return "waiting_for_capacity" if run.state == RunState.DELAYED and not run.due_ms else "waiting"


def _arrived(gateway: Gateway, body: wire.RunGet | wire.RunAwait) -> Awaitable[Any]:
    ask = partial(gateway.ask, body, slot_of_id(body.run), body.wait_ms)
    return Run(gateway, body.run, UNKNOWN)._found(ask, monotonic() + _ARRIVAL_S)


async def read(gateway: Gateway, run_id: str, *, with_steps: bool = False) -> wire.RunDetails:
    """Raises ApiError."""
    run = parse_id(run_id)
    if run is not None:
        body = wire.RunGet(gateway.namespace, run, 0 if with_steps else None, whole=True)
        with suppress(NotFoundError):
            found: wire.RunDetails = await _arrived(gateway, body)
            summary = summary_of(found)
            if not summary.function.startswith((WORKFLOW, SCHEDULE, DEPLOY)):
                return found._replace(
                    steps=await latest_steps(gateway, found) if with_steps else ()
                )
    raise not_found(
        f"run not found: the environment {gateway.namespace.decode()!r} has no run "
        f"{run_id!r:.80}. Check the id; finished runs are deleted after their function's "
        "retention period"
    )


def summary_of(run: wire.RunDetails) -> wire.RunSummary:
    assert run.summary is not None, "the response to a request for a run lacks the run's summary"
    return run.summary


async def described(gateway: Gateway, details: wire.RunDetails) -> Message:
    """The message `Run`."""
    run, memo = summary_of(details), memo_of(details.memo)
    definition = await definitions.recent(gateway, run.function)
    event = event_of_run(run.run, run.created_ms, details.input)
    is_spent = memo.is_spent and (run.state in ENDS or run.paused)
    return {
        "id": format_id(run.run),
        "function_id": text_of(run.function),
        "environment_id": "env_" + gateway.namespace.decode(),
        "event_id": event["id"],
        "event_name": event["name"],
        "execution_mode": definition.get("preferred_mode"),
        "worker_id": text_of(run.worker),
        "parent_run_id": format_id(details.parent) if details.parent else "",
        "input": event["data"],
        **_outcome(details),
        "attempt": memo.attempt if is_spent or not memo.is_spent else 1,
        "max_attempts": definition["retry"]["max_attempts"],
        "pause_requested": run.paused and run.state == RunState.HELD,
        "pause_reason": pause_reason(details),
        "created_at": run.created_ms,
        "started_at": run.created_ms if run.taken_ms else None,
        "ended_at": run.ended_ms or None,
        "updated_at": max(run.created_ms, run.taken_ms, run.ended_ms),
    }


def pause_reason(details: wire.RunDetails) -> str:
    if not summary_of(details).paused:
        return ""
    return "retries_exhausted" if memo_of(details.memo).is_spent else "requested"


def _outcome(details: wire.RunDetails) -> Message:
    run, memo = summary_of(details), memo_of(details.memo)
    fields: Message = {"status": status_of(run)}
    if run.state == RunState.COMPLETED:
        fields["output"] = stored(details.output)
    elif details.error:
        code = _CODES.get(RunState(run.state)) or memo.code or "ERROR"
        retryable = memo.retryable and run.state not in _CODES
        fields["error"] = {"message": text_of(details.error), "code": code, "retryable": retryable}
    return fields


async def result_of(gateway: Gateway, function: str, run_id: str, until: float) -> Message:
    """The message `RunResult`, at the run's end or at `until` on the loop's clock."""
    run = parse_id(run_id)
    assert run is not None, "the id of the run to wait for is not a valid run id"
    result: Message = {"run_id": run_id, "function_id": function}
    wait = partial(_arrived, gateway, wire.RunAwait(gateway.namespace, run, BLOCK_MS))
    with suppress(TimeoutError):
        async with asyncio.timeout_at(until):
            while True:
                try:
                    if (await gateway.persist(wait)).state is not None:
                        break
                except NotFoundError:  # Its partition is far behind the events.
                    await asyncio.sleep(1)
    try:
        details = await gateway.ask(
            wire.RunGet(gateway.namespace, run, whole=True), slot_of_id(run)
        )
    except NotFoundError:
        return {**result, "status": "waiting", "wait_timed_out": True, "duration_ms": 0}
    summary = summary_of(details)
    if summary.state not in ENDS:
        return {**result, "status": status_of(summary), "wait_timed_out": True, "duration_ms": 0}
    ms = min(summary.ended_ms - summary.created_ms, _I32_MAX)
    return {**result, **_outcome(details), "duration_ms": ms}


async def get(call: Call, request: Message) -> Message:
    return await described(call.gateway, await read(call.gateway, request.get("id", "")))


async def read_history(gateway: Gateway, run_id: str) -> History:
    """Raises ApiError."""
    return await history_of(gateway, await read(gateway, run_id, with_steps=True))


async def get_steps(call: Call, request: Message) -> Message:
    history = await read_history(call.gateway, request.get("run_id", ""))
    found = steps.present(enumerate(history.steps)).values()
    return {"steps": [steps.with_edits(history, tries) for tries in found]}


async def give(
    gateway: Gateway,
    run: wire.RunSummary,
    order: RunControlAction,
    step: int | None = None,
    data: bytes = b"",
) -> wire.RunControlResult:
    """Raises ApiError."""
    body = wire.RunControl(gateway.namespace, run.run, order.value, step, data)
    with _refusals():
        ordered: wire.RunControlResult = await gateway.write(body, slot_of_id(run.run))
    return ordered


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except ConflictError as error:
        raise not_now(str(error)) from None


def not_now(message: str) -> ApiError:
    return ApiError("failed_precondition", message)


async def cancel(call: Call, request: Message) -> Message:
    run = summary_of(await read(call.gateway, request.get("id", "")))
    if run.state in ENDS and run.state != RunState.CANCELLED:
        raise not_now(f"the run has {status_of(run)}: only an unfinished run can be cancelled")
    await give(
        call.gateway, run, RunControlAction.CANCEL, data=steps.encoded(request.get("reason", ""))
    )
    return await get(call, request)


async def resume(call: Call, request: Message) -> Message:
    gateway, run_id = call.gateway, request.get("run_id") or request.get("id", "")
    details = await read(gateway, run_id, with_steps=True)
    run, wanted = summary_of(details), request.get("from_step", "")
    first = steps.tries_of(run_id, details.steps, wanted)[0] if wanted else None
    if run.paused and first is None:
        await give(gateway, run, RunControlAction.RESUME)
    elif run.paused:
        if details.parent:
            raise not_now(
                "a paused child run cannot restart from an earlier step: resume it without "
                "from_step"
            )
        if run.rollback or split_memo(details.memo)[1] == COMPENSATES:
            raise not_now(
                "restarting from a step cancels the run first, so its steps would be rolled "
                "back: resume it without from_step"
            )
        # Only an ended run can forget steps.
        reason = b"cancelled in order to resume from an earlier step"
        cancelled = wire.RunControl(
            gateway.namespace, run.run, RunControlAction.CANCEL.value, None, reason
        )
        retried = wire.RunControl(gateway.namespace, run.run, RunControlAction.RETRY.value, first)
        slot = slot_of_id(run.run)
        await gateway.write(
            wire.KvCommitWithOutbox(gateway.namespace, slot, posts=(cancelled, retried)), slot
        )
    elif run.state in ENDS and (first is not None or run.state != RunState.COMPLETED):
        if first is None and details.steps and steps.is_unanswered(details.steps[-1]):
            first = len(details.steps) - 1
        await give(gateway, run, RunControlAction.RETRY, first)
    else:
        raise not_now(
            f"the run's status is {status_of(run)}: only a paused, failed or cancelled run can be "
            "resumed, or a completed one with from_step"
        )
    return await get(call, {"id": run_id})


async def patch(call: Call, request: Message) -> Message:
    step_id = request.get("step_id", "")
    run_id = step_id.partition(":")[0]
    if parse_id(run_id) is None:
        raise invalid(f"{step_id!r:.80} is not a valid step id: use an id returned by GetRunSteps")
    details = await read(call.gateway, run_id, with_steps=True)
    tries = steps.tries_of(run_id, details.steps, step_id)
    head = head_of("patched", request.get("reason", ""))
    after = await edit_step(call.gateway, run_id, tries[-1], head, dump(request.get("output")))
    return steps.with_edits(after, tries)


async def edit_step(
    gateway: Gateway, run_id: str, number: int, head: bytes, output: bytes
) -> History:
    """Returns the history after the edit. Raises ApiError."""
    with _refusals():
        await edit(gateway, id_of(run_id), number, head, within_small_limit("the output", output))
    return await read_history(gateway, run_id)


def for_rest(message: Message) -> Message:
    """A run or a step with its times as text."""
    return {
        name: time_text(value) if name.endswith(("_at", "_until", "wait_timeout")) else value
        for name, value in message.items()
        if value is not None
    }


async def rest_resume(call: Call) -> RestReply:
    body = load_object(call.body)
    request = {name: field(body, name, "") for name in ("run_id", "from_step")}
    return RestReply(for_rest(await resume(call, request)))


async def rest_patch(call: Call) -> RestReply:
    body = load_object(call.body)
    texts = {name: field(body, name, "") for name in ("step_id", "reason")}
    return RestReply(for_rest(await patch(call, body | texts)))


ROUTES: tuple[Route, ...] = (
    UnaryRpc("IronflowService/GetRun", get),
    UnaryRpc("IronflowService/GetRunSteps", get_steps),
    UnaryRpc("IronflowService/CancelRun", cancel),
    UnaryRpc("IronflowService/ResumeRun", resume),
    UnaryRpc("IronflowService/RetryRun", resume),
    UnaryRpc("IronflowService/PatchStep", patch),
    RestRoute("POST", "/api/v1/runs/resume", rest_resume),
    RestRoute("POST", "/api/v1/steps/patch", rest_patch),
)
