"""Each change of a job or schedule, as one transaction on Flowli's keys. No I/O.

A transaction watches only the record and its lease, never the sorted sets, which all runners
change. That suffices since every transition writes one of the two, also in JavaScript.
Runners there send single commands, so we may see their transitions half done.

After an unknown outcome each transaction may run again, except that of `enqueue`.
"""

import logging
from typing import TypeAlias, TypeVar

from flo.jobs._cron import GAP_DAYS_MAX, next_run
from flo.jobs._errors import FlowliSchedulingError
from flo.jobs._records import AcquiredJob, JobRecord, Record, ScheduleRecord, new_job
from flo.jobs._transports import Command, Decision, Transaction

LINGER_MS = 5000
"""How long the lease key outlives an attempt. A JavaScript runner lists the active jobs, and then
queues each one that has no lease, even if it has completed meanwhile."""

_R = TypeVar("_R", bound=Record)
_Text: TypeAlias = bytes | None
_Score: TypeAlias = bytes | float | None
_logger = logging.getLogger("flo")


class RedisKeyLayout:
    """The keys of one prefix. `job`, `lease` and the like precede an id or a schedule's key."""

    def __init__(self, prefix: bytes) -> None:
        base = b"flowli:%s:" % prefix
        self.job = base + b"job:"
        self.lease = base + b"lease:"
        self.schedule = base + b"schedule:"
        self.schedule_lease = base + b"lease:schedule:"
        self.due = base + b"schedule:due"
        self.pending = base + b"queue:pending"
        self.active = base + b"queue:active"
        self.of_state = {
            "queued": self.pending,
            "active": self.active,
            "completed": base + b"queue:completed",
            "failed": base + b"queue:failed",
        }


def parsed(kind: type[_R], key: bytes, text: _Text) -> _R | None:
    """None for a missing or damaged record."""
    try:
        return None if text is None else kind.from_json(text)
    except ValueError as error:
        _logger.error("the record %r is damaged: %s", key, error)
        return None


def _job_of(keys: RedisKeyLayout, job: bytes, text: _Text) -> JobRecord | None:
    record = parsed(JobRecord, keys.job + job, text)
    if record is not None and record.id != job.decode(errors="surrogateescape"):
        _logger.error("the record %r is damaged: its id does not match its key", keys.job + job)
        return None
    return record


def _store(keys: RedisKeyLayout, record: JobRecord, *leaves: bytes) -> list[Command]:
    """Writes a job, and moves it to the set of its state."""
    score = record.scheduled_for if record.state == "queued" else record.updated_at
    return [
        ("SET", keys.job + record.id.encode(), record.json),
        *[("ZREM", each, record.id) for each in leaves],
        ("ZADD", keys.of_state[record.state], score, record.id),
    ]


def _discard(
    keys: RedisKeyLayout, job: bytes, text: _Text, leaves: bytes, now: int
) -> list[Command]:
    """A job without a record is forgotten; one with a damaged record counts as failed."""
    leave = ("ZREM", leaves, job)
    return [leave] if text is None else [leave, ("ZADD", keys.of_state["failed"], now, job)]


def abandon(keys: RedisKeyLayout, job: bytes, now: int) -> Transaction[None]:
    """Counts a job as failed, without writing its record."""
    writes: list[Command] = [
        ("ZREM", keys.pending, job),
        ("ZREM", keys.active, job),
        ("ZADD", keys.of_state["failed"], now, job),
    ]
    return Transaction((), (), lambda: (writes, None))


def enqueue(keys: RedisKeyLayout, record: JobRecord) -> Transaction[None]:
    return Transaction((), (), lambda: (_store(keys, record), None))


def enqueue_if_absent(keys: RedisKeyLayout, record: JobRecord) -> Transaction[None]:
    key = keys.job + record.id.encode()
    return Transaction(
        [key], [("EXISTS", key)], lambda exists: ([] if exists else _store(keys, record), None)
    )


