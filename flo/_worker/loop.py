"""The worker loop: takes work from its consumers, and runs a handler for each piece."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from time import perf_counter
from typing import NamedTuple

from flo._rpc.handler_scope import attempt_limit
from flo._rpc.held_leases import LeaseHolderRegistry
from flo._rpc.observer import EventReporter
from flo._rpc.retry_loop import PAUSES
from flo._worker.acks import refused_acks
from flo._worker.handler import NotAsyncError, cancelled, run_handler, too_long
from flo._worker.handler_calls import HandlerCaller, current_caller
from flo._worker.inflight import Consumer, DeliverySource, InFlightDelivery, lease_lost
from flo._worker.postponing import SLOT_PAUSE_S, log_postponed
from flo._worker.prefetch import DurationEstimator
from flo.exceptions import FloError, LeaseLostError, ValidationError
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.worker_types import DeliveryContext

PATIENCE_S = 5.0
"""What was taken ahead, and could not begin for so long, goes back to others."""
LEAVE_S = 5.0
"""How long a worker that has ended may take for its last reports."""

_logger = logging.getLogger("flo.worker")


class WorkerLimits(NamedTuple):
    """How much a worker loop does at once, takes at a time, and how many seconds a handler may
    take."""

    concurrency: int
    batch_size: int
    limit_s: float


class WorkerLoop:
    """One run of a worker."""

    def __init__(
        self,
        handler: Callable[[DeliveryContext], object],
        sources: Mapping[str, DeliverySource],
        measures: WorkerLimits,
        *,
        kept: LeaseHolderRegistry,
        reporter: EventReporter,
    ) -> None:
        """`sources` are by the name that the log has for their work."""
        self._handler = handler
        self._caller = HandlerCaller(handler, measures.concurrency, self.stop)
        self._loop = asyncio.get_running_loop()
        self._measures = measures
        self._kept = kept
        self._reporter = reporter
        self._news = asyncio.Event()
        self._consumers = [
            Consumer(name, source, self._begin, self._news.set) for name, source in sources.items()
        ]
        self._pollers: list[asyncio.Task[None]] = []
        self._tasks: asyncio.TaskGroup | None = None
        self._owner: asyncio.Task[object] | None = None
        """The task of `run`. The worker cancels all handlers only if this is cancelled too."""
        self._cancelled_before = 0
        self._ready: deque[InFlightDelivery] = deque()
        self._running: dict[InFlightDelivery, float] = {}
        self._durations = DurationEstimator()
        self._failure: FloError | None = None
        self._misuse: ValidationError | None = None
        """The handler cannot be awaited, so that nothing is handled any more."""

    async def run(self) -> FloError | None:
        """Returns after `stop`, when the running handlers have ended, or with a permanent error."""
        self._owner = asyncio.current_task()
        self._cancelled_before = self._owner.cancelling() if self._owner else 0
        for consumer in self._consumers:
            self._kept.add(consumer)
        try:
            async with asyncio.TaskGroup() as self._tasks:
                self._pollers = [
                    self._tasks.create_task(self._poll(consumer), name=consumer.name)
                    for consumer in self._consumers
                ]
            if self._caller.exit is not None:
                raise self._caller.exit
            return self._failure
        finally:
            self._caller.pool.close()
            self._tasks = None
            for consumer in self._consumers:
                self._kept.discard(consumer)
            await asyncio.gather(*(consumer.leave(LEAVE_S) for consumer in self._consumers))

    def stop(self) -> None:
        """Takes nothing more, and gives back what was not begun. Any thread may call it."""
        if asyncio._get_running_loop() is not self._loop:
            self._loop.call_soon_threadsafe(self.stop)
            return
        for poller in self._pollers:
            poller.cancel()
        self._ready.clear()
        for consumer in self._consumers:
            consumer.unload()

    def is_handler(self, task: "asyncio.Task[object] | None") -> bool:
        """Whether this is the task of a running handler."""
        is_of_thread = current_caller.get() is self._caller
        return is_of_thread or any(delivery.task is task for delivery in self._running)

    def _is_cancelled(self) -> bool:
        return self._owner is None or self._owner.cancelling() > self._cancelled_before

    async def _poll(self, consumer: Consumer) -> None:
        failures = 0
        has_begun = False
        while True:
            try:
                if not has_begun:
                    await consumer.source.begin()
                    has_begun = True
                count = await self._capacity(consumer)
                await consumer.take(count, free_keys=self._is_backed_up(consumer))
                failures = 0
                continue
            except FloError as error:
                if not error.retryable:
                    _logger.error("%s: stopped working after an error: %s", consumer.name, error)
                    self._failure = self._failure or error
                    break
                has_begun = False
                failures += 1
                pause_s = PAUSES.pause_s(failures)
                _logger.warning(
                    "%s: fetch failed, retrying in %.2f s: %s", consumer.name, pause_s, error
                )
            await asyncio.sleep(pause_s)
        self.stop()

    async def _capacity(self, consumer: Consumer) -> int:
        """How much to take: no more than can begin soon. Waits until that is something."""
        while (capacity := self._capacity_now(consumer)) < 1:
            self._news.clear()
            try:
                async with asyncio.timeout(PATIENCE_S):
                    await self._news.wait()
            except TimeoutError:
                for each in self._consumers:
                    each.unload(PATIENCE_S)
        return min(capacity, self._measures.batch_size)

    def _capacity_now(self, consumer: Consumer) -> int:
        concurrency, batch_size, _ = self._measures
        ahead = 0
        if consumer.source.takes_ahead:
            began_s = next(iter(self._running.values()), None)
            so_far_s = 0.0 if began_s is None else perf_counter() - began_s
            ahead = min(self._durations.ahead(concurrency, so_far_s), batch_size)
        ready = sum(not delivery.is_over for delivery in self._ready)
        capacity = concurrency + ahead - len(self._running) - ready
        # Of an ordered group, more waits than runs.
        most = 2 * concurrency + batch_size - len(consumer.deliveries)
        if self._is_backed_up(consumer):
            most += consumer.behind
        share = -(-capacity // len(self._consumers))
        return min(share, most)

    def _is_backed_up(self, consumer: Consumer) -> bool:
        """Whether so much waits behind busy keys that the worker takes only records of others."""
        concurrency, batch_size, _ = self._measures
        return consumer.source.has_keys and consumer.behind >= concurrency + batch_size

    def _begin(self, delivery: InFlightDelivery) -> None:
        self._ready.append(delivery)
        self._start_ready()

    def _start_ready(self) -> None:
        while self._ready and len(self._running) < self._measures.concurrency:
            delivery = self._ready.popleft()
            if delivery.is_over:
                delivery.consumer.skip(delivery)
            elif self._tasks is not None:
                self._running[delivery] = perf_counter()
                name = f"{delivery.consumer.name} {delivery.key}"
                delivery.task = self._tasks.create_task(self._handle(delivery), name=name)

    async def _handle(self, delivery: InFlightDelivery) -> None:
        began_s = self._running[delivery]
        try:
            error = await self._run_handler(delivery)
        finally:
            thread_end = self._caller.leftovers.pop(delivery, None)
            if thread_end is None:
                del self._running[delivery]
                self._news.set()
        took_s = perf_counter() - began_s
        self._durations.note(took_s)
        consumer = delivery.consumer
        if error is not None and error is self._misuse:
            consumer.settle(delivery, DeliveryOutcome.UNSEEN)
            return
        if isinstance(error, LeaseLostError):
            _logger.warning("%s: %s", consumer.name, error)
        elif error is not None and delivery.is_postponed_by(error):
            log_postponed(f"{consumer.name}: {delivery}", error)
        elif error is not None:
            _logger.error("%s: %s failed", consumer.name, delivery, exc_info=error)
        self._reporter.report(consumer.source.event(delivery.key, took_s * 1000, error))
        if thread_end is not None:
            _logger.warning(
                "%s: the thread of %s keeps its slot until it returns", consumer.name, delivery
            )
            thread_end.add_done_callback(lambda _: self._free_slot(delivery))
            if delivery.group is not None and self._tasks is not None:
                self._tasks.create_task(self._finish_after(thread_end, delivery, error))
                return
        consumer.finish(delivery, error)
        self._start_ready()

    async def _finish_after(
        self, thread_end: asyncio.Future[None], delivery: InFlightDelivery, error: Exception | None
    ) -> None:
        """Keeps the lease meanwhile, so that nothing of its ordering group runs anywhere."""
        await asyncio.shield(thread_end)
        delivery.consumer.finish(delivery, error)

    def _free_slot(self, delivery: InFlightDelivery) -> None:
        del self._running[delivery]
        self._news.set()
        if self._tasks is not None and not self._is_cancelled():
            self._start_ready()

    async def _run_handler(self, delivery: InFlightDelivery) -> Exception | None:
        if self._misuse is not None:
            return self._misuse
        limit_s = self._measures.limit_s
        refused_acks.set([])
        attempt_limit.set(delivery.consumer.source.attempts)
        try:
            _, error, is_late = await run_handler(partial(self._caller.call, delivery), limit_s)
            if (delivery.consumer.source.acknowledger.origin, delivery.key) in refused_acks.get():
                # The handler may have caught the error, and its return must not acknowledge.
                delivery.consumer.note_stale(delivery)
                return lease_lost(delivery)
            if error is None and delivery.outbox:
                _, error, is_late = await run_handler(delivery.commit)
            if error is not None and delivery.is_postponed_by(error):
                await asyncio.sleep(SLOT_PAUSE_S)
        except asyncio.CancelledError as cancellation:
            # The worker ends, the lease was lost, or the program has cancelled the handler's task.
            if self._is_cancelled():
                raise
            return (
                lease_lost(delivery) if delivery.is_lost else cancelled("the handler", cancellation)
            )
        if isinstance(error, NotAsyncError):
            return self._refuse_handler(delivery.consumer, error)
        if error is not None:  # An error of the program: its delivery is repeated.
            return TimeoutError(too_long(limit_s)) if is_late else error
        return lease_lost(delivery) if delivery.is_lost else None

    def _refuse_handler(self, consumer: Consumer, error: NotAsyncError) -> ValidationError:
        """Ends the worker: with each message it would do the work, and then fail."""
        name = getattr(self._handler, "__qualname__", repr(self._handler))
        mistake = str(error) or (
            "uses the event loop or yields, but returns nothing to await: begin it with "
            "`async def`, and call blocking code in it with `await asyncio.to_thread(...)`"
        )
        self._misuse = ValidationError(f"the handler {name} {mistake}")
        _logger.error("%s: stopped working after an error: %s", consumer.name, self._misuse)
        self._failure = self._failure or self._misuse
        self.stop()
        return self._misuse
