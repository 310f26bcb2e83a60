"""Converts between Django's task results and Flo's runs."""

import json
from datetime import UTC, datetime
from typing import Any

from django.conf import settings
from django.utils import timezone

from flo.django._framework import base
from flo.functions.run_types import RunDetails

_STATUS = {
    "ready": "READY",
    "delayed": "READY",
    "running": "RUNNING",
    "waiting": "RUNNING",
    "completed": "SUCCESSFUL",
}
"""Every other state is FAILED."""


def plain_json(value: object) -> Any:
    """The value as Django's stored tasks get it. `normalize_json` keeps subclasses of str, int and
    float, and keys that are no strings, and a run refuses what would not come back as it was."""
    return json.loads(json.dumps(base.normalize_json(value)), object_pairs_hook=_dict_of)


def _dict_of(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("two keys of a dict, such as 1 and '1', are equal in JSON: use one type")
    return found


def input_of(task: Any, result: Any) -> Any:
    """The run's input: the call, and what `Task.using` can change."""
    call = {
        "args": result.args,
        "kwargs": result.kwargs,
        "backend": task.backend,
        "queue_name": task.queue_name,
        "priority": task.priority,
        "run_after": task.run_after and task.run_after.isoformat(),
    }
    return plain_json(call)


def new_result(task: Any, run: str, args: object, kwargs: object) -> Any:
    """Raises TypeError for arguments that are not JSON."""
    return base.TaskResult(
        task=task,
        id=run,
        status=base.TaskResultStatus.READY,
        enqueued_at=None,
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def result_of_input(task: Any, run: str, given: dict[str, Any]) -> Any:
    """Only `args` and `kwargs` matter to a call, so `flo run start` may leave out the rest."""
    changes = {name: given.get(name) for name in ("backend", "queue_name", "priority")}
    run_after = given.get("run_after")
    task = task.using(**changes, run_after=run_after and datetime.fromisoformat(run_after))
    return new_result(task, run, given.get("args", []), given.get("kwargs", {}))


def result_of_run(task: Any, run: RunDetails) -> Any:
    status = run.status
    result = result_of_input(task, status.id, json.loads(run.input) or {})
    update(
        result,
        status=_STATUS.get(status.state, "FAILED"),
        enqueued_at=time_of(status.created_ms),
        started_at=time_of(status.taken_ms),
        last_attempted_at=time_of(status.taken_ms),
        finished_at=time_of(status.ended_ms),
        worker_ids=workers_of(status.attempt, status.worker or ""),
        _return_value=json.loads(run.output or b"null"),
    )
    if status.state != "completed" and (run.error or status.ended):
        error = run.error or status.state
        result.errors.append(error_of(_class_named(error), status.traceback or error))
    return result


def update(result: Any, **fields: object) -> None:
    """A result is frozen, also for its backend."""
    for name, value in fields.items():
        object.__setattr__(
            result, name, base.TaskResultStatus(value) if name == "status" else value
        )


def workers_of(attempts: int, latest: str) -> list[str]:
    """Django counts attempts by this list, and a run keeps only its latest worker."""
    return [""] * (attempts - 1) + [latest] if attempts else []


def error_of(kind: type[BaseException], traceback: str) -> Any:
    path = f"{kind.__module__}.{kind.__qualname__}"
    return base.TaskError(exception_class_path=path, traceback=traceback)


def time_of(ms: int | None) -> datetime | None:
    if ms is None:
        return None
    aware = datetime.fromtimestamp(ms / 1000, UTC)
    return aware if settings.USE_TZ else timezone.make_naive(aware)


def _class_named(error: str) -> type[BaseException]:
    """A run keeps the bare name of its error's class. Exception stands for a doubtful one."""
    name = error.partition(":")[0]
    found: set[type[BaseException]] = set()
    kinds: list[type[BaseException]] = [BaseException]
    while kinds:
        kind = kinds.pop()
        kinds += type.__subclasses__(kind)
        if kind.__name__ == name:
            if kind.__module__ == "builtins":
                return kind
            found.add(kind)
    only = found.pop() if len(found) == 1 else Exception
    return only if only.__qualname__ == name else Exception
