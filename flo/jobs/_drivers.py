"""Drivers store jobs and schedules."""

import logging
from collections.abc import Sequence
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, runtime_checkable
from uuid import uuid4

from flo._rpc.retry_loop import EAGER_PAUSES
from flo._validation.checks import within
from flo.client import FloClient
from flo.exceptions import FloError
from flo.functions._store.arguments import name_of
from flo.functions._store.gateway import Gateway
from flo.jobs import _transitions as transitions
from flo.jobs._calling import blocking, pause
from flo.jobs._errors import FlowliDriverError, refusing
from flo.jobs._records import AcquiredJob, JobError, JobRecord, ScheduleRecord
from flo.jobs._transports import (
    AsyncTransport,
    BlockingTransport,
    ChangedError,
    Command,
    Transaction,
    Transport,
    in_turns,
    run_on_flo,
    run_on_redis,
)
from flo.wire.messages.redis import DATABASES
from flo.wire.phrases import VALUE_LIMIT
from flo.wire.status import Reason

if TYPE_CHECKING:
    import redis
    import redis.asyncio

    import flo.sync

CANDIDATES = 25
PAGE = 100
CONFLICTS_MAX = 16
REDIS_RETRY_S = 5.0
"""How long a call is repeated in an outage. Flo's client does this itself, within its timeout."""
FINISH_RETRY_S = 60.0

_T = TypeVar("_T")
_logger = logging.getLogger("flo")


@runtime_checkable
class Driver(Protocol):
    """The storage interface for jobs and schedules. Times are Unix milliseconds."""

    kind: str

    async def enqueue(self, record: JobRecord) -> None:
        """Stores a new job."""

    async def register_schedule(self, record: ScheduleRecord) -> None:
        """Stores a schedule, in place of one with the same key."""

    async def recover_expired_leases(self, now: int) -> Sequence[JobRecord]:
        """Recovers the active jobs whose lease has expired, by storing `record.recovered(now)`.

        Args:
            now: The current time in Unix milliseconds.

        Returns:
            The updated records.
        """

    async def materialize_due_schedules(self, now: int, lease_ms: int) -> int:
        """Creates one job for each schedule that is due.

        Args:
            now: The current time in Unix milliseconds.
            lease_ms: The lease duration in milliseconds.

        Returns:
            The number of jobs created.
        """

    async def acquire_next_ready(self, now: int, lease_ms: int) -> AcquiredJob | None:
        """Leases the job that is due first, and stores it as "active" with one more attempt.

        Args:
            now: The current time in Unix milliseconds.
            lease_ms: The lease duration in milliseconds.

        Returns:
            The job with its lease token, or None if no job is due.
        """

    async def renew_lease(self, job_id: str, token: str, lease_ms: int) -> bool:
        """Extends the lease of an active job.

        Args:
            job_id: The job's id.
            token: The lease token from `acquire_next_ready`.
            lease_ms: The lease duration in milliseconds.

        Returns:
            False if the lease was lost.
        """

    async def mark_completed(self, acquired: AcquiredJob, now: int) -> JobRecord | None:
        """Marks a job as completed, by storing `record.completed(now)`.

        Args:
            acquired: The job and lease token from `acquire_next_ready`.
            now: The current time in Unix milliseconds.

        Returns:
            The updated record, or None if the runner has lost the job.
        """

    async def mark_failed(
        self, acquired: AcquiredJob, now: int, error: JobError
    ) -> JobRecord | None:
        """Records a failed attempt, by storing `record.failed(now, error)`.

        Args:
            acquired: The job and lease token from `acquire_next_ready`.
            now: The current time in Unix milliseconds.
            error: Why the attempt failed.

        Returns:
            The updated record, or None if the runner has lost the job.
        """


