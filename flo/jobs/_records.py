"""Jobs and schedules as they are stored. Times are milliseconds since 1970."""

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from random import SystemRandom
from typing import Any, Literal, NamedTuple, Self, TypeAlias
from uuid import uuid4

from flo.exceptions import NonRetryableError
from flo.functions._store.values import cut
from flo.jobs._json import stringify
from flo.wire.limits import TTL_MS_MAX

JobState: TypeAlias = Literal["queued", "active", "completed", "failed"]

MESSAGE_BYTES_MAX = 4096
_CODE_BYTES_MAX = 255
_DOUBLINGS_MAX = 64
_NUMBER = (int, float)


class JobError(NamedTuple):
    """The error of a job's failed attempt. Only `code` and `message` are stored."""

    code: str
    message: str
    retryable: bool = True


class JobReceipt(NamedTuple):
    """Confirms that a job is stored. `scheduled_for` is its due time in Unix milliseconds."""

    id: str
    name: str
    state: JobState
    scheduled_for: float
    attempts_made: int


class ScheduleReceipt(NamedTuple):
    """Confirms that a schedule is stored. `next_run_at` is in Unix milliseconds."""

    key: str
    name: str
    cron: str
    next_run_at: float


class QueueCounts(NamedTuple):
    """The number of jobs in each state, and of schedules."""

    queued: int
    active: int
    completed: int
    failed: int
    schedules: int


@dataclass(init=False)
class Record:
    """A view of a stored JSON object. `fields` has all of it, so that fields which only another
    program knows survive each change. Raises ValueError for a missing or wrong field."""

    fields: Mapping[str, Any]

    def __init__(self, fields: Mapping[str, Any]) -> None:
        self.fields = fields
        self.name: str = _field(fields, "name", str)
        self.input: Any = fields.get("input")
        self.meta: Any = fields.get("meta")
        self.max_attempts: int = _field(fields, "maxAttempts", _NUMBER)
        self.created_at: float = _field(fields, "createdAt", _NUMBER)
        self.updated_at: float = _field(fields, "updatedAt", _NUMBER)
        self.json = stringify(fields)

    @classmethod
    def from_json(cls, text: bytes | str) -> Self:
        """Parses a stored job or schedule.

        Args:
            text: The record's JSON.

        Raises:
            ValueError: The JSON is invalid, or a field is missing or has the wrong type.
        """
        try:
            return cls(json.loads(text))
        except RecursionError:
            raise ValueError("the JSON record is nested too deeply") from None

    def changed(self, **changes: object) -> Self:
        """Returns a copy of the record with some fields replaced.

        Args:
            changes: New values by stored field name, such as `updatedAt`. None removes a field.
        """
        fields = {**self.fields, **changes}
        return type(self)({key: fields[key] for key in fields if changes.get(key, 0) is not None})


