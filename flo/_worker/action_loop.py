"""One run of an `ActionWorker`: it takes tasks, runs their handlers, and reports how they end."""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from flo._rpc.handler_scope import attempt_limit
from flo._rpc.retry_loop import PAUSES, insist
from flo._validation.checks import ms_of, number_of
from flo._validation.payloads import payload_of
from flo._worker.action_rotation import RoundRobinActionPoller
from flo._worker.handler import NotAsyncError, run_handler, too_long
from flo._worker.postponing import SLOT_PAUSE_S, is_refusal, log_postponed, note_of, run_delay_ms
from flo.action_context import ActionContext, ActionHandler, ActionResult, ActionWorkerOptions
from flo.action_types import (
    ActionRegisterOptions,
    TaskAssignment,
    WorkerAwaitOptions,
    WorkerCompleteOptions,
    WorkerFailOptions,
    WorkerRegisterOptions,
    WorkerStatus,
    WorkerTouchOptions,
)
from flo.argument_types import Duration, Payload
from flo.exceptions import (
    BadRequestError,
    ConflictError,
    FloError,
    NonRetryableError,
    NotFoundError,
    ValidationError,
)
from flo.wire.messages.run import RunTaskReport
from flo.wire.run_terms import NextRunAction
from flo.wire.runs.action_runs import id_of
from flo.wire.status import Reason

if TYPE_CHECKING:
    from flo.client import FloClient

HEARTBEAT_S = 10.0
_TOUCHES_PER_LEASE = 5

_logger = logging.getLogger("flo.worker")


class RegisteredAction(NamedTuple):
    handler: ActionHandler
    options: ActionRegisterOptions


class ActionWorkerLoop:
    def __init__(
        self,
        client: "FloClient",
        config: ActionWorkerOptions,
        actions: Mapping[str, RegisteredAction],
    ) -> None:
        self._client = client
        self._config = config
        self._actions = dict(actions)
        self._running: set[asyncio.Task[None]] = set()
        self._capacity = asyncio.Semaphore(config.concurrency)
        self._rotation = RoundRobinActionPoller(
            client._open_caller, client.namespace, config.worker_id, list(actions)
        )
        self._poller: asyncio.Task[None] | None = None
        self._failure: FloError | None = None
        self._is_stopping = False

    async def run(self) -> FloError | None:
        """Returns after `stop` or a drain, when the handlers have ended; or a permanent error."""
        async with asyncio.TaskGroup() as beside:
            beating = beside.create_task(self._keep_beating())
            async with asyncio.TaskGroup() as tasks:
                self._poller = tasks.create_task(self._poll(tasks))
            beating.cancel()
        with suppress(FloError):  # The registration also expires.
            await self._client.worker.deregister(self._config.worker_id)
        return self._failure

    def stop(self) -> None:
        self._is_stopping = True
        if self._poller is not None:
            self._poller.cancel()

    def is_handler(self, task: "asyncio.Task[object] | None") -> bool:
        return task in self._running

    async def _poll(self, tasks: asyncio.TaskGroup) -> None:
        try:
            for name, (_, options) in self._actions.items():
                await insist(partial(self._client.action.register, name, options=options))
            await insist(self._register)
            while not self._is_stopping:
                await self._capacity.acquire()
                task = await insist(self._take)
                if task is None:
                    self._capacity.release()
                else:
                    self._running.add(handling := tasks.create_task(self._handle(task)))
                    handling.add_done_callback(self._handled)
        except FloError as error:
            self._failure, self._is_stopping = error, True

    async def _take(self) -> TaskAssignment | None:
        if (extra := await self._rotation.take_extra()) is not None:
            return extra
        worker_id, options = self._config.worker_id, WorkerAwaitOptions(None, self._config.block_ms)
        try:
            found = await self._client.worker.await_task(worker_id, list(self._actions), options)
        except BadRequestError as error:
            if error.reason not in (Reason.WORKER_DRAINING, Reason.WORKER_UNHEALTHY):
                raise
            # The heartbeat cures the one, and confirms the other: a node may be a second behind.
            await self._beat()
            await asyncio.sleep(PAUSES.pause_s(3))
            return None
        if found.task is not None:
            self._rotation.note_usual(found.task.task_type, found.task.task_id)
        return found.task

    async def _register(self) -> None:
        config = self._config
        metadata = payload_of(config.labels, "labels").decode() if config.labels else None
        options = WorkerRegisterOptions(None, config.concurrency, socket.gethostname(), metadata)
        await self._client.worker.register(config.worker_id, list(self._actions), options)

    async def _beat(self) -> None:
        try:
            status = await self._client.worker.heartbeat(self._config.worker_id, len(self._running))
        except NotFoundError:
            await self._register()
        else:
            if status is WorkerStatus.DRAINING:
                self.stop()

    async def _keep_beating(self) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            try:
                await self._beat()
            except FloError as error:
                _logger.warning("worker %r: heartbeat failed: %s", self._config.worker_id, error)

    def _handled(self, handling: "asyncio.Task[None]") -> None:
        self._running.discard(handling)
        self._capacity.release()

    async def _handle(self, task: TaskAssignment) -> None:
        attempt = _TaskAttempt(self._client, self._config, task)
        report = await attempt.run(self._actions[task.task_type])
        try:
            await insist(report, gives_up=lambda: self._is_stopping)
        except FloError as error:
            _logger.warning("%s: the cluster did not accept the result: %s", attempt, error)


