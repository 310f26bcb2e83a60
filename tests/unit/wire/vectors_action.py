"""What the vectors of actions say in our own types."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from flo.wire.messages.action import (
    ActionComplete,
    ActionDelete,
    ActionFail,
    ActionInvoke,
    ActionInvoked,
    ActionList,
    ActionRegister,
    ActionRun,
    ActionStatusRequest,
    ActionTaskPoll,
    ActionTaskPollResult,
    ActionTouch,
    AssignedTask,
)
from flo.wire.messages.core import Done
from tests.unit.wire.vector_files import as_bytes, as_dict, as_integer, as_list

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire import Body, Refusal, Result
    from tests.unit.wire.vector_files import Args, Json, Vector

NS = b"default"
_WORKER = (NS, b"w1", b"resize")
# The reports of the Go SDK's worker, by their request ids.
_GO: dict[int | None, Body] = {
    1: ActionTouch(*_WORKER, b"ar-1", 5000),
    2: ActionComplete(*_WORKER, b"ar-1", b"done"),
    3: ActionComplete(*_WORKER, b"ar-2", b'{"n":1}', b"rejected"),
    4: ActionFail(*_WORKER, b"ar-3", b"boom"),
    5: ActionFail(*_WORKER, b"ar-4", b"never", retry=False),
    6: ActionComplete(*_WORKER, b"ar-5", b'{"auto":"json"}'),
}


def _text(args: Args, *names: str) -> bytes:
    return as_bytes(next((args[name] for name in names if name in args), None))


def _number(args: Args, name: str, default: int) -> int:
    found = as_integer(args, name)
    return default if found is None else found


def _register(vector: Vector) -> Body:
    args = vector.args
    numbers = _number(args, "timeout_ms", 30_000), _number(args, "max_retries", 3)
    return ActionRegister(NS, _text(args, "name"), *numbers, _text(args, "owner", "description"))


def _invoke(vector: Vector) -> Body:
    args = vector.args
    return ActionInvoke(
        NS,
        _text(args, "name"),
        _text(args, "input"),
        json.dumps(args["labels"], separators=(",", ":")).encode() if "labels" in args else None,
        _number(args, "priority", 10),
        _number(args, "delay_ms", 0),
        _text(args, "idempotency_key") or None,
    )


def _await(vector: Vector) -> Body:
    if "from" in vector.args:
        return ActionTaskPoll(NS, b"w1", (b"resize",), 1000)
    actions = tuple(map(as_bytes, as_list(vector.args["task_types"])))
    return ActionTaskPoll(NS, b"w1", actions, _number(vector.args, "block_ms", 30_000))


def _report(vector: Vector) -> Body:
    args = vector.args
    if "from" in args:
        return _GO[as_integer(args, "request_id")]
    task = (*_WORKER, _text(args, "task_id"))
    if "result" in args:
        return ActionComplete(*task, _text(args, "result"), _text(args, "outcome") or b"success")
    if "error" in args:
        return ActionFail(*task, _text(args, "error"), args["retry"] is True)
    return ActionTouch(*task, _number(args, "extend_ms", 0))


def _run(_vector: Vector, ok: Json) -> Result:
    run = as_dict(ok)
    started_ms = as_integer(run, "started_at_ms", "StartedAt")
    return ActionRun(
        _text(run, "run_id", "RunID"),
        as_integer(run, "status", "Status") or 0,
        as_integer(run, "created_at_ms", "CreatedAt") or 0,
        started_ms,
        as_integer(run, "completed_at_ms", "CompletedAt"),
        _number(run, "attempt", _number(run, "RetryCount", 0) + bool(started_ms)),
        _text(run, "output", "Output") or None,
        _text(run, "error_message", "ErrorMessage") or None,
        _text(run, "worker_id") or None,
    )


def _awaited(_vector: Vector, ok: Json) -> Result:
    found = as_dict(ok).get("task", ok)
    if found is None:
        return ActionTaskPollResult()
    task = as_dict(found)
    return ActionTaskPollResult(
        AssignedTask(
            _text(task, "task_id"),
            _text(task, "task_type", "action"),
            _number(task, "created_at", 1_700_000_000_000),
            _number(task, "attempt", 0),
            _text(task, "payload", "input"),
            _text(task, "caller_run_id"),
            _text(task, "caller_workflow_name", "caller_workflow"),
        )
    )


REQUESTS: dict[str, Callable[[Vector], Body]] = {
    "action.register": _register,
    "action.invoke": _invoke,
    "action.status": lambda v: ActionStatusRequest(NS, _text(v.args, "run_id")),
    "action.list": lambda v: ActionList(NS, _text(v.args, "prefix"), _number(v.args, "limit", 100)),
    "action.delete": lambda v: ActionDelete(NS, _text(v.args, "name")),
    "action.await": _await,
    "action.complete": _report,
    "action.fail": _report,
    "action.touch": _report,
}
RESULTS: dict[str, Callable[[Vector, Json], Result | Refusal]] = {
    "action.register": lambda _vector, _ok: Done(),
    "action.invoke": lambda _vector, ok: ActionInvoked(_text(as_dict(ok), "run_id", "RunID")),
    "action.status": _run,
    "action.delete": lambda _vector, _ok: Done(),
    "action.await": _awaited,
    "action.complete": lambda _vector, _ok: Done(),
}