class JobRecord(Record):
    """A stored job. Its methods compute the record after each transition, for drivers."""

    def __init__(self, fields: Mapping[str, Any]) -> None:
        super().__init__(fields)
        self.id: str = _field(fields, "id", str)
        self.state: JobState = _field(fields, "state", str)
        self.scheduled_for: float = _field(fields, "scheduledFor", _NUMBER)
        self.attempts_made: int = _field(fields, "attemptsMade", int)
        self.failure_count: int = _field(fields, "failureCount", int, 0)
        self.last_error: JobError | None = None
        if error := fields.get("lastError"):
            self.last_error = JobError(_field(error, "code", str), _field(error, "message", str))

    def taken(self, now: int) -> Self:
        """Returns a copy in the state "active", with one more attempt counted.

        Args:
            now: The current time in Unix milliseconds.
        """
        return self.changed(state="active", attemptsMade=self.attempts_made + 1, updatedAt=now)

    def completed(self, now: int) -> Self:
        """Returns a copy in the state "completed".

        Args:
            now: The current time in Unix milliseconds.
        """
        return self.changed(state="completed", updatedAt=now, nextRetryAt=None)

    def failed(self, now: int, error: JobError) -> Self:
        """Returns a copy after a failed attempt: "queued" for a retry, or else "failed".

        Args:
            now: The current time in Unix milliseconds.
            error: The attempt's error. One that is not `retryable` fails the job permanently.
        """
        again = error.retryable and self.attempts_made < self.max_attempts
        due = now + self._backoff_ms() if again else now
        return self.changed(
            state="queued" if again else "failed",
            scheduledFor=due,
            updatedAt=now,
            lastError={"code": error.code, "message": error.message},
            lastFailedAt=now,
            failureCount=self.failure_count + 1,
            nextRetryAt=due if again else None,
        )

    def recovered(self, now: int) -> Self:
        """Returns a copy after the lease expired: "queued", or "failed" without attempts left.

        Args:
            now: The current time in Unix milliseconds.
        """
        if self.attempts_made < self.max_attempts:
            return self.changed(state="queued", scheduledFor=now, updatedAt=now)
        message = "the runner died or stalled in the last attempt: raise max_attempts or lease_ms"
        return self.failed(now, JobError("FLOWLI_LEASE_EXPIRED", message))

    def _backoff_ms(self) -> int:
        backoff = self.fields.get("backoff")
        pause: float = _field(backoff, "delayMs", _NUMBER, 0)
        longest: float = min(_field(backoff, "maxDelayMs", _NUMBER, TTL_MS_MAX), TTL_MS_MAX)
        if _field(backoff, "type", str, "fixed") == "exponential":
            pause *= 2 ** min(self.attempts_made - 1, _DOUBLINGS_MAX)
        # JavaScript can also give the range of the factor.
        if jitter := _field(backoff, "jitter", (bool, dict), False):
            least = _field(jitter, "minRatio", _NUMBER, 0.5)
            most = _field(jitter, "maxRatio", _NUMBER, 1)
            pause = min(pause, longest) * SystemRandom().uniform(least, most)
        return round(max(0, min(pause, longest)))


class ScheduleRecord(Record):
    """A stored schedule."""

    def __init__(self, fields: Mapping[str, Any]) -> None:
        super().__init__(fields)
        self.key: str = _field(fields, "key", str)
        self.cron: str = _field(fields, "cron", str)
        self.next_run_at: float = _field(fields, "nextRunAt", _NUMBER)


class AcquiredJob(NamedTuple):
    """A job that a runner has taken, and the token of its lease."""

    token: str
    record: JobRecord


def _field(fields: object, name: str, kind: type | tuple[type, ...], default: object = None) -> Any:
    value = fields.get(name) if isinstance(fields, dict) else None
    if isinstance(value, kind):
        return value
    if default is None:
        raise ValueError(f"the field {name} has the invalid value {value!r:.80}")
    return default


def _pick(fields: Mapping[str, object], *names: str) -> dict[str, object]:
    return {name: fields[name] for name in names if name in fields}


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def new_job(call: Mapping[str, object], now: int, delay_ms: float = 0) -> JobRecord:
    """`call` has name, input, meta, maxAttempts and backoff, as a schedule does."""
    return JobRecord(
        {
            "id": str(uuid4()),
            **_pick(call, "name", "input"),
            "state": "queued",
            "createdAt": now,
            "updatedAt": now,
            "scheduledFor": now + delay_ms,
            "attemptsMade": 0,
            "failureCount": 0,
            **_pick(call, "maxAttempts", "meta", "backoff"),
        }
    )


def new_schedule(call: Mapping[str, object], key: str | None, now: int, due: int) -> ScheduleRecord:
    """`call` also has the cron rule."""
    identity = _pick(call, "name", "cron", "input")
    return ScheduleRecord(
        {
            "key": key
            or f"schedule_{sha256(stringify(identity, sort_keys=True)).hexdigest()[:16]}",
            **identity,
            "maxAttempts": call["maxAttempts"],
            "createdAt": now,
            "updatedAt": now,
            "nextRunAt": due,
            **_pick(call, "meta", "backoff"),
        }
    )


def job_error(error: BaseException) -> JobError:
    try:
        code, message = getattr(error, "code", None), str(error) or type(error).__name__
    except Exception:  # Its `__str__` is broken.
        code, message = None, "Unknown handler error"
    return JobError(
        cut(code, _CODE_BYTES_MAX).decode() if isinstance(code, str) else "FLOWLI_HANDLER_ERROR",
        cut(message, MESSAGE_BYTES_MAX).decode(),
        not isinstance(error, NonRetryableError),
    )
