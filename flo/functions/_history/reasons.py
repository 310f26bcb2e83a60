"""Says why a run is where it is, and what moves it on."""

import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING

from flo._util.display import now_ms, relative
from flo.action_types import WorkerInfo, WorkerListOptions, WorkerStatus, WorkerType
from flo.exceptions import FloError
from flo.functions._store.workers import LABELS_ROUTE
from flo.functions.run_types import RunDetails, RunInfo, RunStep
from flo.wire.messages.labels import offered_labels
from flo.wire.run_terms import STEPS_MAX, UNDELIVERED
from flo.wire.runs.action_runs import is_of_engine

if TYPE_CHECKING:
    from flo.client import FloClient

_WORKERS_MAX = 10_000
_WAITS_SHOWN = 5
_LATE = UNDELIVERED.decode()
_NEEDS_NEW_WORKER = "The run is so large that it needs a Python worker of Flo 0.18.0 or newer."
_GONE = (WorkerStatus.DRAINING, WorkerStatus.UNHEALTHY)
_SILENT_MS = 10_000
"""Two heartbeats of an app's worker. The cluster calls a worker unhealthy only much later."""


async def read_workers(client: "FloClient", enough: int) -> list[WorkerInfo]:
    """Reads pages until it has `enough`, or all."""
    page = await client.worker.list()
    workers = page.workers
    while page.cursor and len(workers) < enough:
        page = await client.worker.list(WorkerListOptions(cursor=page.cursor))
        workers += page.workers
    return workers


def labels_of(worker: WorkerInfo) -> list[str]:
    return [each.decode() for each in offered_labels((worker.metadata or "").encode())]


async def read_reasons(client: "FloClient", run: RunDetails) -> list[str]:
    if run.status.state != "ready" or run.status.paused:
        return reasons(run)
    if is_of_engine(run.status.function.encode(errors="replace")):
        return [
            "The run waits for a node's workflow engine: flo doctor reports if none is running."
        ]
    try:
        found = [why_not_taken(run, await read_workers(client, _WORKERS_MAX))]
    except FloError as error:
        # The list may need a partition that is down, which the run does not.
        found = [f"The run waits for a worker. The workers could not be listed: {error}"]
    return [*found, _NEEDS_NEW_WORKER] if _is_large(run) else found


def _is_large(run: RunDetails) -> bool:
    """The cluster's note may have been displaced by those of a long run."""
    return run.status.step_count > STEPS_MAX or any(note.kind == "large" for note in run.notes)


def reasons(run: RunDetails) -> list[str]:
    """Those that the run itself tells."""
    status = run.status
    if status.ended:
        return []
    found = [f"The run is paused: flo run resume {status.id}"] if status.paused else []
    if status.state == "running":
        found.append(f"Worker {status.worker} took the run {relative(status.taken_ms or 0)}.")
    if blocked := _blocked(run):
        found.append(f"The run is blocked: {blocked}")
        if not any((step.kind, step.status) == ("step", "open") for step in run.steps):
            found.append(
                "The run uses up no attempts, and resumes when a worker has code that can replay "
                f"it. To cancel it: flo run cancel {status.id}"
                + " --force"
                * (status.rollback == "running")
            )
    elif status.state == "delayed" and status.due_ms:
        what = "An attempt has failed; the next" if status.failures else "The run is delayed, and"
        found.append(f"{what} is due {relative(status.due_ms)}.")
    elif status.state == "delayed":
        found.append(
            "The run waits for its function's throttle or concurrency limit, which flo function ls "
            "shows."
        )
    posts = (it for it in run.steps if (it.kind, it.status, it.detail) == ("post", "done", _LATE))
    if late := next(posts, None):
        found.append(
            f"The outbox write {late.name!r} has not reached its partition yet. If a restore has"
            f" lost it, continue without it: flo run patch {status.id} {late.number} null"
        )
    waits = [step for step in run.steps if step.status == "open"]
    found += [_wait(status, step) for step in waits[:_WAITS_SHOWN]]
    if len(waits) > _WAITS_SHOWN:
        found.append(f"The run has {len(waits):,} open waits in all.")
    if status.messages and any(step.kind == "receive" for step in waits):
        found.append(f"The run has unread messages with other names ({status.messages:,}).")
    return found


def _blocked(run: RunDetails) -> str | None:
    """Below level 15 only a note tells it."""
    is_noted = run.status.state == "delayed" and run.notes and run.notes[-1].kind == "blocked"
    return run.status.blocked or (run.notes[-1].detail if is_noted else None)


def _wait(run: RunInfo, step: RunStep) -> str:
    end = relative(step.ended_ms) if step.ended_ms else ""
    limit = f" (timeout {end})" if end else ""
    if step.kind == "receive":
        command = f"flo run send {run.id} {shlex.quote(step.name)} VALUE"
        return f"The run waits for the message {step.name!r}{limit}: {command}"
    if step.kind == "event":
        match = f" with {step.output.decode(errors='replace')}" if step.output else ""
        command = f"flo event emit {shlex.quote(step.name)} DATA"
        return f"The run waits for the event {step.name!r}{match}{limit}: {command}"
    if step.kind == "call":
        return f"The run waits for a run of {step.name!r}{limit}: flo run show {step.child}"
    if step.kind == "step":
        return f"Step {step.number} ({step.name!r}) waits for an operator to patch or resume it."
    if step.kind == "try":
        return f"The step {step.name!r} has failed; its next attempt is due {end}."
    return f"The run sleeps, and wakes {end}." if end else "It sleeps."


def why_not_taken(run: RunDetails, workers: Sequence[WorkerInfo]) -> str:
    """The reason of a ready run. Workers do not register their versions."""
    name, version = run.status.function, run.status.version
    serving = [
        each
        for each in workers
        if each.worker_type == WorkerType.ACTION and name in each.task_types
    ]
    if not serving:
        needs = (
            f" The run needs a worker with the labels {', '.join(run.labels)}."
            if run.labels
            else ""
        )
        return f"No worker serves {name!r} in this namespace: start one.{needs}"
    fitting = [each for each in serving if set(run.labels) <= set(labels_of(each))]
    if not fitting:
        return f"No worker of {name!r} has the labels {', '.join(run.labels)}. {LABELS_ROUTE}"
    alive = [each for each in fitting if each.status not in _GONE]
    if not alive:
        return "The function's workers are draining or unhealthy: start another."
    if all(each.current_load >= each.max_concurrency > 0 for each in alive):
        reason = "The function's workers are busy: start another, or raise their concurrency."
    elif version > 1:
        reason = (
            f"A worker has free capacity, but the run needs version {version} or newer of {name!r}."
        )
    else:
        reason = "The run is queued; a worker had free capacity at its latest heartbeat."
    heard_ms = max(each.last_heartbeat_ms for each in alive)
    if now_ms() - heard_ms > _SILENT_MS:
        return (
            f"{reason} The latest heartbeat was {relative(heard_ms)}: check that the workers are "
            "running."
        )
    return reason