class RedisLayoutDriver:
    """The driver for Flowli's key layout, on Flo or Redis."""

    def __init__(self, kind: str, transport: Transport, prefix: str, retry_s: float = 0) -> None:
        self.kind = kind
        self.transport = transport
        with refusing(FlowliDriverError):
            self.keys = transitions.RedisKeyLayout(name_of("prefix", prefix))
        self._retry_s = retry_s

    async def enqueue(self, record: JobRecord) -> None:
        again = transitions.enqueue_if_absent(self.keys, record)
        await self._run(transitions.enqueue(self.keys, record), again=again)

    async def register_schedule(self, record: ScheduleRecord) -> None:
        await self._run(transitions.register(self.keys, record))

    async def recover_expired_leases(self, now: int) -> list[JobRecord]:
        expired: list[bytes] = []
        seen = 0
        while len(expired) < PAGE and (jobs := await self.members(self.keys.active, PAGE, seen)):
            (leases,) = await self.read(("MGET", *[self.keys.lease + job for job in jobs]))
            expired += [job for job, lease in zip(jobs, leases, strict=True) if lease is None]
            seen += len(jobs)
        found = [
            await self._change(job, now, transitions.recover(self.keys, job, now))
            for job in expired
        ]
        return [record for record in found if record is not None]

    async def materialize_due_schedules(self, now: int, lease_ms: int) -> int:
        made = 0
        for key in await self.members(self.keys.due, PAGE, until=now):
            try:
                made += await self._run(transitions.materialize(self.keys, key, now))
            except FloError as error:
                if error.retryable:
                    raise
                # The server refuses its records, which must not hold up all other work.
                _logger.error("the schedule %r could not create a job: %s", key, error)
        return made

    async def acquire_next_ready(self, now: int, lease_ms: int) -> AcquiredJob | None:
        token = str(uuid4())
        tried: set[bytes] = set()
        for _ in range(CONFLICTS_MAX):  # Other runners may win all candidates.
            jobs = await self.members(self.keys.pending, CANDIDATES + len(tried), until=now)
            if tried.issuperset(jobs):
                break
            for job in (each for each in jobs if each not in tried):
                # Giving up on an unknown outcome would cost the job an attempt that never ran.
                take = transitions.take(self.keys, job, token, now, lease_ms)
                if (record := await self._change(job, now, take, lease_ms / 1000)) is not None:
                    return AcquiredJob(token, record)
            tried = set(jobs)
        return None

    async def renew_lease(self, job_id: str, token: str, lease_ms: int) -> bool:
        renew = transitions.renew(self.keys, job_id.encode(), token, lease_ms)
        return await self._run(renew, lease_ms / 1000)

    async def mark_completed(self, acquired: AcquiredJob, now: int) -> JobRecord | None:
        return await self._finish(acquired, acquired.record.completed(now))

    async def mark_failed(
        self, acquired: AcquiredJob, now: int, error: JobError
    ) -> JobRecord | None:
        return await self._finish(acquired, acquired.record.failed(now, error))

    async def postpone(self, acquired: AcquiredJob, now: int, delay_ms: int) -> None:
        """Gives a job back, without counting the attempt."""
        record = acquired.record
        after = record.changed(
            state="queued",
            attemptsMade=record.attempts_made - 1,
            scheduledFor=now + delay_ms,
            updatedAt=now,
        )
        await self._finish(acquired, after)

    async def read(self, *commands: Command) -> tuple[Any, ...]:
        return await self._run(Transaction((), commands, lambda *replies: ([], replies)))

    async def members(
        self, key: bytes, limit: int, offset: int = 0, *, until: int | str = "+inf"
    ) -> list[bytes]:
        (found,) = await self.read(("ZRANGEBYSCORE", key, "-inf", until, "LIMIT", offset, limit))
        return list(found)

    async def _change(
        self, job: bytes, now: int, transaction: Transaction[_T], retry_s: float = 0
    ) -> _T | None:
        """Fails a job whose record outgrows Flo's limit for values: it would block the queue."""
        try:
            return await self._run(transaction, retry_s)
        except FloError as error:
            # A Redis client may have written more than a request of Flo's protocol holds.
            if VALUE_LIMIT not in str(error) and error.code != Reason.FIELD_TOO_LONG.name:
                raise
            _logger.error("the job %r fails, since its record is too large: %s", job, error)
        await self._run(transitions.abandon(self.keys, job, now))
        return None

    async def _finish(self, acquired: AcquiredJob, after: JobRecord) -> JobRecord | None:
        is_stored = await self._run(transitions.finish(self.keys, acquired, after), FINISH_RETRY_S)
        return after if is_stored else None

    async def _run(
        self, transaction: Transaction[_T], retry_s: float = 0, again: Transaction[_T] | None = None
    ) -> _T:
        """Repeats the transaction, or `again` in its place, after conflicts and in outages."""
        deadline = monotonic() + max(retry_s, self._retry_s)
        conflicts = failures = 0
        while conflicts < CONFLICTS_MAX:
            try:
                return await self.transport.run(transaction)
            except ChangedError:
                conflicts += 1
            except FloError as error:
                if not error.retryable or monotonic() >= deadline:
                    raise
                failures += 1
                _logger.debug("the driver retries after an error: %s", error)
                await pause(EAGER_PAUSES.pause_s(failures))
                transaction = again or transaction
        raise FlowliDriverError(
            "the transaction failed repeatedly, because another program keeps changing the keys "
            f"{transaction.watched}",
            retryable=True,
        )


