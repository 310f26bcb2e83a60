"""What a `consume` loop has taken from its queue."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from time import perf_counter

from flo._rpc.caller import RpcCaller
from flo._rpc.handler_scope import HandlerScope
from flo._rpc.held_leases import CLOSE_S
from flo._rpc.retry_loop import persist
from flo._worker.acks import DeliveryReport, Key, QueueAcknowledger
from flo._worker.leases import DeliveryLeases
from flo._worker.prefetch import DurationEstimator
from flo.queue_types import DequeueResult, Message
from flo.wire.messages.outcomes import DeliveryOutcome

PATIENCE_S = 5.0
"""What was taken ahead goes back when the body works on one message for so long."""

_logger = logging.getLogger("flo")


class LeasedMessageBuffer:
    """Implements `LeaseHolder`.

    The body's current message stays leased until the body asks for the next one. A few are
    taken ahead, as many as the body can begin soon; with a `most` of 1 there are none.
    """

    def __init__(
        self,
        caller: Callable[[], RpcCaller],
        acknowledger: QueueAcknowledger,
        dequeue: Callable[[int], Awaitable[DequeueResult]],
        *,
        most: int,
        lease_ms: int | None,
    ) -> None:
        """A `lease_ms` of None is for queues without leases."""
        self._caller = caller
        self._acknowledger = acknowledger
        self._dequeue = dequeue
        self._most = most
        self._loop = asyncio.get_running_loop()
        self._leases = (
            None if lease_ms is None else DeliveryLeases(acknowledger, lease_ms, self._on_lost)
        )
        self._durations = DurationEstimator()
        self._ahead: dict[int, Message] = {}
        self._in_flight: Message | None = None
        self._began_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._taking: asyncio.Task[None] | None = None
        self._ended = False
        self._scope = HandlerScope()
        self._kept = caller().kept
        self._kept.add(self)

    @property
    def where(self) -> tuple[bytes, ...]:
        return self._acknowledger.where

    async def next(self) -> Message | None:
        """The next message; None once `end` was called."""
        self._put_down()
        while not self._ahead:
            if self._ended:
                return None
            await self._take()
        seq = next(iter(self._ahead))
        self._in_flight = self._ahead.pop(seq)
        self._began_s = perf_counter()
        self._scope.open_in_caller()
        if self._ahead:
            self._timer = self._loop.call_later(PATIENCE_S, self._return_ahead)
        return self._in_flight

    def end(self) -> None:
        """Ends the loop after its present message; any thread may call it."""
        self._loop.call_soon_threadsafe(self._end)

    def release(self, keys: Iterable[object]) -> None:
        if self._leases is not None:
            self._leases.release(keys)

    async def give_back(self) -> None:
        """Returns what was taken ahead. The body's message stays leased for the rest of its
        time."""
        self._kept.discard(self)
        self._put_down()
        self._return_ahead()
        if self._leases is not None:
            await self._leases.close(CLOSE_S)

    def _put_down(self) -> None:
        self._scope.close()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._in_flight is not None:
            self._durations.note(perf_counter() - self._began_s)
            self.release([self._in_flight.seq])
            self._in_flight = None

    async def _take(self) -> None:
        count = min(self._most, 1 + self._durations.ahead(1))
        self._taking = asyncio.create_task(self._dequeue_ahead(count))
        try:
            await self._taking
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if not self._ended or (task is not None and task.cancelling()):
                raise
        finally:
            self._taking = None

    async def _dequeue_ahead(self, count: int) -> None:
        found = await persist(self._caller, lambda: self._dequeue(count))
        for message in found.messages:
            self._ahead[message.seq] = message
            if self._leases is not None:
                self._leases.hold(message.seq)
        if self._ended:
            self._return_ahead()

    def _end(self) -> None:
        self._ended = True
        self._return_ahead()
        if self._taking is not None:
            self._taking.cancel()

    def _return_ahead(self) -> None:
        if self._leases is not None and self._ahead:
            ahead, self._ahead = self._ahead, {}
            self._leases.post(
                [DeliveryReport(each.seq, DeliveryOutcome.UNSEEN) for each in ahead.values()]
            )

    def _on_lost(self, key: Key) -> None:
        if isinstance(key, int) and self._ahead.pop(key, None) is None:
            _logger.warning("message %s: its lease expired, and another consumer has it", key)
