"""The engine of a function worker: takes runs from their partitions, and keeps their leases."""

import asyncio
import logging
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from flo._rpc.retry_loop import insist
from flo._worker.loop import LEAVE_S
from flo.exceptions import FloError
from flo.functions._runtime.definitions.ownership import FunctionOwnership
from flo.functions._runtime.projections.projection_runner import Runner
from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.worker.blocked import BlockedRunQueues
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._runtime.worker.monitor import TaskMonitor
from flo.functions._runtime.worker.polling import PollerFairness, TaskBatch, TaskPoller
from flo.functions._runtime.worker.presence import LocalWorkerRegistration
from flo.functions._runtime.worker.run_cache import LONG_MAPS_MAX
from flo.functions._store.leases import RunLeaseRenewer, lease_of
from flo.functions.app import App
from flo.wire.messages.run import RunTaskPoll, ServedFunction, Task
from flo.wire.run_terms import TAKE_MAX, WORKER_LABELS_MAX, CrashedRunFilter

_PATIENCE_S = 0.25
"""Takes of several partitions may bring more than there are concurrency slots. The rest goes back
then."""
_SUSPECTS_EVERY_S = 1.0
_SUSPECT_POLL_S = 0.02
_LISTED_WITHIN_S = 10.0
"""A worker enters the list of workers when its functions and triggers are defined, or after this
time, if a partition does not answer."""
_UNLISTED_S = 1.0
"""How long its takes wait for that."""
_HUNG_POLL_S = 0.25
_SEATLESS_MAX = 1000
"""Tasks that report, or clean up."""

_logger = logging.getLogger("flo.worker")
_serving: ContextVar["WorkerLoop | None"] = ContextVar("flo crew", default=None)


async def _define(ownership: FunctionOwnership, partition: int, defined: asyncio.Event) -> None:
    await insist(partial(ownership.define, partition))
    defined.set()
    await insist(partial(ownership.announce, partition))


async def _give_back(leases: RunLeaseRenewer, attempt: FunctionRunAttempt) -> None:
    attempt.is_reporting = True
    with suppress(FloError):  # Then its lease ends.
        await insist(partial(leases.release, [lease_of(attempt.task)]))


