"""Ironflow's dialect: a call has the job of a polling worker, and its response is the report."""

from cluster.engine.ironflow.calls import ApiError, Message
from cluster.engine.ironflow.runs import definitions, jobs, reports
from cluster.engine.ironflow.values import dump, load
from cluster.engine.push.http_client import CallError
from flo._rpc.retry_loop import insist
from flo.exceptions import FloError
from flo.functions._store.gateway import Gateway
from flo.functions._store.push import digest, signature

TIMEOUT_MS = definitions.TIMEOUT_MS
job_of = jobs.job_of

_STATUSES = ("completed", "yielded", "failed")
_AS_IN_JOB = ("run_id", "function_id", "attempt", "event", "max_attempts", "on_exhausted")


def request_of(job: Message) -> bytes:
    request = {name: job[name] for name in _AS_IN_JOB if name in job}
    request["steps"] = [_step(each) for each in job["completed_steps"]]
    if secrets := (job.get("context") or {}).get("secrets"):
        request["secrets"] = secrets
    return dump(request)


def _step(stored: Message) -> Message:
    step = {
        "id": stored["step_id"],
        "name": stored["name"],
        "status": stored.get("status") or "completed",
        "output": stored.get("output"),
    }
    if error := stored.get("error"):
        step["error"] = error if isinstance(error, str) else dump(error).decode()
    return step


def signed(key: str | None, body: bytes, now_s: int) -> dict[str, str]:
    """The SDK for JavaScript reads the first part of the header, and that for Python the others."""
    if not key:
        return {}
    return {"x-ironflow-signature": f"sha256={digest(key, body)},{signature(key, body, now_s)}"}


def outcome_of(answer: bytes) -> Message:
    """Raises CallError."""
    try:
        fields = load(answer, "its body")
    except ApiError as error:
        raise CallError(f"returned an invalid response: {error.message}") from None
    if not isinstance(fields, dict) or fields.get("status") not in _STATUSES:
        raise CallError(
            "responded without a status of completed, yielded or failed: check the path of the URL"
        )
    outcome = {name: fields[name] for name in ("status", "yield", "error") if name in fields}
    return outcome | {"steps": fields.get("steps") or [], "output": fields.get("result")}


def failure(text: str, retry_after_ms: int | None) -> Message:
    error = {"message": text, "code": "PUSH", "retryable": True, "retry_after_ms": retry_after_ms}
    return {"status": "failed", "error": error}


async def report(gateway: Gateway, worker: bytes, job: Message, outcome: Message) -> None:
    """Raises CallError if the outcome is invalid."""
    fence = {name: job[name] for name in ("execution_seq", "lease_token")}
    body = {**outcome, **fence, "step_offset": job["step_sequence_base"]}

    async def send() -> None:
        try:
            await reports.report(gateway, worker, job["job_id"], body)
        except ApiError as error:
            if error.code == "unavailable":
                raise FloError(error.message, retryable=True) from error
            raise

    try:
        await insist(send)
    except ApiError as error:
        if error.name != "STALE_EXECUTION":
            raise CallError(f"returned a response that was rejected: {error.message}") from None
