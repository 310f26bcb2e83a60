"""What the API server remembers of a job: in the names that the worker sends back, and in the run's
memo.

Nothing stays in the engine, so a report may come through any node, and after any restart.
"""

import json
import re
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError, invalid
from flo.wire.messages.run_ids import format_id, parse_id

_JOB = re.compile(r"(r[0-9a-v]{26})\.([1-9][0-9]{0,18})\.([1-9][0-9]{0,10})(?:-[.0-9a-z]{1,21})?")
_TOKEN = re.compile(r"([1-9][0-9]{0,8})\.([0-9]{1,5})\.(retry|fail|pause)")


class ParsedJobId(NamedTuple):
    """What the id of a job says."""

    run: bytes
    task: int
    lease_s: int = 0
    """The longest lease that is of use. A task that is over its time gets a quarter of its lease
    more, so a function with a short timeout has a short one."""


class JobToken(NamedTuple):
    run: bytes
    task: int
    lease_s: int
    attempt: int
    base: int
    """The number of the run's steps when it was taken."""
    fate: str
    """What follows an error that may be retried: "retry", "fail" or "pause". It is fixed at the
    take, since the SDK decides by the job whether it compensates."""

    @property
    def job_id(self) -> str:
        return f"{format_id(self.run)}.{self.task}.{self.lease_s}"

    @property
    def token(self) -> str:
        return f"{self.attempt}.{self.base}.{self.fate}"

    @property
    def job_id_with_token(self) -> str:
        """For a worker that sends back nothing but the id."""
        return f"{self.job_id}-{self.token}"


def job_named(job_id: object) -> ParsedJobId | None:
    found = _JOB.fullmatch(job_id) if isinstance(job_id, str) else None
    run = parse_id(found[1]) if found else None
    return ParsedJobId(run, int(found[2]), int(found[3])) if found and run else None


def ticket_of(job_id: str, token: str) -> JobToken:
    """Raises ApiError."""
    job, found = job_named(job_id), _TOKEN.fullmatch(token or job_id.partition("-")[2])
    if job is None:
        raise invalid(f"{job_id!r:.80} is not a valid job id: send the id from the poll response")
    if found is None:
        raise stale("the lease token does not match this job")
    return JobToken(*job, int(found[1]), int(found[2]), found[3])


def stale(
    why: str = "the run has ended, was paused, or was reassigned to another worker",
) -> ApiError:
    return ApiError(
        "aborted", f"this job is no longer active: {why}", status=409, name="STALE_EXECUTION"
    )


class JobState(NamedTuple):
    task: int = 0
    number: int = 0
    """That of the task's latest report, which the SDKs do not count."""
    received: int = 0
    """The `step_offset` behind that report."""
    is_final: bool = False
    """That report has ended the task."""
    attempt: int = 1
    is_spent: bool = False
    """The run has failed or used up its attempts. If it is resumed they begin again."""
    code: str = ""
    retryable: bool = False
    """These two belong to the run's latest error."""

    def encode(self) -> bytes:
        return json.dumps(self._asdict(), separators=(",", ":")).encode()


def memo_of(data: bytes) -> JobState:
    """A run that another kind of worker has served may have any memo."""
    try:
        memo = JobState(**json.loads(data or b"{}"))
    except (ValueError, TypeError, RecursionError):
        return JobState()
    return memo if list(map(type, memo)) == list(map(type, JobState())) else JobState()