class WorkerLoop:
    """One run of a worker."""

    def __init__(
        self,
        host: WorkerRuntime,
        app: App,
        labels: tuple[bytes, ...],
        metadata: bytes | None,
        monitor: TaskMonitor | None = None,
    ) -> None:
        self._monitor = monitor
        self._host = host
        self._gateway = host.gateway
        self._labels = labels
        self._functions = {each._encoded_name: each for each in app.functions.values()}
        durable = [each for each in app.functions.values() if each._has_context]
        if durable and len(labels) < WORKER_LABELS_MAX:
            blocking = [each._policy.cached_runs for each in durable if not each._is_async]
            threads = sum(max(each, LONG_MAPS_MAX) for each in blocking)
            self._labels = (*labels, host.use_cache(threads).label)
        self._runners = [Runner(host, each) for each in app.projections.values()]
        self._presence = LocalWorkerRegistration(host, app, metadata)
        self._loop = asyncio.get_running_loop()
        self._working: dict[asyncio.Task[None], FunctionRunAttempt] = {}
        self._leases: dict[int, RunLeaseRenewer] = {}
        """By partition."""
        self._turns = PollerFairness(self._room)
        self._pollers: list[asyncio.Task[None]] = []
        self._keepers: list[asyncio.Task[None]] = []
        self._stopped = asyncio.Event()
        self._failure: BaseException | None = None

    async def run(self) -> FloError | None:
        """Returns after `stop`, when its tasks have ended. Raises a permanent error."""
        if self._monitor is not None:
            self._monitor.attach(self._host)
        self._spawn(self._pollers, self._open())
        try:
            await self._stopped.wait()
            while healthy := self._healthy():
                await asyncio.wait(healthy, timeout=_HUNG_POLL_S)
            for runner in self._runners:
                await runner.calm.wait()
        finally:
            await self._leave()
        if self._failure is not None:
            raise self._failure
        return None

    def stop(self) -> None:
        """Takes nothing more. Any thread may call it, as `def` functions run in threads."""
        self._host.stopping = True
        self._loop.call_soon_threadsafe(self._stop_taking)

    def is_handler(self, task: "asyncio.Task[object] | None") -> bool:
        return _serving.get() is self

    def _healthy(self) -> list[asyncio.Task[None]]:
        """The tasks that do not hang in timed-out code."""
        return [task for task, attempt in self._working.items() if not attempt.timeouts.is_hung]

    def _stop_taking(self) -> None:
        for poller in self._pollers:
            poller.cancel()
        self._stopped.set()

    def _spawn(
        self, group: list[asyncio.Task[None]], work: Coroutine[Any, Any, None]
    ) -> asyncio.Task[None]:
        group.append(self._loop.create_task(work, name="flo worker"))
        group[-1].add_done_callback(self._ended)
        return group[-1]

    def _ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) and self._failure is None:
            _logger.error("the worker stopped working: %s", error)
            self._failure = error
            self.stop()

    async def _open(self) -> None:
        _serving.set(self)
        gateway, functions = self._gateway, self._functions.values()
        ownership = FunctionOwnership(gateway, functions, self._host.worker)
        await insist(ownership.check_names)
        served: dict[int, list[ServedFunction]] = {}
        for each in functions:
            for partition in gateway.partitions_of(each):
                served.setdefault(partition, []).append(
                    ServedFunction(each._encoded_name, each.version)
                )
        takes: list[RunTaskPoll] = []
        announcing: list[asyncio.Task[None]] = []
        for partition, found in served.items():
            defined = asyncio.Event()
            announcing.append(self._spawn(self._keepers, _define(ownership, partition, defined)))
            self._spawn(self._pollers, self._keep_defined(ownership, partition, announcing[-1]))
            self._leases[partition] = RunLeaseRenewer(
                gateway, partition, self._host.worker, _logger, on_loss=self._note_loss
            )
            self._spawn(self._keepers, self._leases[partition].run())
            lines = BlockedRunQueues(
                gateway, partition, {it.function: it.version or 0 for it in found}
            )
            self._spawn(
                self._pollers, lines.follow(self._host.worker, self._host.blocks, self._room)
            )
            for at in range(0, len(found), TAKE_MAX):
                some = tuple(found[at : at + TAKE_MAX])
                takes.append(
                    RunTaskPoll(
                        gateway.namespace, partition, some, self._host.worker, 1, self._labels
                    )
                )
                self._spawn(self._pollers, self._take(takes[-1], defined))
        self._spawn(self._pollers, self._take_suspects(takes))
        self._spawn(self._keepers, self._stay_listed(announcing))
        self._spawn(self._keepers, self._presence.warn())
        for runner in self._runners:
            self._spawn(self._keepers, runner.run())

    async def _stay_listed(self, announcing: Sequence[asyncio.Task[None]]) -> None:
        if announcing:
            await asyncio.wait(announcing, timeout=_LISTED_WITHIN_S)
        if self._failure is None and self._monitor is not None:
            await self._monitor.stay_listed(self._presence)
        elif self._failure is None:
            await self._presence.keep(self.stop)

    async def _keep_defined(
        self, ownership: FunctionOwnership, partition: int, announcing: asyncio.Task[None]
    ) -> None:
        await asyncio.wait([announcing])
        await self._presence.listed.wait()
        await ownership.keep(partition)

    async def _room(self) -> int:
        host = self._host
        while True:
            busy = len(self._working) - len(host.awake)
            room = host.concurrency - max(host.claimed, busy - _SEATLESS_MAX)
            if room > 0:
                return min(room, TAKE_MAX)
            host.freed.clear()
            await host.freed.wait()

    async def _take(self, take: RunTaskPoll, defined: asyncio.Event) -> None:
        await defined.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(_UNLISTED_S):
                await self._presence.listed.wait()
        await TaskPoller(self._gateway, take, self._turns, partial(self._begin, take.slot)).run()

    async def _take_suspects(self, takes: Sequence[RunTaskPoll]) -> None:
        """Takes them one at a time, so that one which kills the worker ends no other."""
        while True:
            await asyncio.sleep(_SUSPECTS_EVERY_S)
            for take in takes:
                # A take that may wait writes nothing to the log if it finds nothing.
                body = take._replace(suspects=CrashedRunFilter.ONLY.value, wait_ms=1)
                with suppress(FloError):  # The other takes tell of it.
                    while await self._room():
                        found = await self._gateway.ask(body, take.slot, 1)
                        if not found.tasks:
                            break
                        await self._serve_suspect(take.slot, found.tasks[0])

    async def _serve_suspect(self, partition: int, task: Task) -> None:
        """Returns when its task has ended, or only waits."""
        working = self._begin(partition, task, None)
        while not (working.done() or task.run in self._host.awake):
            await asyncio.wait([working], timeout=_SUSPECT_POLL_S)

    def _begin(self, partition: int, task: Task, batch: TaskBatch | None) -> asyncio.Task[None]:
        """A task without a batch waits for its concurrency slot however long."""
        attempt = FunctionRunAttempt(self._host, self._functions[task.function], task)
        leases = self._leases[partition]
        working = self._loop.create_task(self._serve(leases, attempt, batch))
        self._working[working] = attempt
        leases.hold(task, attempt, working)
        if self._monitor is not None:
            self._monitor.hold(attempt)
        working.add_done_callback(partial(self._forget, leases, attempt))
        return working

    def _note_loss(self, working: asyncio.Task[None]) -> None:
        self._working[working].note_stop(working)

    def _forget(
        self, leases: RunLeaseRenewer, attempt: FunctionRunAttempt, working: asyncio.Task[None]
    ) -> None:
        del self._working[working]
        leases.forget(attempt.task)
        if self._monitor is not None:
            self._monitor.forget(attempt)
        attempt.slot.leave()

    async def _serve(
        self, leases: RunLeaseRenewer, attempt: FunctionRunAttempt, batch: TaskBatch | None
    ) -> None:
        if batch and batch.outranked and attempt.task.run in await asyncio.shield(batch.outranked):
            await _give_back(leases, attempt)
            return
        if not attempt.slot.is_taken:
            with suppress(TimeoutError):
                async with asyncio.timeout(None if batch is None else _PATIENCE_S):
                    await attempt.slot.take()
            if batch and not attempt.slot.is_taken:
                batch.on_no_slot(attempt.task)
        if attempt.slot.is_taken and not self._host.stopping:
            if self._monitor is not None:
                self._monitor.begin(attempt)
            cache = self._host.cache
            await (attempt.run() if cache is None else cache.serve(attempt))
        else:
            await _give_back(leases, attempt)

    async def _leave(self) -> None:
        """Healthy tasks are left only if the worker was cancelled; others get their runs at once.
        The lease of a hung task expires, so that its attempt counts."""
        tasks = [*self._pollers, *self._keepers, *self._healthy()]
        hung = {lease_of(each.task) for each in self._working.values() if each.timeouts.is_hung}
        left = {
            renewer: [lease for lease in renewer.leases if lease not in hung]
            for renewer in self._leases.values()
        }
        for task in {*tasks, *self._working}:
            task.cancel()
        try:
            await asyncio.wait(tasks)
            with suppress(FloError, TimeoutError):
                async with asyncio.timeout(LEAVE_S):
                    for renewer, leases in left.items():
                        await renewer.release(leases)
                    if self._monitor is None:
                        await self._presence.leave()
            if self._host.cache is not None:
                await self._host.cache.clear()
        finally:
            self._host.close()
