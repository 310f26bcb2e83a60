"""The four ways to invoke a job."""

import inspect
import json
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from functools import partial
from typing import Any, Generic, TypeVar, cast, overload

from flo.argument_types import Duration
from flo.functions._store.arguments import name_of
from flo.jobs._calling import blocking, call, resolved
from flo.jobs._cron import flowli_rule, next_run
from flo.jobs._drivers import Driver, RedisLayoutDriver
from flo.jobs._errors import (
    FlowliSchedulingError,
    FlowliStrategyError,
    FlowliValidationError,
    Issue,
    refusing,
)
from flo.jobs._job import In, Job, Out
from flo.jobs._options import Backoff, Defaults, delay_ms, retry_fields
from flo.jobs._records import (
    JobReceipt,
    JobRecord,
    Record,
    ScheduleReceipt,
    new_job,
    new_schedule,
    now_ms,
)
from flo.jobs._schemas import checked

RECORD_BYTES_MAX = 1_000_000
"""Of a new record. With an error it still fits a value of 1 MiB."""
SCHEDULE_BYTES_MAX = RECORD_BYTES_MAX // 2
"""One transaction writes both the schedule and its job."""

_T = TypeVar("_T")
_R = TypeVar("_R", bound=Record)


class BoundJob(Generic[In, Out]):
    """A job bound to a runtime's context and driver, from `runtime[job]` or `runtime.<key>`."""

    def __init__(
        self,
        job: Job[In, Out, Any],
        context: object,
        driver: Driver | None,
        defaults: Defaults | None,
    ) -> None:
        self.job = job
        self._context = context
        self._driver = driver
        self._defaults = defaults

    @overload
    async def run(
        self: "BoundJob[In, Coroutine[Any, Any, _T]]",
        input: In | None = None,
        *,
        meta: object = None,
    ) -> _T: ...
    @overload
    async def run(self, input: In | None = None, *, meta: object = None) -> Out: ...
    async def run(self, input: object = None, *, meta: object = None) -> object:
        """Executes the job's handler once, in this process. Its exceptions propagate.

        Args:
            input: The job's input, validated against its schema.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.

        Returns:
            The handler's result.

        Raises:
            FlowliValidationError: `input` or `meta` is invalid.
        """
        return await self._handle(*await self._convert("validate", input, meta), None)

    async def enqueue(
        self,
        input: In | None = None,
        *,
        meta: object = None,
        max_attempts: int | None = None,
        backoff: Backoff | None = None,
    ) -> JobReceipt:
        """Stores a job for a runner to execute now. Each call creates a new job.

        Args:
            input: The job's input, validated against its schema.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.
            max_attempts: The attempt limit. Default: the job's, then the runtime's, then 1.
            backoff: The delay between attempts. Default: the job's, then the runtime's.

        Returns:
            A `JobReceipt` with the job's id.

        Raises:
            FlowliValidationError: `input` or `meta` is invalid.
            FlowliStrategyError: The runtime has no driver.
        """
        return await self._enqueue("enqueue", 0, input, meta, Defaults(max_attempts, backoff))

    async def delay(
        self,
        delay: Duration,
        input: In | None = None,
        *,
        meta: object = None,
        max_attempts: int | None = None,
        backoff: Backoff | None = None,
    ) -> JobReceipt:
        """Stores a job for a runner to execute after a delay.

        Args:
            delay: Milliseconds, a `timedelta`, or text such as "10m".
            input: The job's input, validated against its schema.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.
            max_attempts: The attempt limit. Default: the job's, then the runtime's, then 1.
            backoff: The delay between attempts. Default: the job's, then the runtime's.

        Returns:
            A `JobReceipt` with the job's id.

        Raises:
            FlowliValidationError: `input` or `meta` is invalid.
            FlowliStrategyError: The runtime has no driver, or `delay` is invalid.
        """
        return await self._enqueue("delay", delay, input, meta, Defaults(max_attempts, backoff))

    async def schedule(
        self, cron: str, input: In | None = None, *, key: str | None = None, meta: object = None
    ) -> ScheduleReceipt:
        """Stores a schedule on which runners enqueue the job.

        Args:
            cron: Five fields in UTC, or an alias such as `@daily`. Names and `a-b/n` are stored as
                numbers, which JavaScript runners can read. `L` and `1#2` are refused.
            input: The job's input, validated against its schema.
            key: The schedule's key. A schedule with the same key is replaced. Default: a hash of
                the job's name, `cron` and `input`.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.

        Returns:
            A `ScheduleReceipt` with the key and the next run time.

        Raises:
            FlowliSchedulingError: `cron` or `key` is invalid.
            FlowliValidationError: `input` or `meta` is invalid.
            FlowliStrategyError: The runtime has no driver.
        """
        driver, now = self._driver_for("schedule"), now_ms()
        cron = flowli_rule(cron)
        due = next_run(cron, now)
        if key is not None:
            with refusing(FlowliSchedulingError):
                key = name_of("schedule key", key).decode()
            if key == "due":
                raise FlowliSchedulingError("the schedule key 'due' is reserved: choose another")
        fields = await self._fields(input, meta, None) | {"cron": cron}
        record = self._storable(partial(new_schedule, fields, key, now, due))
        await self._store(driver.register_schedule(record))
        return ScheduleReceipt(record.key, record.name, cron, due)

    async def _enqueue(
        self, method: str, delay: Duration, input: object, meta: object, retries: Defaults
    ) -> JobReceipt:
        driver = self._driver_for(method)
        fields = await self._fields(input, meta, retries)
        record = self._storable(partial(new_job, fields, now_ms(), delay_ms(delay)))
        await self._store(driver.enqueue(record))
        return JobReceipt(record.id, record.name, record.state, record.scheduled_for, 0)

    def _driver_for(self, method: str) -> Driver:
        if self._driver is None:
            raise FlowliStrategyError(
                f"{self.job.name}.{method}() needs a driver: pass one to define_jobs, such as "
                "driver=flo_driver(client)"
            )
        return self._driver

    async def _store(self, work: Awaitable[Any]) -> None:
        if isinstance(self._driver, RedisLayoutDriver):
            await work
        else:  # It needs an event loop, even for a blocking caller.
            await resolved(work)

    async def _convert(self, how: str, input: object, meta: object) -> tuple[object, object]:
        """Applies the function `how` of both schemas."""
        job = self.job
        value = await checked(getattr(job._input, how), input, f"{job.name} input")
        if job._meta is None:
            return value, None
        return value, await checked(getattr(job._meta, how), meta, f"{job.name} meta")

    async def _fields(
        self, input: object, meta: object, retries: Defaults | None
    ) -> dict[str, object]:
        data, meta = await self._convert("dump", *await self._convert("validate", input, meta))
        fields = {"name": self.job.name, "input": data}
        if meta is not None:
            fields["meta"] = meta
        return fields | retry_fields(self._defaults, self.job.defaults, retries)

    def _storable(self, make: Callable[[], _R]) -> _R:
        what = f"{self.job.name} input"
        try:
            record = make()
        except (ValueError, TypeError) as error:
            raise FlowliValidationError(what, [Issue(str(error))]) from None
        bytes_max = RECORD_BYTES_MAX if isinstance(record, JobRecord) else SCHEDULE_BYTES_MAX
        if len(record.json) > bytes_max:
            message = (
                f"the record has {len(record.json)} bytes: at most {bytes_max} allowed. Store the "
                "data elsewhere, and pass its key"
            )
            raise FlowliValidationError(what, [Issue(message)])
        return record

    async def _run_stored(self, record: JobRecord, threads: Executor) -> None:
        fields = json.loads(record.json)  # A copy, which the handler may change.
        values = await self._convert("load", fields.get("input"), fields.get("meta"))
        await self._handle(*values, threads)

    async def _handle(self, input: object, meta: object, threads: Executor | None) -> object:
        context: Any = self._context
        # Not every callable: a web application is one, and makes a good context.
        if inspect.isroutine(context) or isinstance(context, type | partial):
            context = await call(cast(Any, context), threads)
        return await call(self.job._with_arguments(input=input, ctx=context, meta=meta), threads)