def take(
    keys: RedisKeyLayout, job: bytes, token: str, now: int, lease_ms: int
) -> Transaction[JobRecord | None]:
    watched = (keys.lease + job, keys.job + job)
    hold = ("SET", keys.lease + job, token, "PX", lease_ms)

    def decide(found: list[_Text], due: _Score) -> Decision[JobRecord | None]:
        lease, text = found
        if lease == token.encode():  # The answer to an earlier try was lost.
            return [hold], _job_of(keys, job, text)
        if lease is not None or due is None or float(due) > now:
            return [], None
        record = _job_of(keys, job, text)
        if record is None:
            return _discard(keys, job, text, keys.pending, now), None
        record = record.taken(now)
        return [hold, *_store(keys, record, keys.pending)], record

    return Transaction(watched, [("MGET", *watched), ("ZSCORE", keys.pending, job)], decide)


def renew(keys: RedisKeyLayout, job: bytes, token: str, lease_ms: int) -> Transaction[bool]:
    key = keys.lease + job

    def decide(lease: _Text) -> Decision[bool]:
        if lease != token.encode():
            return [], False
        return [("SET", key, token, "PX", lease_ms)], True

    return Transaction([key], [("GET", key)], decide)


def finish(keys: RedisKeyLayout, acquired: AcquiredJob, after: JobRecord) -> Transaction[bool]:
    """Ends an attempt; False if the job is no longer this runner's."""
    job = after.id.encode()
    key = keys.lease + job
    watched = (key, keys.job + job)
    linger_ms = LINGER_MS
    if after.state == "queued":
        linger_ms = min(linger_ms, int(after.scheduled_for - after.updated_at))
    release = ("SET", key, "ended", "PX", linger_ms) if linger_ms else ("DEL", key)

    def decide(found: list[_Text]) -> Decision[bool]:
        lease, text = found
        # Work that is done counts even if its lease has expired, unless the job was recovered.
        if lease == acquired.token.encode() or (lease is None and text == acquired.record.json):
            # A JavaScript runner may have queued the job again while we took it.
            return [*_store(keys, after, keys.active, keys.pending), release], True
        return [], text == after.json

    return Transaction(watched, [("MGET", *watched)], decide)


def recover(keys: RedisKeyLayout, job: bytes, now: int) -> Transaction[JobRecord | None]:
    watched = (keys.lease + job, keys.job + job)

    def decide(found: list[_Text], since: _Score) -> Decision[JobRecord | None]:
        lease, text = found
        if lease is not None or since is None:
            return [], None
        record = _job_of(keys, job, text)
        if record is None:
            return _discard(keys, job, text, keys.active, now), None
        if record.state in ("queued", "completed", "failed"):
            # A JavaScript runner has stored the outcome, but not moved the job.
            return _store(keys, record, keys.active), None
        record = record.recovered(now)
        return _store(keys, record, keys.active), record

    return Transaction(watched, [("MGET", *watched), ("ZSCORE", keys.active, job)], decide)


def _store_schedule(keys: RedisKeyLayout, key: bytes, record: ScheduleRecord) -> list[Command]:
    return [("SET", keys.schedule + key, record.json), ("ZADD", keys.due, record.next_run_at, key)]


def register(keys: RedisKeyLayout, record: ScheduleRecord) -> Transaction[None]:
    return Transaction((), (), lambda: (_store_schedule(keys, record.key.encode(), record), None))


def materialize(keys: RedisKeyLayout, key: bytes, now: int) -> Transaction[bool]:
    """Makes the job of a due schedule. Only JavaScript runners need a lease for that."""
    watched = (keys.schedule_lease + key, keys.schedule + key)

    def decide(found: list[_Text]) -> Decision[bool]:
        lease, text = found
        if lease is not None:
            return [], False
        record = parsed(ScheduleRecord, keys.schedule + key, text)
        if record is None:
            return [("ZREM", keys.due, key)], False
        if record.next_run_at > now:
            return [("ZADD", keys.due, record.next_run_at, key)], False
        try:
            record = record.changed(
                nextRunAt=next_run(record.cron, now, GAP_DAYS_MAX), updatedAt=now
            )
        except FlowliSchedulingError as error:
            _logger.error("the schedule %r has no next run, and is stopped: %s", key, error)
            return [("ZREM", keys.due, key)], False
        return _store(keys, new_job(record.fields, now)) + _store_schedule(keys, key, record), True

    return Transaction(watched, [("MGET", *watched)], decide)