class _TaskAttempt:
    """One task with its handler."""

    def __init__(
        self, client: "FloClient", config: ActionWorkerOptions, task: TaskAssignment
    ) -> None:
        self._client = client
        self._worker = client.worker
        self._config = config
        self._names = (config.worker_id, task.task_type, task.task_id)
        self._context = ActionContext(
            task.task_id,
            task.task_type,
            task.payload,
            task.attempt,
            task.created_at,
            client.namespace,
            self._touch,
        )

    def __str__(self) -> str:
        return f"run {self._context.task_id} of {self._context.action_name!r}"

    async def run(self, action: RegisteredAction) -> Callable[[], Awaitable[None]]:
        """Runs the handler, and returns the call that reports its end."""
        lease_ms = ms_of("timeout_ms", action.options.timeout_ms)
        renews = self._config.auto_touch and lease_ms
        touching = asyncio.create_task(self._keep_touching(lease_ms)) if renews else None
        attempt_limit.set(max(action.options.max_retries, 1))
        try:
            result = await self._call(action.handler)
        except Exception as error:  # An error of the program fails the attempt.
            if action.options.max_retries > 1 and is_refusal(error):
                log_postponed(self, error)
                return partial(self._postpone, error)
            _logger.error("%s failed", self, exc_info=error)
            retry = WorkerFailOptions(retry=not isinstance(error, NonRetryableError))
            message = str(error) or type(error).__name__
            return partial(self._worker.fail, *self._names, message, retry)
        finally:
            if touching is not None:
                touching.cancel()
        outcome = WorkerCompleteOptions(outcome=result.outcome)
        return partial(self._worker.complete, *self._names, result.data, outcome)

    async def _postpone(self, error: Exception) -> None:
        caller, namespace = self._client._open_caller(), self._client.namespace.encode()
        worker, action, run = (each.encode() for each in self._names)
        body = RunTaskReport(namespace, id_of(run), 0, 0, worker, NextRunAction.RELEASE.value)
        delay_ms = run_delay_ms(caller.wall_ms() - self._context.created_at)
        body = body._replace(amount=delay_ms, notes=(note_of(error),))
        await caller.call(body, partition=caller.partition_of(namespace, action), is_write=True)
        await asyncio.sleep(SLOT_PAUSE_S)

    async def _call(self, handler: ActionHandler) -> ActionResult:
        limit_s = number_of("action_timeout", self._config.action_timeout, "s")
        result, error, is_late = await run_handler(partial(handler, self._context), limit_s)
        if error is None:
            return _result_of(result)
        if isinstance(error, NotAsyncError):
            raise NonRetryableError("the handler is not an async function: write `async def`")
        if is_late and isinstance(error, TimeoutError):
            self._context.cancelled = True
            raise NonRetryableError(too_long(limit_s))
        raise error

    async def _touch(self, extend_ms: Duration) -> None:
        try:
            await self._worker.touch(*self._names, WorkerTouchOptions(extend_ms=extend_ms))
        except (ConflictError, NotFoundError):
            self._context.cancelled = True
            raise

    async def _keep_touching(self, lease_ms: int) -> None:
        while not self._context.cancelled:
            await asyncio.sleep(lease_ms / 1000 / _TOUCHES_PER_LEASE)
            try:
                await self._touch(lease_ms)
            except FloError as error:
                _logger.warning("%s: the lease was not renewed: %s", self, error)


def _result_of(value: ActionResult | Payload | None) -> ActionResult:
    if isinstance(value, ActionResult):
        return value
    try:
        return ActionResult("success", b"" if value is None else payload_of(value, "result"))
    except ValidationError as error:
        raise NonRetryableError(str(error)) from None