class SyncBoundJob(Generic[In, Out]):
    """A `BoundJob` whose methods block. In an event loop they raise WrongLoopError."""

    def __init__(self, wrapped: BoundJob[In, Out]) -> None:
        self._wrapped = wrapped

    @overload
    def run(
        self: "SyncBoundJob[In, Coroutine[Any, Any, _T]]",
        input: In | None = None,
        *,
        meta: object = None,
    ) -> _T: ...
    @overload
    def run(self, input: In | None = None, *, meta: object = None) -> Out: ...
    def run(self, input: In | None = None, *, meta: object = None) -> object:
        """Executes the job's handler once, in this process. Its exceptions propagate.

        Args:
            input: The job's input, validated against its schema.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.

        Returns:
            The handler's result.

        Raises:
            FlowliValidationError: `input` or `meta` is invalid.
        """
        return blocking(self._wrapped.run(input, meta=meta))

    def enqueue(
        self,
        input: In | None = None,
        *,
        meta: object = None,
        max_attempts: int | None = None,
        backoff: Backoff | None = None,
    ) -> JobReceipt:
        """Stores a job for a runner to execute now. Each call creates a new job.

        Args:
            input: The job's input, validated against its schema.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.
            max_attempts: The attempt limit. Default: the job's, then the runtime's, then 1.
            backoff: The delay between attempts. Default: the job's, then the runtime's.

        Returns:
            A `JobReceipt` with the job's id.

        Raises:
            FlowliValidationError: `input` or `meta` is invalid.
            FlowliStrategyError: The runtime has no driver.
        """
        return blocking(
            self._wrapped.enqueue(input, meta=meta, max_attempts=max_attempts, backoff=backoff)
        )

    def delay(
        self,
        delay: Duration,
        input: In | None = None,
        *,
        meta: object = None,
        max_attempts: int | None = None,
        backoff: Backoff | None = None,
    ) -> JobReceipt:
        """Stores a job for a runner to execute after a delay.

        Args:
            delay: Milliseconds, a `timedelta`, or text such as "10m".
            input: The job's input, validated against its schema.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.
            max_attempts: The attempt limit. Default: the job's, then the runtime's, then 1.
            backoff: The delay between attempts. Default: the job's, then the runtime's.

        Returns:
            A `JobReceipt` with the job's id.

        Raises:
            FlowliValidationError: `input` or `meta` is invalid.
            FlowliStrategyError: The runtime has no driver, or `delay` is invalid.
        """
        return blocking(
            self._wrapped.delay(delay, input, meta=meta, max_attempts=max_attempts, backoff=backoff)
        )

    def schedule(
        self, cron: str, input: In | None = None, *, key: str | None = None, meta: object = None
    ) -> ScheduleReceipt:
        """Stores a schedule on which runners enqueue the job.

        Args:
            cron: Five fields in UTC, or an alias such as `@daily`. Names and `a-b/n` are stored as
                numbers, which JavaScript runners can read. `L` and `1#2` are refused.
            input: The job's input, validated against its schema.
            key: The schedule's key. A schedule with the same key is replaced. Default: a hash of
                the job's name, `cron` and `input`.
            meta: Metadata for the handler. Ignored unless the job has a schema for it.

        Returns:
            A `ScheduleReceipt` with the key and the next run time.

        Raises:
            FlowliSchedulingError: `cron` or `key` is invalid.
            FlowliValidationError: `input` or `meta` is invalid.
            FlowliStrategyError: The runtime has no driver.
        """
        return blocking(self._wrapped.schedule(cron, input, key=key, meta=meta))
