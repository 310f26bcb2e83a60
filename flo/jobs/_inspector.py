"""Reads stored jobs and schedules."""

from typing import TypeVar

from flo._validation.checks import within
from flo.functions._store.arguments import name_of
from flo.jobs._calling import blocking
from flo.jobs._drivers import Driver, KeyDriver
from flo.jobs._errors import FlowliDriverError, FlowliStrategyError, refusing
from flo.jobs._records import JobRecord, JobState, QueueCounts, Record, ScheduleRecord
from flo.jobs._transitions import parsed
from flo.wire.limits import U32_MAX

LIMIT_MAX = 1000

_R = TypeVar("_R", bound=Record)


class Inspector:
    """The `inspect` of a runtime. It logs damaged records, and leaves them out."""

    def __init__(self, driver: Driver | None) -> None:
        self._given = driver

    async def get_job(self, job_id: str) -> JobRecord | None:
        """The job with the id of a receipt."""
        return await self._one(JobRecord, self._driver.keys.job, job_id)

    async def get_schedule(self, key: str) -> ScheduleRecord | None:
        """The schedule with the key of a receipt."""
        return await self._one(ScheduleRecord, self._driver.keys.schedule, key)

    async def get_queue_counts(self) -> QueueCounts:
        """Delayed jobs count as queued."""
        keys = self._driver.keys
        sets = (*keys.of_state.values(), keys.due)
        return QueueCounts(*await self._driver.read(*[("ZCARD", each) for each in sets]))

    async def get_jobs_by_state(
        self, state: JobState, *, limit: int = 100, offset: int = 0
    ) -> list[JobRecord]:
        """Up to 1,000 jobs, by the time when they are due, were taken, or have ended."""
        keys = self._driver.keys
        if state not in keys.of_state:
            raise FlowliStrategyError(f"state {state!r}: give one of {', '.join(keys.of_state)}")
        return await self._many(
            JobRecord, keys.job, await self._page(keys.of_state[state], limit, offset)
        )

    async def get_schedules(self, *, limit: int = 100, offset: int = 0) -> list[ScheduleRecord]:
        """Up to 1,000 schedules, by their next run."""
        keys = self._driver.keys
        return await self._many(
            ScheduleRecord, keys.schedule, await self._page(keys.due, limit, offset)
        )

    @property
    def _driver(self) -> KeyDriver:
        if not isinstance(self._given, KeyDriver):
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
        return blocking(self._wrapped.get_job(job_id))

    def get_schedule(self, key: str) -> ScheduleRecord | None:
        return blocking(self._wrapped.get_schedule(key))

    def get_queue_counts(self) -> QueueCounts:
        return blocking(self._wrapped.get_queue_counts())

    def get_jobs_by_state(
        self, state: JobState, *, limit: int = 100, offset: int = 0
    ) -> list[JobRecord]:
        return blocking(self._wrapped.get_jobs_by_state(state, limit=limit, offset=offset))

    def get_schedules(self, *, limit: int = 100, offset: int = 0) -> list[ScheduleRecord]:
        return blocking(self._wrapped.get_schedules(limit=limit, offset=offset))
