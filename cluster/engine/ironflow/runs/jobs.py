"""Makes a task into the job that a worker or an endpoint of Ironflow gets."""

from contextlib import suppress

from cluster.engine.ironflow.calls import Message
from cluster.engine.ironflow.dialects import STANDARD, Dialect
from cluster.engine.ironflow.runs import definitions, steps
from cluster.engine.ironflow.runs.inputs import event_of_run
from cluster.engine.ironflow.runs.job_tokens import JobState, JobToken, memo_of
from flo.exceptions import ConflictError, FloError, NotFoundError
from flo.functions._store.gateway import Gateway
from flo.functions._store.secrets import reveal
from flo.functions._store.values import text_of
from flo.wire.messages.run import RunDetails, RunGet, RunTaskReport, Step, Task
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import TASK_OVER, TEXT_BYTES_MAX, NextRunAction, StepStatus

_OUTAGE_PAUSE_MS = 250
_LEASE_S_MIN = 5


async def job_of(
    gateway: Gateway, task: Task, worker: bytes, dialect: Dialect = STANDARD
) -> Message | None:
    """None if the task needs no worker, or cannot have one now: then it is ended here."""
    memo = memo_of(task.memo)
    memo = JobState(attempt=1 if memo.is_spent else memo.attempt)
    report = RunTaskReport(
        gateway.namespace, task.run, task.task, 1, worker, NextRunAction.WAIT.value
    )
    try:
        stored = await gateway.steps(task.run, task.steps, task.step_count)
        if overdue := await _overdue(gateway, task, stored):
            spent = memo._replace(is_spent=True, code="TIMEOUT").encode()
            report = report._replace(next=NextRunAction.TIME_OUT.value, output=overdue, memo=spent)
        elif not dialect.reads_failed_steps and (failed := _failed_invoke(stored)):
            spent = memo._replace(is_spent=True, code="INVOKE_FAILED").encode()
            report = report._replace(next=NextRunAction.FAIL.value, output=failed, memo=spent)
        elif all(each.status != StepStatus.OPEN for each in stored):
            return await _job(gateway, task, stored, memo.attempt, dialect)
        # Else a patch has woken it, and the SDK would open its wait a second time.
    except FloError as error:
        if error.retryable:
            report = report._replace(next=NextRunAction.RELEASE.value, amount=_OUTAGE_PAUSE_MS)
        else:
            report = report._replace(
                next=NextRunAction.AGAIN.value, output=steps.encoded(str(error))
            )
    with suppress(ConflictError, NotFoundError):
        await gateway.write(report, slot_of_id(task.run))
    return None


async def _overdue(gateway: Gateway, task: Task, stored: list[Step]) -> bytes:
    """The error if a wait or a task has taken too long, which Ironflow does not try again."""
    if stored and steps.is_unanswered(stored[-1]):
        return steps.encoded(steps.error_of(stored[-1]))
    # A task's time may also have passed because its worker has died, so only the second counts.
    if task.failures < 2:
        return b""
    body = RunGet(gateway.namespace, task.run, whole=True)
    run: RunDetails = await gateway.ask(body, slot_of_id(task.run))
    errors = [each.detail for each in run.notes if each.kind in (b"lost", b"failed")]
    return TASK_OVER if errors[-2:] == [TASK_OVER] * 2 else b""


def _failed_invoke(stored: list[Step]) -> bytes:
    """The error of a run whose worker would take a failed invocation for a success."""
    step = next(filter(steps.is_failed_invoke, stored), None)
    if step is None:
        return b""
    cause = text_of(steps.encoded(steps.error_of(step), TEXT_BYTES_MAX // 2))
    return steps.encoded(
        f"invoke {text_of(step.name)!r} failed: {cause}. This JavaScript worker cannot catch that"
        " or run compensations: use @ironflow/node 0.40 or later, or push mode (serve)"
    )


async def _job(
    gateway: Gateway, task: Task, stored: list[Step], attempt: int, dialect: Dialect
) -> Message:
    definition, run = await definitions.recent(gateway, task.function), format_id(task.run)
    retry, names = definition["retry"], definition.get("secrets")
    fate = "retry" if attempt < retry["max_attempts"] else retry["on_exhausted"]
    lease_s = max(_LEASE_S_MIN, -(-2 * definitions.timeout_ms_of(definition) // 1000))
    ticket = JobToken(task.run, task.task, lease_s, attempt, task.step_count, fate)
    return {
        "job_id": ticket.job_id if dialect.sends_tokens else ticket.job_id_with_token,
        "run_id": run,
        "function_id": text_of(task.function),
        "attempt": attempt,
        "max_attempts": retry["max_attempts"],
        "on_exhausted": retry["on_exhausted"],
        "event": event_of_run(task.run, task.created_ms, task.input),
        "completed_steps": [step for each in stored if (step := steps.replayed(run, each))],
        "step_sequence_base": task.step_count,
        "execution_seq": task.task,
        "lease_token": ticket.token,
        "context": {"secrets": await reveal(gateway, names) if names else {}},
    }
