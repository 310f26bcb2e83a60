"""The runner takes stored jobs and calls their handlers."""

import asyncio
import logging
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Self

from flo._rpc.handler_scope import HandlerScope, attempt_limit
from flo._util.annotations import signature_of
from flo._util.cancellation import FAILURES, is_interruption
from flo._util.default_executor import more_threads
from flo._util.signals import listening, watching
from flo._validation.checks import ms_within, within
from flo._worker.handler import run_handler
from flo._worker.postponing import DELAY_MS_MIN, SLOT_PAUSE_S, is_refusal, log_postponed
from flo.argument_types import Duration
from flo.exceptions import FloError, NotConnectedError, UnauthorizedError, WrongLoopError
from flo.functions.worker import CONCURRENCY_MAX
from flo.jobs._calling import call
from flo.jobs._drivers import RedisLayoutDriver
from flo.jobs._errors import FlowliDefinitionError, FlowliDriverError, FlowliStrategyError, refusing
from flo.jobs._options import check_kind
from flo.jobs._records import AcquiredJob, JobError, JobRecord, job_error, now_ms
from flo.jobs._runtime import Runtime, check_runtime
from flo.wire.limits import LEASE_MS_MAX, U32_MAX

_logger = logging.getLogger("flo")


@dataclass(frozen=True, kw_only=True)
class Hooks:
    """A runner's callbacks, `def` or `async def`. Each receives a job's id and name.

    An exception in `on_job_started` fails the attempt. The others are called after the outcome is
    stored, and their exceptions end the current polling cycle.
    """

    on_job_started: Callable[[str, str], object] | None = None
    on_job_completed: Callable[[str, str], object] | None = None
    on_job_failed: Callable[[str, str, JobError], object] | None = None
    """Called after each failed attempt, with the job's id, name and error."""
    on_job_retry_scheduled: Callable[[str, str, float], object] | None = None
    """Called with the job's id, its name, and the time of the retry in Unix milliseconds."""
    on_lease_recovered: Callable[[str, str], object] | None = None

    def __post_init__(self) -> None:
        # A wrong `on_job_started` would use up the attempts of every job in the queue.
        more = {"on_job_failed": ["error"], "on_job_retry_scheduled": ["retry_at"]}
        for name, hook in vars(self).items():
            arguments = ["id", "name", *more.get(name, [])]
            if hook is not None and not _accepts(hook, arguments):
                raise FlowliDefinitionError(f"{name} must be a function of {', '.join(arguments)}")


def _accepts(function: Callable[..., object], arguments: list[str]) -> bool:
    try:
        with suppress(ValueError):  # Some built-in functions have no signature.
            signature_of(function, follow_wrapped=False).bind(*arguments)
    except TypeError:
        return False
    return True


