"""Reads stored jobs and schedules."""

from typing import TypeVar

from flo._validation.checks import within
from flo.functions._store.arguments import name_of
from flo.jobs._calling import blocking
from flo.jobs._drivers import Driver, RedisLayoutDriver
from flo.jobs._errors import FlowliDriverError, FlowliStrategyError, refusing
from flo.jobs._records import JobRecord, JobState, QueueCounts, Record, ScheduleRecord
from flo.jobs._transitions import parsed
from flo.wire.limits import U32_MAX

LIMIT_MAX = 1000

_R = TypeVar("_R", bound=Record)


class Inspector:
    """Reads stored jobs and schedules, as `runtime.inspect`. Logs and skips damaged records."""

    def __init__(self, driver: Driver | None) -> None:
        self._given = driver

    async def get_job(self, job_id: str) -> JobRecord | None:
        """Returns a stored job, or None if it does not exist.

        Args:
            job_id: The `id` of its `JobReceipt`.
        """
        return await self._one(JobRecord, self._driver.keys.job, job_id)

    async def get_schedule(self, key: str) -> ScheduleRecord | None:
        """Returns a stored schedule, or None if it does not exist.

        Args:
            key: The `key` of its `ScheduleReceipt`.
        """
        return await self._one(ScheduleRecord, self._driver.keys.schedule, key)

    async def get_queue_counts(self) -> QueueCounts:
        """Counts the jobs in each state, and the schedules. Delayed jobs count as queued."""
        keys = self._driver.keys
        sets = (*keys.of_state.values(), keys.due)
        return QueueCounts(*await self._driver.read(*[("ZCARD", each) for each in sets]))

    async def get_jobs_by_state(
        self, state: JobState, *, limit: int = 100, offset: int = 0
    ) -> list[JobRecord]:
        """Lists the jobs in one state, sorted by when they are due, started or ended.

        Args:
            state: "queued", "active", "completed" or "failed".
            limit: Maximum number of entries, 1 to 1,000 (default 100).
            offset: The number of entries to skip (default 0).

        Raises:
            FlowliStrategyError: An argument is invalid.
        """
        keys = self._driver.keys
        if state not in keys.of_state:
            raise FlowliStrategyError(
                f"state {state!r}: expected one of {', '.join(keys.of_state)}"
            )
        return await self._many(
            JobRecord, keys.job, await self._page(keys.of_state[state], limit, offset)
        )

    async def get_schedules(self, *, limit: int = 100, offset: int = 0) -> list[ScheduleRecord]:
        """Lists the schedules, sorted by their next run time.

        Args:
            limit: Maximum number of entries, 1 to 1,000 (default 100).
            offset: The number of entries to skip (default 0).

        Raises:
            FlowliStrategyError: An argument is invalid.
        """
        keys = self._driver.keys
        return await self._many(
            ScheduleRecord, keys.schedule, await self._page(keys.due, limit, offset)
        )

    @property
    def _driver(self) -> RedisLayoutDriver:
        if not isinstance(self._given, RedisLayoutDriver):
            raise FlowliDriverError("inspect needs a runtime with flo_driver or redis_driver")
        return self._given

    async def _page(self, key: bytes, limit: int, offset: int) -> list[bytes]:
        with refusing(FlowliStrategyError):
            within("limit", limit, 1, LIMIT_MAX)
            within("offset", offset, 0, U32_MAX)
        return await self._driver.members(key, limit, offset)

    async def _one(self, kind: type[_R], prefix: bytes, name: str) -> _R | None:
        with refusing(FlowliStrategyError):
            encoded = name_of("id or key", name)
        return next(iter(await self._many(kind, prefix, [encoded])), None)

    async def _many(self, kind: type[_R], prefix: bytes, names: list[bytes]) -> list[_R]:
        texts = await self._driver.read(*[("GET", prefix + name) for name in names])
        found = (parsed(kind, prefix + name, text) for name, text in zip(names, texts, strict=True))
        return [record for record in found if record is not None]


class SyncInspector:
    """An `Inspector` whose methods block."""

    def __init__(self, wrapped: Inspector) -> None:
        self._wrapped = wrapped

    def get_job(self, job_id: str) -> JobRecord | None:
        """Returns a stored job, or None if it does not exist.

        Args:
            job_id: The `id` of its `JobReceipt`.
        """
        return blocking(self._wrapped.get_job(job_id))

    def get_schedule(self, key: str) -> ScheduleRecord | None:
        """Returns a stored schedule, or None if it does not exist.

        Args:
            key: The `key` of its `ScheduleReceipt`.
        """
        return blocking(self._wrapped.get_schedule(key))

    def get_queue_counts(self) -> QueueCounts:
        """Counts the jobs in each state, and the schedules. Delayed jobs count as queued."""
        return blocking(self._wrapped.get_queue_counts())

    def get_jobs_by_state(
        self, state: JobState, *, limit: int = 100, offset: int = 0
    ) -> list[JobRecord]:
        """Lists the jobs in one state, sorted by when they are due, started or ended.

        Args:
            state: "queued", "active", "completed" or "failed".
            limit: Maximum number of entries, 1 to 1,000 (default 100).
            offset: The number of entries to skip (default 0).

        Raises:
            FlowliStrategyError: An argument is invalid.
        """
        return blocking(self._wrapped.get_jobs_by_state(state, limit=limit, offset=offset))

    def get_schedules(self, *, limit: int = 100, offset: int = 0) -> list[ScheduleRecord]:
        """Lists the schedules, sorted by their next run time.

        Args:
            limit: Maximum number of entries, 1 to 1,000 (default 100).
            offset: The number of entries to skip (default 0).

        Raises:
            FlowliStrategyError: An argument is invalid.
        """
        return blocking(self._wrapped.get_schedules(limit=limit, offset=offset))