def flo_driver(
    client: "FloClient | flo.sync.FloClient", database: int = 0, *, prefix: str = "default"
) -> Driver:
    """Creates a driver that stores each job in Flo exactly once, and follows leader changes.

    Args:
        client: An asynchronous or blocking `FloClient`. The caller connects and closes it.
        database: The database number that Redis clients pass to `SELECT` (default 0). Choose
            one that `[redis] databases` does not map, since this driver ignores that setting. The
            API key needs `write` in its namespace, such as `redis0`.
        prefix: All keys start with `flowli:<prefix>:`.

    Raises:
        FlowliDriverError: An argument is invalid.
    """
    with refusing(FlowliDriverError):
        namespace = DATABASES[within("database", database, 0, len(DATABASES) - 1)]
    inner = getattr(client, "_wrapped", client)
    if not isinstance(inner, FloClient):
        raise FlowliDriverError(
            f"client of type {type(client).__name__}: expected a FloClient, or use redis_driver"
        )
    run = partial(run_on_flo, Gateway(inner._open_caller, namespace))
    if isinstance(client, FloClient):
        return RedisLayoutDriver("flo", AsyncTransport(run), prefix)
    return RedisLayoutDriver(
        "flo", BlockingTransport(lambda each: client._runner.run(run(each))), prefix
    )


def redis_driver(client: "redis.Redis | redis.asyncio.Redis", *, prefix: str = "default") -> Driver:
    """Creates a driver for an unsharded Redis server, or for Flo over the Redis protocol.

    Args:
        client: A `redis.Redis` or `redis.asyncio.Redis`. The caller closes it. The driver uses up
            to half of an asyncio pool, at most 64 connections; further calls wait up to 30 s.
        prefix: All keys start with `flowli:<prefix>:`.

    Raises:
        FlowliDriverError: An argument is invalid.
    """
    import redis.asyncio

    if not isinstance(client, redis.Redis | redis.asyncio.Redis):
        raise FlowliDriverError(
            f"client of type {type(client).__name__}: expected a redis.Redis or "
            "redis.asyncio.Redis, or use flo_driver"
        )

    async def run(transaction: Transaction[_T]) -> _T:
        # This keeps the client alive, which closes its pool when it is collected.
        return await run_on_redis(client.connection_pool, transaction)

    if isinstance(client, redis.asyncio.Redis):
        transport = AsyncTransport(in_turns(run, client.connection_pool.max_connections))
        return RedisLayoutDriver("redis", transport, prefix, REDIS_RETRY_S)
    return RedisLayoutDriver(
        "redis", BlockingTransport(lambda each: blocking(run(each))), prefix, REDIS_RETRY_S
    )