class Runner:
    """Executes the stored jobs of a runtime. Any number of runners can share the jobs.

    `async with runner:` polls in the background, and waits for the running handlers on exit.
    Leases are renewed at half time, and `def` handlers run in threads. A handler that raises
    `NonRetryableError` is not retried, and `last_error` has an exception's string `code`, or else
    FLOWLI_HANDLER_ERROR.
    """

    def __init__(
        self,
        flowli: Runtime,
        *,
        concurrency: int = 1,
        poll_interval_ms: Duration = 1000,
        lease_ms: Duration = 30_000,
        max_jobs_per_tick: int | None = None,
        hooks: Hooks | None = None,
    ) -> None:
        """Creates a runner, without starting it.

        Args:
            flowli: The runtime from `define_jobs`.
            concurrency: Jobs per batch (default 1). The next batch starts when all have ended.
            poll_interval_ms: Milliseconds between polling cycles, at least 10 (default 1,000).
            lease_ms: Milliseconds until a dead runner's jobs are recovered, at least 1,000 (default
                30,000).
            max_jobs_per_tick: Maximum jobs per polling cycle. Default: `concurrency`.
            hooks: Callbacks for the start and outcome of each job.

        Raises:
            FlowliDriverError: The runtime has no driver.
            FlowliDefinitionError: An argument is invalid.
        """
        driver = check_runtime(flowli)._driver
        if driver is None:
            raise FlowliDriverError(
                "a runner needs a driver: pass one to define_jobs, such as "
                "driver=flo_driver(client)"
            )
        check_kind("hooks", hooks, Hooks)
        per_tick = concurrency if max_jobs_per_tick is None else max_jobs_per_tick
        with refusing(FlowliDefinitionError):
            self._concurrency = within("concurrency", concurrency, 1, CONCURRENCY_MAX)
            self._poll_ms = ms_within("poll_interval_ms", poll_interval_ms, 10, U32_MAX)
            self._lease_ms = ms_within("lease_ms", lease_ms, 1000, LEASE_MS_MAX)
            self._per_tick = within("max_jobs_per_tick", per_tick, 1, U32_MAX)
        self._driver = driver
        self._jobs = flowli._by_name
        self._hooks = hooks or Hooks()
        # The default executor may have fewer threads than there are handlers.
        self._threads = ThreadPoolExecutor(concurrency, "flo.jobs handler")
        self._is_ticking = False
        self._stopped = asyncio.Event()
        self._stopped.set()
        self._polling: set[asyncio.Task[None]] = set()

    @property
    def running(self) -> bool:
        """Whether the runner has been started and not stopped."""
        return not self._stopped.is_set()

    async def run_once(self) -> int:
        """Polls once: recovers expired leases, enqueues scheduled jobs, and executes due jobs.

        Exceptions of the driver and the hooks propagate.

        Returns:
            The number of attempts, including failed ones; 0 if another poll is in progress.

        Raises:
            FlowliStrategyError: A stored job is not defined in this runtime.
        """
        return await self._tick(asyncio.Event())

    async def start(self) -> None:
        """Completes one polling cycle, then polls in the background, where errors are logged."""
        if self.running:
            return
        stopped = self._stopped = asyncio.Event()
        try:
            await self._tick(stopped)
        except BaseException:
            stopped.set()
            raise
        self._poll_in_background(stopped, self._poll_ms)

    async def stop(self) -> None:
        """Stops fetching jobs. Running handlers continue, and are not awaited."""
        self._stopped.set()

    async def run(self) -> None:
        """Executes jobs until `stop`, SIGTERM or Ctrl-C, then waits for the running handlers.

        The runner survives outages. A second Ctrl-C leaves the running jobs to recovery, though
        Python still waits for `def` handlers.

        Raises:
            NotConnectedError: The driver's `FloClient` was closed.
            UnauthorizedError: Its API key is invalid, or lacks a permission.
        """
        loop = asyncio.get_running_loop()

        def stop_soon() -> None:
            loop.call_soon_threadsafe(self._stopped.set)

        with listening(stop_soon), watching(signal.SIGTERM, signal.SIGINT):
            async with self:
                await asyncio.gather(*self._polling)

    async def __aenter__(self) -> Self:
        if not self.running:
            self._stopped = asyncio.Event()
            self._poll_in_background(self._stopped, 0)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()
        await asyncio.gather(*self._polling)

    def _poll_in_background(self, stopped: asyncio.Event, pause_ms: int) -> None:
        task = asyncio.create_task(self._poll(stopped, pause_ms))
        self._polling.add(task)
        task.add_done_callback(self._polling.discard)
        task.add_done_callback(lambda _: stopped.set())

    async def _poll(self, stopped: asyncio.Event, pause_ms: int) -> None:
        while not await _is_set_within(stopped, pause_ms):
            pause_ms = self._poll_ms
            try:
                await self._tick(stopped)
            except (NotConnectedError, WrongLoopError):
                raise
            except UnauthorizedError as error:
                _logger.error("the worker stopped working: %s", error)
                raise
            except Exception as error:
                _logger.error(
                    "a polling cycle failed: %s", error, exc_info=not isinstance(error, FloError)
                )

    async def _tick(self, stopped: asyncio.Event) -> int:
        if self._is_ticking:
            return 0
        self._is_ticking = True
        try:
            for record in await self._driver.recover_expired_leases(now_ms()):
                _logger.warning(
                    "job %s %s lost its lease: %s", record.name, record.id, record.state
                )
                await self._tell(self._hooks.on_lease_recovered, record)
                if record.state == "failed":
                    await self._tell(self._hooks.on_job_failed, record, record.last_error)
            await self._driver.materialize_due_schedules(now_ms(), self._lease_ms)
            done = 0
            while count := await self._batch(
                min(self._concurrency, self._per_tick - done), stopped
            ):
                done += count
            return done
        finally:
            self._is_ticking = False

    async def _batch(self, size: int, stopped: asyncio.Event) -> int:
        # An error waits for the end of the batch: in the group it would cancel the other jobs.
        errors: list[Exception] = []

        async def process(acquired: AcquiredJob) -> None:
            try:
                with more_threads(1):
                    await self._process(acquired)
            except Exception as error:
                errors.append(error)

        count = 0
        async with asyncio.TaskGroup() as tasks:
            try:
                while count < size and not stopped.is_set():
                    acquired = await self._driver.acquire_next_ready(now_ms(), self._lease_ms)
                    if acquired is None:
                        break
                    tasks.create_task(process(acquired))
                    count += 1
            except Exception as error:
                errors.append(error)
        for other in errors[1:]:
            _logger.error("a polling cycle failed: %s", other)
        if errors:
            raise errors[0]
        return count

    async def _process(self, acquired: AcquiredJob) -> None:
        record, hooks = acquired.record, self._hooks
        if record.name not in self._jobs:
            if isinstance(self._driver, RedisLayoutDriver):
                await self._driver.postpone(acquired, now_ms(), self._lease_ms)
            raise FlowliStrategyError(
                f"this runtime has no job named {record.name!r}: define it for all runners of the "
                "prefix, or use another prefix"
            )
        ended = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._heartbeat(acquired, ended))
            failure = await self._attempt(record)
            ended.set()
        may_postpone = record.max_attempts > 1 and is_refusal(failure)
        if failure and may_postpone and isinstance(self._driver, RedisLayoutDriver):
            log_postponed(f"job {record.name} {record.id}", failure)
            await self._driver.postpone(acquired, now_ms(), DELAY_MS_MIN)
            await asyncio.sleep(SLOT_PAUSE_S)
            return
        error = None if failure is None else job_error(failure)
        if error is None:
            stored = await self._driver.mark_completed(acquired, now_ms())
        else:
            stored = await self._driver.mark_failed(acquired, now_ms(), error)
        if stored is None:
            _logger.warning(
                "job %s %s is no longer leased to this runner: its outcome is discarded",
                record.name,
                record.id,
            )
        elif error is None:
            await self._tell(hooks.on_job_completed, record)
        else:
            await self._tell(hooks.on_job_failed, record, error)
            if stored.state == "queued":
                await self._tell(hooks.on_job_retry_scheduled, record, stored.scheduled_for)

    async def _attempt(self, record: JobRecord) -> BaseException | None:
        try:
            if (hook := self._hooks.on_job_started) is not None:
                await call(partial(hook, record.id, record.name), self._threads)
            attempt_limit.set(record.max_attempts)
            with HandlerScope():
                await self._jobs[record.name]._run_stored(record, self._threads)
        except FAILURES as error:
            if is_interruption(error):
                raise
            _logger.warning("job %s %s failed", record.name, record.id, exc_info=True)
            return error
        return None

    async def _heartbeat(self, acquired: AcquiredJob, ended: asyncio.Event) -> None:
        while not await _is_set_within(ended, self._lease_ms / 2):
            try:
                await self._driver.renew_lease(acquired.record.id, acquired.token, self._lease_ms)
            except Exception as error:
                _logger.warning(
                    "the lease of job %s was not renewed: %s", acquired.record.id, error
                )

    async def _tell(
        self, hook: Callable[..., object] | None, record: JobRecord, *more: object
    ) -> None:
        if hook is not None:
            code = partial(hook, record.id, record.name, *more)
            ended = await run_handler(partial(call, code, self._threads), what="a hook")
            if ended.error is not None:
                raise ended.error


async def _is_set_within(event: asyncio.Event, wait_ms: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_ms / 1000):
            await event.wait()
    return event.is_set()


create_runner = Runner
